// Bulk actions, on the selected rows of a list or on all of its matches. Either way, the request names each task.

import { html, nothing, tasks } from "./parts.js";
import { confirmAction, showStatus } from "./actions.js";
import { count, moment } from "./format.js";
import { list } from "./server.js";

const selections = new WeakMap(); // by the data of a list, so that a selection never outlives the rows that were shown

// `data` is the answer of the list `listName`: its `tasks`, their `count`, the `filter`, and the search's progress.
export class BulkList {
  constructor(listName, { data, query, mayAct, redraw }, nameOf = (one) => one.key) {
    if (!selections.has(data)) selections.set(data, new Set());
    Object.assign(this, { listName, data, mayAct, redraw, nameOf });
    this.isFiltered = Object.values(query).some(Boolean);
    this.isSearched = data.looked >= data.total;
    this.names = data.tasks.map(nameOf);
    this.selection = selections.get(data);
    this.chosen = this.names.filter((name) => this.selection.has(name));
  }

  // Says how many of the matches are listed, and when.
  note(order) {
    const { data, isSearched } = this;
    const progress = isSearched ? "" : ` Only ${count(data.looked)} of ${count(data.total)} records were searched.`;
    if (!data.count) return progress;
    return `${count(this.names.length)} of ${isSearched ? "" : "at least "}${count(data.count)} at ${moment(Number(data.filter.until_ms))}, ${order}.${progress}`;
  }

  // Returns the column of checkboxes.
  column() {
    const box = (label, affected, isOn) => html`<input type="checkbox" aria-label=${label} .checked=${isOn} @change=${(event) => {
      for (const name of affected) event.target.checked ? this.selection.add(name) : this.selection.delete(name);
      this.redraw();
    }}>`;
    return this.mayAct && {
      name: "",
      title: box("Select all rows", this.names, this.chosen.length === this.names.length),
      cell: (one) => box(`Select ${this.nameOf(one)}`, [this.nameOf(one)], this.selection.has(this.nameOf(one))),
    };
  }

  // `actions`: {act, label, button(which), question(what)}, where `which` is "selected" or "all", and `what` is "3 tasks".
  tools(actions) {
    if (!this.mayAct || !this.names.length) return nothing;
    const { chosen } = this;
    return html`<div class="tools">
      ${actions.map((action) => html`<button ?disabled=${!chosen.length} @click=${() => ask(action, chosen)}>${action.button("selected")}</button>`)}
      ${actions.map((action) => html`<button @click=${() => this.askAboutAll(action)}>${action.button(this.isFiltered ? "all matching" : "all")}</button>`)}
      <span class="dim">${chosen.length ? `${count(chosen.length)} selected` : ""}</span></div>`;
  }

  async askAboutAll(action) {
    if (this.isSearched && this.names.length === this.data.count) return ask(action, this.names);
    const hash = location.hash;
    showStatus("Counting the tasks…", { isLasting: true });
    try {
      const { names, is_complete: isComplete } = await list(`${this.listName}-names`, this.data.filter);
      if (location.hash !== hash) return;
      showStatus(names.length ? "" : "None of these tasks is left.");
      if (names.length) ask(action, names, isComplete ? "" : " More tasks may match: repeat the action for those.");
    } catch (error) {
      showStatus(`Failed: ${error.message}`, { isLasting: true });
    }
  }
}

const ask = ({ act, label, question }, keys, note = "") => confirmAction(question(tasks(keys.length)) + note, label, { act, keys });
