// Each handler's cost and lane, with actions to limit, pause or purge it.

import { html, nothing, table, figures, bars, wrappable } from "../parts.js";
import { actionButton, confirmAction, runAction } from "../actions.js";
import { bucket, count, seconds, moment, plural } from "../format.js";
import { hashOf } from "../location.js";

const COUNTED = "Dead tasks are those in the dead-letter queue now. The other figures are counted since the nodes started.";
const LIMIT_UNITS = { handler: "per node", total: "in the cluster", tenant: "per tenant", rate: "starts per minute" };

const lanesOf = (one) => [...new Set(one.labels.filter((label) => label.routes).map((label) => label.lane))].join(", ") || "not measured yet";

function state(one) {
  const set = Object.entries(LIMIT_UNITS).filter(([kind]) => one.limits[kind] != null).map(([kind, unit]) => `${count(one.limits[kind])} ${unit}`);
  const limits = [...set, ...one.named_limits].join(" and ");
  const obstacles = [!one.is_there && "Not deployed", one.paused && (one.is_there ? "Paused" : "paused")].filter(Boolean).join(", ");
  return html`${obstacles ? html`<span class="odd">${obstacles}</span>` : "Active"}${limits ? `, limited to ${limits}` : ""}`;
}

const deadLink = (one) => (one.dead ? html`<a href=${hashOf("dead", { handler: one.handler })}>${count(one.dead)}</a>` : one.dead === 0 ? "0" : "–");

const reloadButton = (source) => source.is_reloadable
  ? actionButton("Reload", `Reload ${source.name} on every node? Tasks keep running during the reload.`, "Reload", { act: "reload", name: source.name })
  : nothing;

function purgeQuestion(one, queues) {
  const waiting = queues?.queues.find((queue) => queue.handler === one.handler)?.waiting;
  return `Cancel all tasks of ${one.handler} that have not started? These are ${waiting == null ? "its waiting tasks" : `about ${plural(waiting, "waiting task")}`}, `
    + "its delayed tasks and retries, and any that are submitted before you confirm. This cannot be undone.";
}

function detail(one, { mayAct, live }) {
  const subject = `handler:${one.handler}`;
  const ended = one.run_counts.reduce((sum, value) => sum + value, 0);
  const limit = (event) => {
    event.preventDefault();
    const value = event.target.elements.limit.value;
    runAction(value === "" ? { act: "limit-clear", subject } : { act: "limit-set", subject, value });
  };
  return html`<p><a href="#handlers">All handlers</a></p><h2>${wrappable(one.handler)}</h2><p>${state(one)}</p>
    ${figures([
      ["Submitted", count(one.submitted), "tasks"], ["Succeeded", count(one.done), "runs"], ["Failed", count(one.failed), "runs"],
      ["Dead", deadLink(one), one.dead === 1 ? "task" : "tasks"],
      ["Run time p95", bucket(one.run_p95)], ["Queue time p95", bucket(one.wait_p95)],
    ])}
    <p class="dim">${COUNTED}</p>
    ${mayAct ? html`<div class="tools">
      ${one.paused
        ? html`<button @click=${() => runAction({ act: "resume", subject })}>Resume</button>`
        : actionButton("Pause", `Pause ${one.handler}? Running tasks finish. Queued tasks are kept and do not block other handlers.`, "Pause", { act: "pause", subject })}
      ${actionButton("Purge queued tasks", purgeQuestion(one, live.queues), "Purge", { act: "purge", subject })}
      <form @submit=${limit}><label class="flat">Concurrency limit per node <input name="limit" type="number" min="1" value=${one.limits.handler ?? ""} placeholder="none"></label><button>Set</button></form>
    </div>` : nothing}
    ${table({
      caption: "Run time distribution", isNarrow: true, rows: one.run_counts.map((value, index) => ({ value, index })).filter((row) => row.value), key: (row) => row.index, none: "No runs have finished yet.",
      columns: [
        { name: "Run time", cell: (row) => bucket(row.index) },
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
        { name: "p95 at most", cell: (label) => seconds(label.p95_s), kind: "num" },
        { name: "CPU time", cell: (label) => seconds(label.cpu_s), kind: "num" },
        { name: "Reason for the lane", cell: (label) => label.why, kind: "whole" },
      ],
    })}`;
}

export default {
  title: "Handlers",
  live: ["handlers", "queues"],
  view(context) {
    const { live, query, mayAct } = context;
    const snapshot = live.handlers;
    if (!snapshot) return html`<p class="none">Loading…</p>`;
    const chosen = snapshot.handlers.find((one) => one.handler === query.name);
    if (chosen) return detail(chosen, context);
    const rename = (event) => {
      event.preventDefault();
      const { old, fresh } = event.target.elements;
      confirmAction(`Run tasks of ${old.value} as ${fresh.value.trim()} from now on?`, "Rename", { act: "rename", old: old.value, new: fresh.value.trim() });
    };
    return html`
      ${query.name ? html`<p class="odd">No node has a handler ${query.name}.</p>` : nothing}
      ${table({
        caption: "Handlers", note: COUNTED, rows: snapshot.handlers, key: (one) => one.handler, none: "No handlers are deployed.",
        columns: [
          { name: "Handler", cell: (one) => html`<a href=${hashOf("handlers", { name: one.handler })}>${wrappable(one.handler)}</a>` },
          { name: "State", cell: state },
          { name: "Lane", cell: lanesOf, kind: "tight" },
          { name: "Succeeded", cell: (one) => count(one.done), kind: "num" },
          { name: "Failed", cell: (one) => (one.failed ? html`<span class="bad">${count(one.failed)}</span>` : "0"), kind: "num" },
          { name: "Dead", cell: deadLink, kind: "num" },
          { name: "Run time p50", cell: (one) => bucket(one.run_p50), kind: "num" },
          { name: "Run time p95", cell: (one) => bucket(one.run_p95), kind: "num" },
          { name: "Distribution", cell: (one) => bars(one.run_counts) },
          { name: "Queue time p95", cell: (one) => bucket(one.wait_p95), kind: "num" },
        ],
      })}
      ${snapshot.waiting.length ? table({
        caption: "Tasks without a handler", note: "These tasks stay queued until their handler is deployed or renamed.", rows: snapshot.waiting, key: (one) => one.handler,
        columns: [
          { name: "Handler", cell: (one) => one.handler },
          { name: "Tasks", cell: (one) => count(one.tasks), kind: "num" },
          mayAct && { name: "", kind: "acts", cell: (one) => html`<form @submit=${rename}><input type="hidden" name="old" value=${one.handler}>
            <input name="fresh" required aria-label="New name of ${one.handler}" placeholder="new name"><button>Rename</button></form>` },
        ],
      }) : nothing}
      ${snapshot.renames.length ? table({
        caption: "Renamed handlers", rows: snapshot.renames, key: (one) => one.old,
        columns: [
          { name: "Old name", cell: (one) => one.old },
          { name: "New name", cell: (one) => one.new },
          { name: "By", cell: (one) => one.who },
          { name: "Since", cell: (one) => moment(one.at_ms), kind: "tight" },
          mayAct && { name: "", kind: "acts", cell: (one) => html`<button @click=${() => runAction({ act: "unrename", old: one.old })}>Undo</button>` },
        ],
      }) : nothing}
      ${table({
        caption: "Handler sources", rows: snapshot.sources, key: (one) => `${one.name} ${one.version} ${one.state} ${one.why}`, none: "No sources.",
        columns: [
          { name: "Source", cell: (one) => one.name },
          { name: "Runs on", cell: (one) => one.nodes.join(", ") || "workers", kind: "whole" },
          { name: "Version", cell: (one) => one.version.slice(0, 12), kind: "tight" },
          { name: "State", cell: (one) => html`${one.state === "ready" ? "ready" : html`<span class="odd">${one.state}</span>`} ${one.why}`, kind: "whole" },
          mayAct && snapshot.sources.some((one) => one.is_reloadable) && { name: "", kind: "acts", cell: reloadButton },
        ],
      })}`;
  },
};
