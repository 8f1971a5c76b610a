// Components that several pages share: responsive tables, histograms and confirmation dialogs.

import { html, svg, nothing } from "./lit/lit-html.js";
import { repeat } from "./lit/directives/repeat.js";
import * as server from "./server.js";
import { count, firstLine, moment, plural } from "./format.js";

export { html, svg, nothing, repeat };

// `columns`: {name, cell(row), kind: "num" | "tight" | "break" | "whole" | "acts"}. `key(row)` keeps focus where it is while rows come and go.
export function table({ caption, note, columns, rows, key, none, isNarrow }) {
  const shown = columns.filter(Boolean);
  if (!rows.length) return html`${caption ? html`<h2>${caption}</h2>` : nothing}<p class="none">${none}</p>`;
  return html`<table class="rows ${isNarrow ? "narrow" : ""}">
    ${caption ? html`<caption>${caption}${note ? html`<small>${note}</small>` : nothing}</caption>` : nothing}
    <thead><tr>${shown.map((one) => html`<th scope="col" class=${one.kind || ""}>${one.title ?? (one.name || html`<span class="skip">Actions</span>`)}</th>`)}</tr></thead>
    <tbody>${repeat(rows, key, (row) => html`<tr>${shown.map(
      (one) => html`<td class=${one.kind || ""} data-name=${one.name || nothing}>${one.cell(row)}</td>`,
    )}</tr>`)}</tbody>
  </table>`;
}

export const figures = (pairs) =>
  html`<dl class="figures">${pairs.map(([name, value, unit]) => html`<div><dt>${name}</dt><dd>${value}${unit ? html` <small>${unit}</small>` : nothing}</dd></div>`)}</dl>`;

export const EDGES = ["1 ms", "2.5 ms", "5 ms", "10 ms", "25 ms", "50 ms", "100 ms", "250 ms", "500 ms", "1 s", "2.5 s", "5 s", "10 s", "30 s", "1 min", "5 min", "30 min", "longer"];

export function bars(counts) {
  const top = Math.max(...counts);
  if (!top) return nothing;
  const most = counts.indexOf(top);
  return html`<svg class="bars" viewBox="0 0 ${counts.length * 5} 20" role="img" aria-label="Most runs took up to ${EDGES[most]}">
    <title>${counts.map((value, index) => (value ? `up to ${EDGES[index]}: ${count(value)}` : "")).filter(Boolean).join("\n")}</title>
    ${counts.map((value, index) => svg`<rect x=${index * 5} width="4" y=${value ? 19 - Math.max(1, (value / top) * 18) : 19} height=${value ? Math.max(1, (value / top) * 18) : 1}/>`)}
  </svg>`;
}

export const attempts = (runs) => runs.length
  ? html`<ol class="life">${runs.map((run) => html`<li class="is-bad"><b>Attempt ${run.attempt} failed</b> <span class="dim">${moment(run.at_ms)} on ${run.node}</span><pre>${run.error}</pre></li>`)}</ol>`
  : nothing;

// Renders text between backticks as code. The same sentences are printed by the CLI.
export const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

// Shows a notice for a search that stopped before it had read all records.
export const searchProgress = ({ looked, total }) => (looked < total ? `; ${count(looked)} of ${count(total)} records searched` : "");

export const options = (labels, chosen) =>
  Object.entries(labels).map(([value, label]) => html`<option value=${value} ?selected=${value === (chosen ?? "")}>${label}</option>`);

// The handler's column of a list of tasks or runs.
export function handlerLabel(one) {
  const tenant = one.tenant ?? one.description?.tenant;
  return `${one.handler} ${one.kind}${tenant ? ` (${tenant})` : ""}`;
}

export const errorLine = (text) => html`<span class="break" title=${text || ""}>${firstLine(text)}</span>`;

// Asks for confirmation, then runs the action and shows its progress. Resolves to whether it was performed.
export function confirmAction(question, label, params) {
  const dialog = document.createElement("dialog");
  const text = document.createElement("p");
  text.textContent = question;
  const tools = document.createElement("div");
  tools.className = "tools";
  const no = Object.assign(document.createElement("button"), { textContent: "Back" });
  const yes = Object.assign(document.createElement("button"), { textContent: label, className: "strong" });
  tools.append(no, yes);
  dialog.append(text, tools);
  dialog.setAttribute("aria-label", label);
  document.body.append(dialog);
  return new Promise((resolve) => {
    const end = (isDone) => {
      dialog.remove();
      resolve(isDone);
    };
    dialog.addEventListener("cancel", () => end(false));
    no.onclick = () => end(false);
    yes.onclick = async () => {
      end(await runAction(params));
    };
    dialog.showModal();
    no.focus();
  });
}

// Shows the outcome of an action, with a link for each task that it names.
let hideTimer;
export function showStatus(text) {
  const status = document.querySelector(".told");
  const link = (key) => Object.assign(document.createElement("a"), { href: `#tasks?key=${key}`, textContent: `task ${key}` });
  status.replaceChildren(...text.split(/\btask (\d+)/).map((part, index) => (index % 2 ? link(part) : part)));
  clearTimeout(hideTimer);
  hideTimer = setTimeout(() => (status.textContent = ""), 8000);
}

// Runs an action without confirmation and shows its outcome. Resolves to whether it succeeded.
export async function runAction(params) {
  try {
    showStatus(await server.act(params, showStatus));
    return true;
  } catch (error) {
    showStatus(`Failed: ${error.message}`);
    return false;
  }
}

export const tasks = (number) => plural(number, "task");
