// Delayed tasks and tasks that are waiting for a retry.

import { html, nothing, table, errorLine, searchProgress, confirmAction, tasks } from "../parts.js";
import { RowSelection } from "../choice.js";
import { count, moment, exactly, seconds } from "../format.js";
import { list } from "../server.js";

const choice = new RowSelection();

function search(event) {
  event.preventDefault();
  choice.clear();
  const handler = event.target.elements.handler.value.trim();
  location.hash = handler ? `delayed?${new URLSearchParams({ handler })}` : "delayed";
}

export default {
  title: "Delayed",
  load: ({ handler = "" }) => list("delayed", { handler }),
  view({ data, query, loading, mayAct, reload, redraw }) {
    const found = data?.tasks ?? [];
    const chosen = choice.of(found.map((one) => one.key));
    const ofHandler = query.handler ? ` of ${query.handler}` : "";
    const act = async (question, confirmLabel, params) => {
      if (await confirmAction(question, confirmLabel, params)) {
        choice.clear();
        reload();
      }
    };
    const cancel = (question, params) => act(`${question} They will not run.`, "Cancel tasks", params);
    return html`
      <form role="search" @submit=${search}>
        <label>Handler<input name="handler" .value=${query.handler ?? ""}></label>
        <button class="strong">Search</button><button type="button" @click=${reload}>Refresh</button>
      </form>
      ${mayAct && found.length ? html`<div class="tools">
        <button ?disabled=${!chosen.length} @click=${() => act(`Run ${tasks(chosen.length)} now?`, "Run now", { act: "run-now", keys: chosen })}>Run selected now</button>
        <button ?disabled=${!chosen.length} @click=${() => cancel(`Cancel ${tasks(chosen.length)}?`, { act: "cancel", keys: chosen })}>Cancel selected</button>
        <button @click=${() => cancel(`Cancel all delayed tasks${ofHandler}?`, { act: "cancel-delayed", handler: query.handler ?? "" })}>Cancel all${ofHandler}</button>
      </div>` : nothing}
      ${!data ? html`<p class="none">${loading ? "Loading…" : ""}</p>` : table({
        caption: "Delayed tasks",
        note: data.count ? `${count(found.length)} of ${count(data.count)}, next due first${searchProgress(data)}.` : "",
        rows: found, key: (one) => one.key, none: `There are no delayed tasks${ofHandler}.`,
        columns: [
          mayAct && choice.column(found.map((one) => one.key), (one) => one.key, redraw),
          { name: "Task", cell: (one) => html`<a href="#tasks?key=${one.key}">${one.key}</a>`, kind: "tight" },
          { name: "Handler", cell: (one) => `${one.handler} ${one.kind}`, kind: "break" },
          { name: "Due at", cell: (one) => html`<span title=${exactly(one.due_ms)}>${moment(one.due_ms)}</span>`, kind: "tight" },
          { name: "Due in", cell: (one) => seconds(Math.max(0, Math.round((one.due_ms - Date.now()) / 1000))), kind: "num" },
          { name: "Failed attempts", cell: (one) => (one.after ? count(one.after) : ""), kind: "num" },
          { name: "Last error", cell: (one) => errorLine(one.error), kind: "whole" },
        ],
      })}`;
  },
};
