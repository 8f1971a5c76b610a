// Each handler's queue, and the tasks that are waiting, running, delayed or retrying.

import { html, nothing, table, errorLine, filterForm, handlerLabel, placeholder, taskLink, ARGUMENTS_COLUMN, HANDLER_FIELD, TENANT_FIELD } from "../parts.js";
import { confirmAction } from "../actions.js";
import { hashOf } from "../location.js";
import { ago, count, exactly, moment } from "../format.js";
import { list } from "../server.js";

const STATES = { waiting: "Waiting", running: "Running", delayed: "Delayed", retrying: "Retrying" };
const FIELDS = [{ name: "state", label: "State", choices: Object.entries(STATES) }, HANDLER_FIELD, TENANT_FIELD];

const hash = (query) => hashOf("queues", query);

function counts(snapshot) {
  if (!snapshot) return html`<p class="none">Loading…</p>`;
  const linked = (state) => (one) => (one[state] ? html`<a href=${hash({ state, handler: one.handler })}>${count(one[state])}</a>` : "0");
  return table({
    caption: "Queues", note: snapshot.is_complete ? "" : "Some partitions are changing owners, so these counts may be out of date.",
    rows: snapshot.queues, key: (one) => one.handler, none: "No handlers are deployed.",
    columns: [
      { name: "Handler", cell: (one) => one.handler },
      { name: "Waiting", cell: linked("waiting"), kind: "num" },
      { name: "Running", cell: linked("running"), kind: "num" },
      snapshot.queues.some((one) => one.in_doubt) && { name: "In doubt", cell: (one) => (one.in_doubt ? html`<a href="#doubts">${count(one.in_doubt)}</a>` : "0"), kind: "num" },
      { name: "Oldest", cell: (one) => ago(one.since_ms, snapshot.at_ms), kind: "num" },
      { name: "Reason", cell: (one) => html`<span class=${["paused", "no-worker", "failing-workers", "memory", "no-quorum"].includes(one.reason) ? "odd" : ""}>${one.detail}</span>`, kind: "whole" },
    ],
  });
}

function tasks(data, { query, mayAct }) {
  const { state } = data;
  const isTimed = state === "delayed" || state === "retrying";
  const time = (name, field) => ({ name, cell: (one) => html`<span title=${exactly(one[field])}>${moment(one[field])}</span>`, kind: "tight" });
  const button = (one, label, confirmLabel, question, act) =>
    html`<button aria-label="${label}: task ${one.key}" @click=${() => confirmAction(question, confirmLabel, { act, keys: [one.key] })}>${label}</button>`;
  const actions = (one) => html`
    ${isTimed ? button(one, "Run now", "Run now", `Run task ${one.key} now, instead of at ${moment(one.due_ms)}?`, "run-now") : nothing}
    ${button(one, "Cancel", "Cancel task", `Cancel task ${one.key}? If it is running, it is interrupted.`, "cancel")}`;
  return html`${table({
    caption: `${STATES[state]} tasks`, rows: data.tasks, key: (one) => one.key, none: `No ${state} tasks match the filter.`,
    columns: [
      { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
      { name: "Handler", cell: handlerLabel },
      isTimed ? time("Due at", "due_ms") : state === "running" ? time("Started", "started_ms") : time("Submitted", "submitted_ms"),
      state === "running" && { name: "Node", cell: (one) => one.node },
      ARGUMENTS_COLUMN,
      data.tasks.some((one) => one.error) && { name: "Last error", cell: (one) => errorLine(one.error && `Attempt ${one.failed_attempts}: ${one.error}`), kind: "whole" },
      mayAct && { name: "", cell: actions, kind: "acts" },
    ],
  })}
  ${data.is_complete ? nothing : html`<p class="odd">Tasks may be missing: a node did not respond, or there are too many delayed tasks to search.</p>`}
  ${data.cursor ? html`<p><a href=${hash({ ...query, cursor: data.cursor })}>More tasks</a></p>` : nothing}`;
}

export default {
  title: "Queues",
  live: ["queues"],
  // Rows move as tasks start, which is safe because each action names its task in a dialog.
  isSteady: () => true,
  version: (live, { handler }) => live.queues?.queues.filter((one) => !handler || one.handler === handler).map((one) => `${one.waiting} ${one.running}`).join(),
  load: (query) => list("unfinished", query),
  view: (context) => html`${counts(context.live.queues)}${filterForm(context, FIELDS)}${context.data ? tasks(context.data, context) : placeholder(context)}`,
};
