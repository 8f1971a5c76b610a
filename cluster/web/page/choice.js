// Rows that were ticked, on a page where acts concern one, many or all of them.

import { html } from "./parts.js";

export class Choice {
  constructor() {
    this.names = new Set();
  }

  // Only what is still there counts.
  of(names) {
    return names.filter((name) => this.names.has(name));
  }

  clear() {
    this.names.clear();
  }

  // A column of the table whose rows have these names.
  column(names, nameOf, redraw) {
    const box = (label, some, isOn) => html`<input type="checkbox" aria-label=${label} .checked=${isOn} @change=${(event) => {
      for (const name of some) event.target.checked ? this.names.add(name) : this.names.delete(name);
      redraw();
    }}>`;
    return {
      name: "",
      title: box("Select all rows", names, names.length > 0 && this.of(names).length === names.length),
      cell: (one) => box(`Select ${nameOf(one)}`, [nameOf(one)], this.names.has(nameOf(one))),
    };
  }
}
