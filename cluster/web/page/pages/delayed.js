// Delayed tasks and tasks that are waiting for a retry.

import { html, table, errorLine, filterForm, handlerLabel, placeholder, taskLink, ARGUMENTS_COLUMN, ERROR_FIELD, HANDLER_FIELD } from "../parts.js";
import { BulkList } from "../choice.js";
import { count, moment, exactly, seconds } from "../format.js";
import { list } from "../server.js";

const ACTIONS = [
  { act: "run-now", label: "Run now", button: (which) => `Run ${which} now`, question: (what) => `Run ${what} now?` },
  { act: "cancel", label: "Cancel tasks", button: (which) => `Cancel ${which}`, question: (what) => `Cancel ${what}? A task that has started since it was listed is interrupted.` },
];

function results(context) {
  const bulk = new BulkList("delayed", context);
  return html`${bulk.tools(ACTIONS)}${table({
    caption: "Delayed tasks", note: bulk.note("next due first"), rows: context.data.tasks, key: (one) => one.key,
    none: bulk.isFiltered ? "No delayed tasks match the filter." : "There are no delayed tasks.",
    columns: [
      bulk.column(),
      { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
      { name: "Handler", cell: handlerLabel },
      ARGUMENTS_COLUMN,
      { name: "Due at", cell: (one) => html`<span title=${exactly(one.due_ms)}>${moment(one.due_ms)}</span>`, kind: "tight" },
      { name: "Due in", cell: (one) => seconds(Math.max(0, Math.round((one.due_ms - Date.now()) / 1000))), kind: "num" },
      { name: "Failed attempts", cell: (one) => (one.after ? count(one.after) : ""), kind: "num" },
      { name: "Last error", cell: (one) => errorLine(one.error), kind: "whole" },
    ],
  })}`;
}

export default {
  title: "Delayed",
  load: ({ handler, error }) => list("delayed", { handler, error }),
  view: (context) => html`${filterForm(context, [HANDLER_FIELD, ERROR_FIELD])}${context.data ? results(context) : placeholder(context)}`,
};
