// Each handler's queue, and the tasks that are waiting, running, delayed or retrying.

import { html, nothing, table, errorLine, handlerLabel, options, confirmAction } from "../parts.js";
import { ago, count, exactly, moment } from "../format.js";
import { list } from "../server.js";

const STATES = { waiting: "Waiting", running: "Running", delayed: "Delayed", retrying: "Retrying" };
const ARGUMENTS_SHOWN = 160;

const hash = (query) => `#queues?${new URLSearchParams(Object.entries(query).filter(([, value]) => value))}`;

function search(event) {
  event.preventDefault();
  location.hash = hash(Object.fromEntries(new FormData(event.target)));
}

function counts(snapshot) {
  if (!snapshot) return html`<p class="none">Loading…</p>`;
  const linked = (state) => (one) => (one[state] ? html`<a href=${hash({ state, handler: one.handler })}>${count(one[state])}</a>` : "0");
  return table({
    caption: "Queues", note: snapshot.is_complete ? "" : "Some partitions are changing owners, so these counts may be out of date.",
    rows: snapshot.queues, key: (one) => one.handler, none: "No handlers are deployed.",
    columns: [
      { name: "Handler", cell: (one) => one.handler, kind: "break" },
      { name: "Waiting", cell: linked("waiting"), kind: "num" },
      { name: "Running", cell: linked("running"), kind: "num" },
      snapshot.queues.some((one) => one.in_doubt) && { name: "In doubt", cell: (one) => (one.in_doubt ? html`<a href="#doubts">${count(one.in_doubt)}</a>` : "0"), kind: "num" },
      { name: "Oldest", cell: (one) => ago(one.since_ms, snapshot.at_ms), kind: "num" },
      { name: "Reason", cell: (one) => html`<span class=${["paused", "no-worker", "failing-workers", "memory", "no-quorum"].includes(one.reason) ? "odd" : ""}>${one.detail}</span>`, kind: "whole" },
    ],
  });
}

const call = ({ arguments: text }) =>
  text.length > ARGUMENTS_SHOWN ? html`<details><summary class="mono break">${text.slice(0, ARGUMENTS_SHOWN)}…</summary><pre>${text}</pre></details>` : html`<span class="mono break">${text}</span>`;

function tasks(data, { query, mayAct, reload }) {
  const { state } = data;
  const isTimed = state === "delayed" || state === "retrying";
  const time = (name, field) => ({ name, cell: (one) => html`<span title=${exactly(one[field])}>${moment(one[field])}</span>`, kind: "tight" });
  const button = (one, label, confirmLabel, question, act) =>
    html`<button aria-label="${label}: task ${one.key}" @click=${async () => (await confirmAction(question, confirmLabel, { act, keys: [one.key] })) && reload()}>${label}</button>`;
  const actions = (one) => html`
    ${isTimed ? button(one, "Run now", "Run now", `Run task ${one.key} now, instead of at ${moment(one.due_ms)}?`, "run-now") : nothing}
    ${button(one, "Cancel", "Cancel task", `Cancel task ${one.key}? If it is running, it is interrupted.`, "cancel")}`;
  return html`${table({
    caption: `${STATES[state]} tasks`, rows: data.tasks, key: (one) => one.key, none: `No ${state} tasks match the filter.`,
    columns: [
      { name: "Task", cell: (one) => html`<a href="#tasks?key=${one.key}">${one.key}</a>`, kind: "tight" },
      { name: "Handler", cell: handlerLabel, kind: "break" },
      isTimed ? time("Due at", "due_ms") : state === "running" ? time("Started", "started_ms") : time("Submitted", "submitted_ms"),
      state === "running" && { name: "Node", cell: (one) => one.node, kind: "tight" },
      { name: "Arguments", cell: call, kind: "whole" },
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
  // A list is shown only with its own query, because its cursor would skip tasks of another one.
  load: async (query) => ({ ...(await list("unfinished", query)), query }),
  view(context) {
    const { live, data, query, loading, reload } = context;
    const state = query.state ?? "waiting";
    return html`${counts(live.queues)}
      <form role="search" class="below" @submit=${search}>
        <label>State<select name="state" .value=${state}>${options(STATES, state)}</select></label>
        <label>Handler<input name="handler" .value=${query.handler ?? ""}></label>
        <label>Tenant<input name="tenant" .value=${query.tenant ?? ""}></label>
        <button class="strong">Search</button><button type="button" @click=${reload}>Refresh</button>
      </form>
      ${data?.query === query ? tasks(data, context) : html`<p class="none">${loading ? "Loading…" : ""}</p>`}`;
  },
};
