// Tasks whose outcome is unknown, and runs that may have taken effect twice.

import { html, table, attempts, filterForm, placeholder, taskLink, ARGUMENTS_COLUMN, ERROR_FIELD, HANDLER_FIELD } from "../parts.js";
import { BulkList } from "../choice.js";
import { count, moment, exactly } from "../format.js";
import { list } from "../server.js";

export const DOUBT_ACTIONS = [
  {
    act: "doubt-executed", label: "Mark as done", button: (which) => `Mark ${which} as done`,
    question: (what) => `Mark ${what} as done? Confirm only if you have checked that the effect happened. Nothing will run again.`,
  },
  {
    act: "doubt-retry", label: "Run again", button: (which) => `Run ${which} again`,
    question: (what) => `Run ${what} again, without a check? Confirm only if you have checked that the effect did not happen.`,
  },
];

const detailsCell = (one) => html`<details><summary>${one.why}</summary>${attempts(one.attempts)}</details>`;

function results(context) {
  const { data } = context, bulk = new BulkList("doubts", context);
  return html`${bulk.tools(DOUBT_ACTIONS)}
    ${table({
      caption: "Tasks in doubt", note: `${bulk.note("by key")}${data.count ? " Check in the affected system whether each task took effect." : ""}`,
      rows: data.tasks, key: (one) => one.key, none: bulk.isFiltered ? "No tasks in doubt match the filter." : "No tasks are in doubt.",
      columns: [
        bulk.column(),
        { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
        { name: "Handler", cell: (one) => one.handler || "unknown" },
        ARGUMENTS_COLUMN,
        { name: "Since", cell: (one) => html`<span title=${exactly(one.since_ms)}>${moment(one.since_ms)}</span>`, kind: "tight" },
        { name: "Checked on", cell: (one) => one.node || "a former node" },
        { name: "Reason", cell: detailsCell, kind: "whole" },
      ],
    })}
    ${table({
      caption: "Possible double effects",
      note: data.overtaken_total ? `${count(data.overtaken_total)} in total, newest first. In each case a run finished after another node had taken the task over.` : "",
      rows: data.overtaken, key: (one) => `${one.key} ${one.session} ${one.attempt} ${one.at_ms}`, none: "None.",
      columns: [
        { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
        { name: "Time", cell: (one) => moment(one.at_ms), kind: "tight" },
        { name: "Ran on", cell: (one) => one.node || `session ${one.session}` },
        { name: "Taken over by", cell: (one) => one.by_node || `session ${one.by_session}` },
        { name: "Current state", cell: (one) => one.outcome || "unfinished" },
      ],
    })}`;
}

export default {
  title: "In doubt",
  load: ({ handler, error }) => list("doubts", { handler, error }),
  view: (context) => html`${filterForm(context, [HANDLER_FIELD, ERROR_FIELD])}${context.data ? results(context) : placeholder(context)}`,
};
