// Recent runs, and the full history of one task.

import { html, svg, nothing, table, attempts, errorLine, figures, filterForm, handlerLabel, placeholder, searchLink, sinceMs, tagLinks, taskLink, wrappable, ARGUMENTS_COLUMN, ERROR_FIELD, HANDLER_FIELD, TENANT_FIELD } from "../parts.js";
import { actionButton, confirmAction } from "../actions.js";
import { count, moment, exactly, seconds } from "../format.js";
import { hashOf } from "../location.js";
import { list } from "../server.js";
import "../task_log.js";
import { DEAD_ACTIONS } from "./dead.js";
import { DOUBT_ACTIONS } from "./doubts.js";
import { job } from "./job.js";

const STATES = {
  done: "succeeded", failed: "failed, will retry", dead: "failed permanently", abandoned: "abandoned, may have run",
  lost: "lost with its worker", cancelled: "cancelled", expired: "expired", "in doubt": "in doubt",
};
const SINCE = [["", "Any time"], ["900", "Last 15 minutes"], ["3600", "Last hour"], ["86400", "Last 24 hours"]];
const FIELDS = [
  { name: "key", label: "Task key or ID" },
  { name: "unique", label: "Idempotency key" },
  HANDLER_FIELD,
  TENANT_FIELD,
  { name: "state", label: "State", choices: [["", "Any"], ...Object.entries(STATES)] },
  ERROR_FIELD,
  { name: "since", label: "Finished", choices: SINCE },
];
const stateClass = (state) => (state === "done" ? "good" : state === "cancelled" || state === "expired" ? "dim" : "bad");

const filterOf = ({ handler, tenant, state, error, since, cursor }) => ({ handler, tenant, state, error, cursor, since_ms: sinceMs(since) });
const toQuery = (values) => (values.key ? { key: values.key } : values.unique ? { unique: values.unique } : values);

// The history has 0 for a run time under a millisecond, and for one that was not measured. A success is always measured.
const runTime = (run) => (run.run_s ? seconds(run.run_s) : run.state === "done" && !run.error ? "< 1 ms" : "–");

// A timeline of the task's runs, with one row per node. Short runs get a minimum width, so that they stay visible.
function timeline(one) {
  const nodes = [...new Set(one.runs.map((run) => run.node))];
  const ends = one.runs.map((run) => run.ended_ms);
  const from = one.submitted_ms || Math.min(...ends.map((end, index) => end - one.runs[index].run_s * 1000));
  const to = Math.max(...ends);
  const x = (ms) => (to > from ? ((ms - from) / (to - from)) * 592 : 0);
  return html`<div class="lifeline" aria-hidden="true">${nodes.map((node) => html`<span>${node}</span><svg viewBox="0 0 600 20" preserveAspectRatio="none">
      <line class="grid" x1="0" x2="600" y1="10" y2="10"/>${one.runs.filter((run) => run.node === node).map(
        (run) => svg`<rect class=${stateClass(run.state)} x=${x(run.ended_ms - run.run_s * 1000)} width=${Math.max(4, x(run.ended_ms) - x(run.ended_ms - run.run_s * 1000))} y="4" height="12"/>`,
      )}</svg>`)}
    <span></span><div class="axis"><span>${moment(from)}</span><span>${moment(to)}</span></div></div>`;
}

function event(one, run) {
  const since = one.submitted_ms ? `, ${seconds(Math.max(0, run.ended_ms - one.submitted_ms) / 1000)} after the submit` : "";
  return html`<li class="is-${stateClass(run.state)}"><b>${run.attempt ? `Attempt ${run.attempt} ` : ""}${STATES[run.state] ?? run.state}</b>
    <span class="dim"><span title=${exactly(run.ended_ms)}>${moment(run.ended_ms)}</span>${since}, on ${run.node}${run.run_s ? `, ran for ${seconds(run.run_s)}` : ""}</span>
    ${run.error ? html`<pre>${run.error}</pre>` : nothing}</li>`;
}

function settlement(dead) {
  if (dead.retried_as !== "0") return html`<p>This task was retried as ${taskLink(dead.retried_as, `task ${dead.retried_as}`)}.</p>`;
  return dead.settled ? html`<p>This task was ${dead.settled}.</p>` : nothing;
}

// A sentence is plain text, unless the node says that each "task 123" in it is a reference.
function explanation({ text, refers_to_tasks: refersToTasks }) {
  const sentence = text.charAt(0).toUpperCase() + text.slice(1);
  return html`<p>${refersToTasks ? sentence.split(/\btask (\d+)\b/).map((part, index) => (index % 2 ? taskLink(part, `task ${part}`) : part)) : sentence}</p>`;
}

const relatives = ({ key, parent, retry_of }) => html`<p>
  ${parent ? html`Submitted by ${taskLink(parent, `task ${parent}`)}.` : nothing}
  ${retry_of ? html`This is a retry of ${taskLink(retry_of, `task ${retry_of}`)}.` : nothing}
  ${searchLink("parent", key, "Find its subtasks")}</p>`;

function buttons(one) {
  const what = `task ${one.key}`, keys = [one.key];
  const ofList = (actions) => actions.map(({ act, label, question }) => actionButton(label, question(what), label, { act, keys }));
  if (one.dead) return one.dead.settled ? [] : ofList(DEAD_ACTIONS);
  if (one.doubt) return ofList(DOUBT_ACTIONS);
  if (!["delayed", "waiting", "running", "retrying"].includes(one.state)) return [];
  return [
    one.due_ms ? actionButton("Run now", `Run ${what} now, instead of at ${moment(one.due_ms)}?`, "Run now", { act: "run-now", keys }) : nothing,
    actionButton("Cancel", `Cancel ${what}? A running task is interrupted and may already have had part of its effect.`, "Cancel task", { act: "cancel", keys }),
  ];
}

function detail(one, { mayAct }) {
  const correct = (event) => {
    event.preventDefault();
    const params = { act: "dead-correct", key: one.key, args: event.target.elements.args.value };
    confirmAction(`Retry task ${one.key} with these arguments? It runs as a new task with a new key.`, "Retry", params);
  };
  const taskOptions = Object.entries(one.options).map(([name, value]) => (name.endsWith("_ms") ? [name.slice(0, -3), moment(value)] : [name, name === "tags" ? tagLinks(value) : value]));
  const progress = one.progress, more = one.dead ?? one.doubt, argumentsText = more?.arguments ?? one.arguments;
  return html`<p><a href="#tasks">Recent runs</a></p><h2>${wrappable(one.handler)} ${one.key}: ${one.state}</h2>
    ${taskOptions.length ? figures(taskOptions) : nothing}
    ${one.whys.map(explanation)}
    ${relatives(one)}
    ${progress ? html`<p>Progress: ${progress.done}${progress.total ? ` of ${progress.total}` : ""} ${progress.note}</p>` : nothing}
    ${mayAct ? html`<div class="tools">${buttons(one)}</div>` : nothing}
    ${one.dead ? settlement(one.dead) : nothing}
    ${job(one, { mayAct })}
    ${one.runs.length ? html`${one.dependencies || one.dependents?.count ? html`<h2>Runs</h2>` : nothing}${timeline(one)}` : nothing}
    <ol class="life">
      ${one.submitted_ms ? html`<li><b>Accepted</b> <span class="dim" title=${exactly(one.submitted_ms)}>${moment(one.submitted_ms)}</span></li>` : nothing}
      ${one.runs.map((run) => event(one, run))}</ol>
    ${argumentsText != null ? html`<h2>Arguments</h2><pre>${one.handler || more?.handler}(${argumentsText})</pre>` : nothing}
    ${mayAct && one.dead && !one.dead.settled ? html`<form @submit=${correct}>
      <label>Corrected arguments, as a JSON list or object<input class="wide" name="args" required></label><button>Retry with these arguments</button></form>` : nothing}
    ${one.traceback ? html`<h2>Last traceback</h2><pre tabindex="0">${one.traceback}</pre>` : nothing}
    ${more?.attempts.length ? html`<details><summary>Failed attempts</summary>${attempts(more.attempts)}</details>` : nothing}
    ${one.result != null ? html`<h2>Result</h2><pre>${one.result}</pre>` : nothing}${one.no_result ? html`<p class="dim">${one.no_result}</p>` : nothing}
    <h2>Log</h2><task-log key=${one.key}></task-log>`;
}

function recentRuns(data, query) {
  if (!data.is_kept) return html`<p class="none">Task history is disabled, because the nodes run with --history-mb 0.</p>`;
  const note = [
    data.back_to_ms ? `Newest first, searched back to ${moment(data.back_to_ms)}.` : "",
    data.left_out ? `${count(data.left_out)} more runs were not recorded, because of high throughput.` : "",
  ].join(" ").trim();
  return html`${table({
    caption: "Recent runs", note, rows: data.runs, key: (one) => `${one.key} ${one.attempt} ${one.ended_ms}`, none: "No runs match the filter.",
    columns: [
      { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
      { name: "Handler", cell: handlerLabel },
      ARGUMENTS_COLUMN,
      { name: "State", cell: (one) => html`<span class=${stateClass(one.state) === "bad" ? "bad" : ""}>${STATES[one.state] ?? one.state}</span>` },
      { name: "Finished", cell: (one) => html`<span title=${exactly(one.ended_ms)}>${moment(one.ended_ms)}</span>`, kind: "tight" },
      { name: "Run time", cell: runTime, kind: "num" },
      { name: "Attempt", cell: (one) => one.attempt || "", kind: "num" },
      { name: "Node", cell: (one) => one.node },
      { name: "Error", cell: (one) => errorLine(one.error), kind: "whole" },
    ],
  })}${data.cursor ? html`<p><a href=${hashOf("tasks", { ...query, cursor: data.cursor })}>Older runs</a></p>` : nothing}`;
}

const isOneTask = (query) => Boolean(query.key || query.unique);

export default {
  title: "Tasks",
  isSteady: isOneTask,
  load: (query) => isOneTask(query)
    ? list("task", { key: query.key, unique: query.unique, zone_s: -60 * new Date().getTimezoneOffset() })
    : list("runs", filterOf(query)),
  view(context) {
    const { data, query } = context;
    if (isOneTask(query)) return data ? detail(data, context) : placeholder(context);
    return html`${filterForm(context, FIELDS, toQuery)}${data ? recentRuns(data, query) : placeholder(context)}`;
  },
};
