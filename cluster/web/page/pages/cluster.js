// The cluster's members and workers, the connections between the members, and charts of the last hour.

import { html, nothing, table, figures } from "../parts.js";
import { chart } from "../chart.js";
import { bucket, count, rate, seconds, exactly, moment, plural, EDGES_S } from "../format.js";

const MATRIX_MAX = 12;
const PERIOD_S = 20; // the resolution of the history
const trip = (ms) => (ms == null ? html`<span class="bad">unreachable</span>` : seconds(ms / 1000));

function state(member) {
  if (member.why) return html`<span class="bad">Unreachable: ${member.why}</span>`;
  if (!member.ready) return html`<span class="bad">Not ready</span>`;
  if (member.drain) return member.drain === "done" ? "Drained" : "Draining";
  return "Ready";
}

function certificate(member) {
  if (!member.certificate_ends) return "no TLS";
  const end = Date.parse(member.certificate_ends);
  return html`<span title=${exactly(end)}>${end > Date.now() ? seconds((end - Date.now()) / 1000) : "expired"}</span>`;
}

function slowest(member) {
  const all = Object.values(member.trips ?? {}), reachable = all.filter((ms) => ms != null);
  if (!all.length) return "";
  const missing = all.length - reachable.length;
  return html`${reachable.length ? trip(Math.max(...reachable)) : nothing} ${missing ? html`<span class="bad">${count(missing)} unreachable</span>` : nothing}`;
}

const matrix = (members) => html`<h2>Round-trip times</h2><p class="dim">From the node in the row to the node in the column, over the Raft connection.</p>
  <div class="scroll" tabindex="0" role="region" aria-label="Round-trip times"><table class="matrix">
    <thead><tr><td></td>${members.map((one) => html`<th scope="col">${one.name}</th>`)}</tr></thead>
    <tbody>${members.map((from) => html`<tr><th scope="row">${from.name}</th>${members.map(
      (to) => html`<td>${from === to ? "" : from.trips ? trip(from.trips[to.peer]) : html`<span class="dim">unknown</span>`}</td>`,
    )}</tr>`)}</tbody></table></div>`;

function workerState(worker) {
  if (worker.lost_ms) return html`<span class="bad">Lost at ${moment(worker.lost_ms)} with ${plural(worker.tasks, "unfinished task")}</span>`;
  const state = worker.state[0].toUpperCase() + worker.state.slice(1);
  if (worker.state === "not ready") return html`<span class="bad">${state}: ${worker.why_not_ready}</span>`;
  return worker.state === "disconnected" ? html`<span class="bad" title=${worker.why_not_ready}>${state}</span>` : state;
}

const ifConnected = (cell) => (worker) => (worker.since_ms ? cell(worker) : "");

const workerTable = (workers) => table({
  caption: "Workers", note: "Runs are counted since the worker connected to its node. A lost worker is listed for an hour.", rows: workers, key: (one) => one.session,
  columns: [
    { name: "Worker", cell: (one) => one.name },
    { name: "State", cell: workerState, kind: "whole" },
    { name: "Node", cell: (one) => one.node },
    { name: "Handlers", cell: (one) => html`<span title=${one.source}>${count(one.handler_count)}</span>`, kind: "num" },
    { name: "Running", cell: ifConnected((one) => count(one.running)), kind: "num" },
    { name: "Slots", cell: ifConnected((one) => count(one.slots)), kind: "num" },
    { name: "Succeeded", cell: ifConnected((one) => count(one.done)), kind: "num" },
    { name: "Failed", cell: ifConnected((one) => count(one.failed)), kind: "num" },
    { name: "Connected", cell: ifConnected((one) => moment(one.since_ms)), kind: "tight" },
    { name: "Version", cell: (one) => one.version, kind: "num" },
  ],
});

// Each point is drawn at the upper edge of its bucket. The last bucket has none, and is drawn at its lower edge.
const percentileLine = (name, look, buckets) =>
  ({ name, look, texts: buckets.map(bucket), values: buckets.map((index) => (index == null ? null : EDGES_S[index] ?? EDGES_S.at(-1))) });

export default {
  title: "Cluster",
  live: ["cluster", "history", "workers"],
  view({ live, redraw }) {
    const snapshot = live.cluster, past = live.history;
    if (!snapshot) return html`<p class="none">Loading…</p>`;
    const { members, backlog } = snapshot;
    const last = (past?.done.length ?? 0) - 1;
    const perSecond = (values) => values.map((value) => value / PERIOD_S);
    const backlogTasks = backlog.reduce((sum, one) => sum + one.tasks, 0);
    const workers = [...(live.workers?.workers ?? []).filter((one) => !snapshot.lost_workers.some((lost) => lost.session === one.session)), ...snapshot.lost_workers];
    const times = (name, p50, p95) => chart({
      name: `${name} (upper bounds)`, times: past.begin_ms, shown: (value) => (value < 1 ? seconds(value) : `${count(value)} s`), redraw,
      lines: [percentileLine("p50", "main-line", p50), percentileLine("p95", "other-line", p95)],
    });
    return html`
      ${figures([
        ["Succeeded", last < 0 ? "–" : rate(past.done[last] / PERIOD_S), "runs/s"],
        ["Failed", last < 0 ? "–" : rate(past.failed[last] / PERIOD_S), "runs/s"],
        ["Running", count(members.reduce((sum, one) => sum + (one.running ?? 0), 0)), "tasks"],
        ["Backlog", count(backlogTasks), backlogTasks === 1 ? "task" : "tasks"],
        ["Finished in total", count(snapshot.executed), "tasks"],
      ])}
      ${past ? html`<div class="charts">
        ${chart({
          name: "Throughput (runs/s)", times: past.begin_ms, shown: rate, redraw,
          lines: [{ name: "Succeeded", look: "main-line", values: perSecond(past.done) }, { name: "Failed", look: "bad-line", values: perSecond(past.failed) }],
        })}
        ${times("Queue time", past.wait_p50, past.wait_p95)}
        ${times("Run time", past.run_p50, past.run_p95)}
      </div>` : nothing}
      ${table({
        caption: "Members", rows: members, key: (one) => one.peer,
        columns: [
          { name: "Node", cell: (one) => one.name },
          { name: "State", cell: state, kind: "whole" },
          { name: "Role", cell: (one) => (one.why ? "" : one.is_leader ? html`<b>Leader</b>` : "Follower") },
          { name: "Address", cell: (one) => one.peer, kind: "tight" },
          { name: "Running", cell: (one) => count(one.running), kind: "num" },
          { name: "Processes", cell: (one) => count(one.workers), kind: "num" },
          members.length > MATRIX_MAX && { name: "Max round-trip time", cell: slowest, kind: "num" },
          { name: "Certificate expires in", cell: (one) => (one.why ? "" : certificate(one)), kind: "num" },
          { name: "Version", cell: (one) => one.version, kind: "num" },
        ],
      })}
      ${workers.length ? workerTable(workers) : nothing}
      ${members.length > 1 && members.length <= MATRIX_MAX ? matrix(members) : nothing}`;
  },
};
