// The dead-letter queue, with actions to retry or discard selected tasks or all that match a filter.

import { html, nothing, table, attempts, errorLine, filterForm, handlerLabel, placeholder, sinceMs, taskLink, ARGUMENTS_COLUMN, ERROR_FIELD, HANDLER_FIELD, TENANT_FIELD } from "../parts.js";
import { BulkList } from "../choice.js";
import { count, moment, exactly } from "../format.js";
import { list } from "../server.js";

const SINCE = [["", "Any time"], ["3600", "Last hour"], ["86400", "Last 24 hours"], ["604800", "Last 7 days"]];
const FIELDS = [HANDLER_FIELD, TENANT_FIELD, ERROR_FIELD, { name: "since", label: "Failed", choices: SINCE }];

export const DEAD_ACTIONS = [
  { act: "dead-retry", label: "Retry", button: (which) => `Retry ${which}`, question: (what) => `Retry ${what}? A retry runs as a new task with a new key.` },
  { act: "dead-discard", label: "Discard", button: (which) => `Discard ${which}`, question: (what) => `Discard ${what}? A discarded task leaves the dead-letter queue and will not run.` },
];

const nameOf = (one) => (one.key === "0" ? one.place : one.key);

const detailsCell = (one) => html`<details>
  <summary>${errorLine(one.error)}${one.outcome === "abandoned" ? html` <span class="odd">may have run</span>` : nothing}</summary>
  <pre>${one.error}</pre>${attempts(one.attempts)}</details>`;

function results(context) {
  const bulk = new BulkList("dead", context, nameOf);
  return html`${bulk.tools(DEAD_ACTIONS)}${table({
    caption: "Dead-letter queue", note: bulk.note("newest first"), rows: context.data.tasks, key: nameOf,
    none: bulk.isFiltered ? "No dead tasks match the filter." : "The dead-letter queue is empty.",
    columns: [
      bulk.column(),
      { name: "Task", cell: (one) => (one.key === "0" ? one.place : taskLink(one.key)), kind: "tight" },
      { name: "Handler", cell: handlerLabel },
      ARGUMENTS_COLUMN,
      { name: "Failed at", cell: (one) => html`<span title=${exactly(one.died_ms)}>${moment(one.died_ms)}</span>`, kind: "tight" },
      { name: "Attempts", cell: (one) => count(one.attempts.at(-1)?.attempt), kind: "num" }, // a long history has gaps
      { name: "Error", cell: detailsCell, kind: "whole" },
    ],
  })}`;
}

export default {
  title: "Dead letters",
  load: ({ handler, tenant, error, since }) => list("dead", { handler, tenant, error, since_ms: sinceMs(since) }),
  view: (context) => html`${filterForm(context, FIELDS)}${context.data ? results(context) : placeholder(context)}`,
};
