// Each handler's cost and lane, with actions to limit, pause or purge it.

import { html, nothing, table, figures, bars, confirmAction, runAction, EDGES } from "../parts.js";
import { count, seconds, within, moment } from "../format.js";

const lanesOf = (one) => [...new Set(one.labels.filter((label) => label.routes).map((label) => label.lane))].join(", ") || "not measured yet";

function state(one) {
  if (!one.is_there) return html`<span class="odd">Not deployed</span>`;
  if (one.paused) return html`<span class="odd">Paused</span>`;
  return one.limit == null ? "Active" : `Active, limited to ${one.limit} per node`;
}

const act = (question, confirmLabel, params) => () => confirmAction(question, confirmLabel, params);

const reload = (one) => act(`Reload ${one.name} on every node? Tasks keep running during the reload.`, "Reload", { act: "reload", name: one.name });

function detail(one, mayAct) {
  const subject = `handler:${one.handler}`;
  const ended = one.run_counts.reduce((sum, value) => sum + value, 0);
  const limit = (event) => {
    event.preventDefault();
    const value = event.target.elements.limit.value;
    runAction(value === "" ? { act: "limit-clear", subject } : { act: "limit-set", subject, value: Number(value) });
  };
  return html`<p><a href="#handlers">All handlers</a></p><h2>${one.handler}</h2>
    ${figures([
      ["State", state(one)], ["Submitted", count(one.submitted), "tasks"], ["Succeeded", count(one.done), "runs"], ["Failed", count(one.failed), "runs"],
      ["Dead", one.dead ? html`<a href="#dead?${new URLSearchParams({ handler: one.handler })}">${count(one.dead)}</a>` : "0", "tasks"],
      ["Run time p95", within(one.run_p95_s)], ["Queue time p95", within(one.wait_p95_s)],
    ])}
    ${mayAct ? html`<div class="tools">
      ${one.paused
        ? html`<button @click=${() => runAction({ act: "resume", subject })}>Resume</button>`
        : html`<button @click=${act(`Pause ${one.handler}? Running tasks finish. Queued tasks are kept and do not block other handlers.`, "Pause", { act: "pause", subject })}>Pause</button>`}
      <button @click=${act(`Cancel all tasks of ${one.handler} that have been submitted but have not started? This cannot be undone.`, "Purge", { act: "purge", subject })}>Purge queued tasks</button>
      <form @submit=${limit}><label class="flat">Concurrency limit per node <input name="limit" type="number" min="1" .value=${one.limit ?? ""} placeholder="none"></label><button>Set</button></form>
    </div>` : nothing}
    ${table({
      caption: "Run time distribution", isNarrow: true, rows: one.run_counts.map((value, index) => ({ value, index })).filter((row) => row.value), key: (row) => row.index, none: "No runs have finished yet.",
      columns: [
        { name: "Up to", cell: (row) => EDGES[row.index] },
        { name: "Runs", cell: (row) => count(row.value), kind: "num" },
        { name: "Share", cell: (row) => html`${((100 * row.value) / ended).toFixed(1)} % <progress max=${ended} value=${row.value} aria-hidden="true"></progress>`, kind: "num" },
      ],
    })}
    ${table({
      caption: "Measured cost", rows: one.labels, key: (label) => `${label.node} ${label.kind}`, none: "Measurements appear after the first runs.",
      columns: [
        { name: "Kind", cell: (label) => label.kind || "all" },
        { name: "Node", cell: (label) => label.node, kind: "tight" },
        { name: "Lane", cell: (label) => label.lane, kind: "tight" },
        { name: "Mean", cell: (label) => seconds(label.mean_s), kind: "num" },
        { name: "p95", cell: (label) => seconds(label.p95_s), kind: "num" },
        { name: "CPU time", cell: (label) => seconds(label.cpu_s), kind: "num" },
        { name: "Reason for the lane", cell: (label) => label.why, kind: "whole" },
      ],
    })}`;
}

export default {
  title: "Handlers",
  live: ["handlers"],
  view({ live, query, mayAct }) {
    const snapshot = live.handlers;
    if (!snapshot) return html`<p class="none">Loading…</p>`;
    const chosen = snapshot.handlers.find((one) => one.handler === query.name);
    if (chosen) return detail(chosen, mayAct);
    const rename = (event) => {
      event.preventDefault();
      const { old, fresh } = event.target.elements;
      confirmAction(`Run tasks of ${old.value} as ${fresh.value} from now on?`, "Rename", { act: "rename", old: old.value, new: fresh.value });
    };
    return html`
      ${table({
        caption: "Handlers", note: "Counted since the nodes started.", rows: snapshot.handlers, key: (one) => one.handler, none: "No handlers are deployed.",
        columns: [
          { name: "Handler", cell: (one) => html`<a href="#handlers?${new URLSearchParams({ name: one.handler })}">${one.handler}</a>`, kind: "break" },
          { name: "State", cell: state },
          { name: "Lane", cell: lanesOf, kind: "tight" },
          { name: "Succeeded", cell: (one) => count(one.done), kind: "num" },
          { name: "Failed", cell: (one) => (one.failed ? html`<span class="bad">${count(one.failed)}</span>` : "0"), kind: "num" },
          { name: "Dead", cell: (one) => (one.dead ? html`<a href="#dead?${new URLSearchParams({ handler: one.handler })}">${count(one.dead)}</a>` : "0"), kind: "num" },
          { name: "Run time p50", cell: (one) => within(one.run_p50_s), kind: "num" },
          { name: "Run time p95", cell: (one) => within(one.run_p95_s), kind: "num" },
          { name: "Distribution", cell: (one) => bars(one.run_counts) },
          { name: "Queue time p95", cell: (one) => within(one.wait_p95_s), kind: "num" },
        ],
      })}
      ${snapshot.waiting.length ? table({
        caption: "Tasks without a handler", note: "These tasks stay queued until their handler is deployed or renamed.", rows: snapshot.waiting, key: (one) => one.handler,
        columns: [
          { name: "Handler", cell: (one) => one.handler, kind: "break" },
          { name: "Tasks", cell: (one) => count(one.tasks), kind: "num" },
          mayAct && { name: "", kind: "acts", cell: (one) => html`<form @submit=${rename}><input type="hidden" name="old" value=${one.handler}>
            <input name="fresh" required aria-label="New name of ${one.handler}" placeholder="new name"><button>Rename</button></form>` },
        ],
      }) : nothing}
      ${snapshot.renames.length ? table({
        caption: "Renamed handlers", rows: snapshot.renames, key: (one) => one.old,
        columns: [
          { name: "Old name", cell: (one) => one.old, kind: "break" },
          { name: "New name", cell: (one) => one.new, kind: "break" },
          { name: "By", cell: (one) => one.who },
          { name: "Since", cell: (one) => moment(one.at_ms), kind: "tight" },
          mayAct && { name: "", kind: "acts", cell: (one) => html`<button @click=${() => runAction({ act: "unrename", old: one.old })}>Undo</button>` },
        ],
      }) : nothing}
      ${table({
        caption: "Handler sources", rows: snapshot.sources, key: (one) => `${one.name} ${one.version} ${one.state} ${one.why}`, none: "No sources.",
        columns: [
          { name: "Source", cell: (one) => one.name, kind: "break" },
          { name: "Nodes", cell: (one) => one.nodes.join(", "), kind: "whole" },
          { name: "Version", cell: (one) => one.version.slice(0, 12), kind: "tight" },
          { name: "State", cell: (one) => html`${one.state === "ready" ? "ready" : html`<span class="odd">${one.state}</span>`} ${one.why}`, kind: "whole" },
          mayAct && { name: "", kind: "acts", cell: (one) => html`<button @click=${reload(one)}>Reload</button>` },
        ],
      })}`;
  },
};
