// Tasks whose outcome is unknown, and runs that may have taken effect twice.

import { html, nothing, table, attempts, confirmAction, tasks } from "../parts.js";
import { RowSelection } from "../choice.js";
import { count, moment, exactly } from "../format.js";
import { list } from "../server.js";

const choice = new RowSelection();

const detailsCell = (one) => html`<details><summary class="break">${one.why}</summary><pre>${one.handler}(${one.arguments})</pre>${attempts(one.attempts)}</details>`;

export default {
  title: "In doubt",
  load: () => list("doubts"),
  view({ data, loading, mayAct, reload, redraw }) {
    if (!data) return html`<p class="none">${loading ? "Loading…" : ""}</p>`;
    const keys = data.tasks.map((one) => one.key);
    const chosen = choice.of(keys);
    const handlers = [...new Set(data.tasks.map((one) => one.handler).filter(Boolean))];
    const act = async (decision, params, what) => {
      const then = decision === "executed" ? "Confirm that they took effect. They will be marked as done and will not run again." : "Confirm that they did not take effect. They will run again without a check.";
      if (await confirmAction(`${what}. ${then}`, decision === "executed" ? "Mark as done" : "Run again", { act: `doubt-${decision}`, ...params })) {
        choice.clear();
        reload();
      }
    };
    return html`
      ${mayAct && keys.length ? html`<div class="tools">
        <button ?disabled=${!chosen.length} @click=${() => act("executed", { keys: chosen }, tasks(chosen.length))}>Mark selected as done</button>
        <button ?disabled=${!chosen.length} @click=${() => act("retry", { keys: chosen }, tasks(chosen.length))}>Run selected again</button>
        ${handlers.map((name) => html`<button @click=${() => act("executed", { handler: name }, `All tasks of ${name} that are in doubt`)}>Mark all ${name} tasks as done</button>
          <button @click=${() => act("retry", { handler: name }, `All tasks of ${name} that are in doubt`)}>Run all ${name} tasks again</button>`)}
      </div>` : nothing}
      ${table({
        caption: "Tasks in doubt", note: keys.length ? `${count(keys.length)} of ${count(data.total)}. Check in the affected system whether each task took effect.` : "",
        rows: data.tasks, key: (one) => one.key, none: "No tasks are in doubt.",
        columns: [
          mayAct && choice.column(keys, (one) => one.key, redraw),
          { name: "Task", cell: (one) => html`<a href="#tasks?key=${one.key}">${one.key}</a>`, kind: "tight" },
          { name: "Handler", cell: (one) => one.handler || "unknown", kind: "break" },
          { name: "Since", cell: (one) => html`<span title=${exactly(one.since_ms)}>${moment(one.since_ms)}</span>`, kind: "tight" },
          { name: "Ran on", cell: (one) => one.node || "a former node" },
          { name: "Reason", cell: detailsCell, kind: "whole" },
        ],
      })}
      ${table({
        caption: "Possible double effects",
        note: data.overtaken_total ? `${count(data.overtaken_total)} in total, newest first. In each case a run finished after another node had taken the task over.` : "",
        rows: data.overtaken, key: (one) => `${one.key} ${one.session} ${one.attempt} ${one.at_ms}`, none: "None.",
        columns: [
          { name: "Task", cell: (one) => html`<a href="#tasks?key=${one.key}">${one.key}</a>`, kind: "tight" },
          { name: "Time", cell: (one) => moment(one.at_ms), kind: "tight" },
          { name: "Ran on", cell: (one) => one.node || `session ${one.session}` },
          { name: "Taken over by", cell: (one) => one.by_node || `session ${one.by_session}` },
          { name: "Current state", cell: (one) => one.outcome || "unfinished" },
        ],
      })}`;
  },
};
