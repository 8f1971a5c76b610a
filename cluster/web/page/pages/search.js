// The search for tasks in any state: the box in the header of every page, and its results.

import { html, nothing, table, errorLine, handlerLabel, placeholder, taskLink, ARGUMENTS_COLUMN } from "../parts.js";
import { count, moment, exactly, plural } from "../format.js";
import { hashOf, navigate } from "../location.js";
import { list } from "../server.js";

const SHOWN_MAX = 200;
const SEARCH_MS = 30_000; // after that, the operator decides whether to search further
const TERMS = "tag:, alias:, error:, handler:, tenant:, state:, parent:, since:2h and until:";

export function searchBox({ name, query }) {
  const search = (event) => {
    event.preventDefault();
    navigate("search", { q: event.target.elements.q.value.trim() });
  };
  return html`<form class="find" autocomplete="off" @submit=${search}>
    <input name="q" type="search" aria-label="Find a task" placeholder="Find a task: 4711 tag:job-7" value=${name === "search" ? query.q ?? "" : ""}></form>`;
}

// Requests one page after another. `show` displays the matches so far, and returns false if they are no longer wanted.
async function load({ q, cursor }, show) {
  const tasks = new Map(), until = Date.now() + SEARCH_MS, zone_s = -60 * new Date().getTimezoneOffset();
  let data = { cursor, back_to_ms: 0, left_out: 0 };
  for (;;) {
    const page = await list("search", { q, zone_s, cursor: data.cursor, limit: SHOWN_MAX - tasks.size });
    for (const task of page.tasks) if (!tasks.has(task.key)) tasks.set(task.key, task);
    data = { ...page, tasks: [...tasks.values()], back_to_ms: page.back_to_ms || data.back_to_ms, left_out: data.left_out + page.left_out };
    if (!page.cursor || tasks.size >= SHOWN_MAX || Date.now() > until || !show(data)) return data;
  }
}

function note(data, loading) {
  return [
    `${plural(data.tasks.length, "task")}${loading && data.cursor ? " so far" : ""}.`,
    data.back_to_ms ? `Searched the history back to ${moment(data.back_to_ms)}.` : "",
    data.is_kept ? "" : "Only unfinished and dead tasks are searched, because the nodes run with --history-mb 0.",
    data.left_out ? `${count(data.left_out)} runs in this period were not recorded, because of high throughput.` : "",
  ].filter(Boolean).join(" ");
}

const time = (ms) => (ms ? html`<span title=${exactly(ms)}>${moment(ms)}</span>` : "");

function links({ description, retried_as }) {
  const named = [["Submitted by", description.parent], ["Retry of", description.retry_of], ["Retried as", retried_as]];
  return named.filter(([, key]) => key !== "0").map(([name, key]) => html`<div>${name} ${taskLink(key)}</div>`);
}

function results({ data, query, loading }) {
  return html`${table({
    caption: "Found tasks", note: note(data, loading), rows: data.tasks, key: (one) => one.key,
    none: data.cursor ? "No task matches so far." : "No task matches.",
    columns: [
      { name: "Task", cell: (one) => taskLink(one.key), kind: "tight" },
      { name: "Handler", cell: (one) => handlerLabel(one.description) },
      ARGUMENTS_COLUMN,
      { name: "State", cell: (one) => html`<span class=${["dead", "in doubt"].includes(one.state) ? "bad" : ""}>${one.state}</span>` },
      { name: "Submitted", cell: (one) => time(one.description.submitted_ms), kind: "tight" },
      { name: "Ended or due", cell: (one) => time(one.ended_ms || one.due_ms), kind: "tight" },
      { name: "Details", cell: (one) => html`${links(one)}${errorLine(one.description.error ?? "")}`, kind: "whole" },
    ],
  })}${data.cursor && !loading ? html`<p><a href=${hashOf("search", { q: query.q, cursor: data.cursor })}>Search further</a></p>` : nothing}`;
}

export default {
  title: "Search",
  isUnlisted: true,
  load,
  view: (context) => html`${context.data ? results(context) : placeholder(context)}
    <p class="dim">Each word must occur in a task's arguments, tags, alias, error, handler or tenant. To be exact, use ${TERMS}.</p>`,
};
