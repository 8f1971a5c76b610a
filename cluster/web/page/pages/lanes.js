// The backlog and the workers of each lane.

import { html, table, taskLink } from "../parts.js";
import { confirmAction, runAction } from "../actions.js";
import { count, seconds, moment, ago, bytes, exactly } from "../format.js";

const OPEN_ROWS_MAX = 24;
const DESCRIPTIONS = {
  "cpu-short": "short, CPU-bound", "cpu-long": "long, CPU-bound", "io-short": "short, I/O-bound", "io-long": "long, I/O-bound",
  delayed: "not yet due, or waiting for a retry", parked: "paused, in doubt, or without a handler",
};
const FORMS = { process: "one task at a time", "io-process": "one I/O-bound task at a time", threads: "threads", loop: "event loop" };

// Slots that are reserved for short tasks.
function reserve(lane, lanes) {
  const long = lanes.find((other) => other.lane === lane.lane.replace("-short", "-long"));
  return lane === long ? null : Math.max(0, lane.slots - long.slots);
}

const state = (lane) => lane.paused ? html`<span class="odd">Paused</span>` : lane.waiting && !lane.running ? "Waiting" : lane.running ? "Active" : "Idle";

export default {
  title: "Lanes",
  live: ["lanes"],
  view({ live, mayAct }) {
    const snapshot = live.lanes;
    if (!snapshot) return html`<p class="none">Loading…</p>`;
    const pause = (lane) => {
      const subject = `lane:${lane.lane}`;
      if (lane.paused) runAction({ act: "resume", subject });
      else confirmAction(`Pause the lane ${lane.lane}? Running tasks finish, and no node starts new tasks of this lane.`, "Pause", { act: "pause", subject });
    };
    const nodes = snapshot.lanes.flatMap((lane) => lane.nodes);
    return html`
      ${table({
        caption: "Lanes", note: "Tasks are grouped by measured cost, so that short tasks do not wait behind long ones.",
        rows: snapshot.lanes, key: (one) => one.lane,
        columns: [
          { name: "Lane", cell: (one) => html`${one.lane} <span class="dim">${DESCRIPTIONS[one.lane]}</span>` },
          { name: "State", cell: state },
          { name: "Queued", cell: (one) => count(one.waiting), kind: "num" },
          { name: "Running", cell: (one) => html`${count(one.running)} <span class="dim">of ${count(one.slots)}</span>`, kind: "num" },
          { name: "Reserved slots", cell: (one) => count(reserve(one, snapshot.lanes)), kind: "num" },
          { name: "Age of oldest", cell: (one) => ago(one.since_ms, snapshot.at_ms), kind: "num" },
          mayAct && { name: "", kind: "acts", cell: (one) => html`<button @click=${() => pause(one)}>${one.paused ? "Resume" : "Pause"}</button>` },
        ],
      })}
      ${table({
        caption: "Longest-running tasks", rows: snapshot.longest, key: (one) => one.key, none: "No tasks are running.",
        columns: [
          { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
          { name: "Handler", cell: (one) => `${one.handler} ${one.kind}` },
          { name: "Lane", cell: (one) => one.lane, kind: "tight" },
          { name: "Runs on", cell: (one) => one.worker || one.node },
          { name: "Running for", cell: (one) => seconds(one.running_s), kind: "num" },
        ],
      })}
      ${table({
        caption: "Delayed and parked tasks", isNarrow: true, rows: snapshot.beside, key: (one) => one.lane, none: "",
        columns: [
          { name: "Queue", cell: (one) => html`${one.lane} <span class="dim">${DESCRIPTIONS[one.lane]}</span>` },
          { name: "Tasks", cell: (one) => count(one.tasks), kind: "num" },
        ],
      })}
      ${snapshot.away.map((one) => html`<p class="bad">${one.name} did not respond: ${one.why}</p>`)}
      <details ?open=${nodes.length <= OPEN_ROWS_MAX}><summary><h2>By node</h2></summary>${table({
        rows: nodes, key: (one) => `${one.node} ${one.lane}`, none: "No nodes responded.",
        columns: [
          { name: "Node", cell: (one) => one.node },
          { name: "Lane", cell: (one) => one.lane, kind: "tight" },
          { name: "Queued", cell: (one) => count(one.waiting), kind: "num" },
          { name: "Running", cell: (one) => html`${count(one.running)} <span class="dim">of ${count(one.slots)}</span>`, kind: "num" },
          { name: "Mean run time", cell: (one) => (one.mean_s ? seconds(one.mean_s) : "–"), kind: "num" },
          { name: "Local queue time p50", cell: (one) => seconds(one.median_wait_s), kind: "num" },
        ],
      })}</details>
      ${table({
        caption: "Worker processes", note: "Some workers are reserved for short tasks.",
        rows: snapshot.workers, key: (one) => `${one.node} ${one.form} ${one.is_long} ${one.state}`, none: "No workers.",
        columns: [
          { name: "Node", cell: (one) => one.node },
          { name: "Processes", cell: (one) => count(one.count), kind: "num" },
          { name: "Mode", cell: (one) => FORMS[one.form] ?? one.form },
          { name: "Used for", cell: (one) => (one.is_long ? "long tasks" : "short tasks") },
          { name: "State", cell: (one) => one.state },
          { name: "Running", cell: (one) => html`${count(one.running)} <span class="dim">of ${count(one.slots)}</span>`, kind: "num" },
          { name: "Memory", cell: (one) => bytes(one.rss_bytes), kind: "num" },
        ],
      })}
      ${table({
        caption: "Scheduling decisions", note: "The 100 most recent automatic adjustments.",
        rows: snapshot.reasons, key: (one) => `${one.at_ms} ${one.node} ${one.subject} ${one.decision}`, none: "None yet.",
        columns: [
          { name: "Time", cell: (one) => html`<span title=${exactly(one.at_ms)}>${moment(one.at_ms)}</span>`, kind: "tight" },
          { name: "Node", cell: (one) => one.node },
          { name: "Subject", cell: (one) => one.subject },
          { name: "Decision", cell: (one) => one.decision },
          { name: "Reason", cell: (one) => one.why, kind: "whole" },
        ],
      })}`;
  },
};
