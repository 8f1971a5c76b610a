// The dependencies and dependents of one task, and the actions on its whole job.

import { html, nothing, figures, taskLink, tasks } from "../parts.js";
import { actionButton } from "../actions.js";
import { count } from "../format.js";

const STATES = { done: "Done", running: "Running", waiting: "Waiting", dead: "Dead" };
const RARE_STATES = { retrying: "Retrying", in_doubt: "In doubt", cancelled: "Cancelled", expired: "Expired" };

const links = (keys, total) => html`${keys.map((key, index) => html`${index ? ", " : ""}${taskLink(key, `task ${key}`)}`)}${
  total > keys.length ? ` and ${count(total - keys.length)} more` : ""}`;

const action = (label, question, params) => html`<div class="tools">${actionButton(label, question, label, params)}</div>`;

function dependencies(one, { mayAct }) {
  const { counts, dead } = one.dependencies;
  const shown = Object.entries({ ...STATES, ...RARE_STATES }).filter(([state]) => state in STATES || counts[state]);
  const question = `Retry task ${one.key}, its dead dependencies, and the dead tasks that those need? Each runs as a new task with a new key.`;
  return html`<section aria-label="Dependencies"><h2>Dependencies</h2>
    ${figures(shown.map(([state, name]) => [name, count(counts[state])]))}
    ${dead.length ? html`<p>Dead: ${links(dead, counts.dead)}</p>` : nothing}
    ${mayAct && dead.length && one.dead && !one.dead.settled ? action("Retry with dependencies", question, { act: "dead-retry-job", keys: [one.key] }) : nothing}</section>`;
}

function dependents(one, { mayAct }) {
  const { keys, count: total, is_complete: isComplete } = one.dependents;
  const question = `Cancel task ${one.key} and all tasks that wait for it, directly or indirectly? ${isComplete ? "" : "At least "}${tasks(total)} ${total === 1 ? "waits" : "wait"} directly. Running tasks are interrupted.`;
  return html`<section aria-label="Dependents"><h2>Dependents</h2>
    ${total ? html`<p>${tasks(total)} ${total === 1 ? "waits" : "wait"} for this one: ${links(keys, total)}</p>` : nothing}
    ${isComplete ? nothing : html`<p class="dim">The search for dependents did not finish in time.</p>`}
    ${mayAct ? action("Cancel with dependents", question, { act: "cancel", keys: [one.key], dependents: true }) : nothing}</section>`;
}

export const job = (one, context) => html`${one.dependencies ? dependencies(one, context) : nothing}${
  one.dependents && (one.dependents.count || !one.dependents.is_complete) ? dependents(one, context) : nothing}`;
