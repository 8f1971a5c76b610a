// Components that several pages share: responsive tables, histograms and filter forms.

import { html, svg, nothing } from "./lit/lit-html.js";
import { repeat } from "./lit/directives/repeat.js";
import { bucket, count, firstLine, moment, plural } from "./format.js";
import { hashOf, navigate } from "./location.js";

export { html, svg, nothing, repeat };

// Lets a name or URL wrap after its punctuation. Only a word of more than 24 characters can break elsewhere.
export const wrappable = (text) => text.length <= 24 ? text
  : text.match(/[^._/@:\s]{0,24}[._/@:\s]+|[^._/@:\s]{1,24}/gu).map((part) => html`${part}<wbr>`);

const cellOf = (content) => (typeof content === "string" ? wrappable(content) : content);

// `columns`: {name, cell(row), kind: "num" | "tight" | "whole" | "acts"}. `key(row)` keeps focus where it is while rows come and go.
export function table({ caption, note, columns, rows, key, none, isNarrow }) {
  const shown = columns.filter(Boolean);
  if (!rows.length) return html`${caption ? html`<h2>${caption}</h2>` : nothing}<p class="none">${none}</p>${note ? html`<p class="dim">${note}</p>` : nothing}`;
  return html`<div class="scroll"><table class="rows ${isNarrow ? "narrow" : ""}">
    ${caption ? html`<caption>${caption}${note ? html`<small>${note}</small>` : nothing}</caption>` : nothing}
    <thead><tr>${shown.map((one) => html`<th scope="col" class=${one.kind || ""}>${one.title ?? (one.name || html`<span class="skip">Actions</span>`)}</th>`)}</tr></thead>
    <tbody>${repeat(rows, key, (row) => html`<tr>${shown.map(
      (one) => html`<td class=${one.kind || ""} data-name=${one.name || nothing}>${cellOf(one.cell(row))}</td>`,
    )}</tr>`)}</tbody>
  </table></div>`;
}

export const figures = (pairs) =>
  html`<dl class="figures">${pairs.map(([name, value, unit]) => html`<div><dt>${name}</dt><dd>${value}${unit ? html` <small>${unit}</small>` : nothing}</dd></div>`)}</dl>`;

export function bars(counts) {
  const top = Math.max(...counts);
  if (!top) return nothing;
  const most = counts.indexOf(top);
  return html`<svg class="bars" viewBox="0 0 ${counts.length * 5} 20" role="img" aria-label="Most runs took ${bucket(most)}">
    <title>${counts.map((value, index) => (value ? `${bucket(index)}: ${count(value)}` : "")).filter(Boolean).join("\n")}</title>
    ${counts.map((value, index) => svg`<rect x=${index * 5} width="4" y=${value ? 19 - Math.max(1, (value / top) * 18) : 19} height=${value ? Math.max(1, (value / top) * 18) : 1}/>`)}
  </svg>`;
}

export const attempts = (runs) => runs.length
  ? html`<ol class="life">${runs.map((run) => html`<li class="is-bad"><b>Attempt ${run.attempt} failed</b> <span class="dim">${moment(run.at_ms)} on ${run.node}</span><pre>${run.error}</pre></li>`)}</ol>`
  : nothing;

export const taskLink = (key, text = key) => html`<a href="#tasks?key=${key}">${text}</a>`;

// Takes the place of a list that is loading or has failed to load.
export const placeholder = ({ loading }) => html`<p class="none">${loading ? "Loading…" : ""}</p>`;

// Each field's default is the value in the URL, and the frame resets the forms whenever the URL changes.
function filterField({ name, label, choices, type }, query) {
  const chosen = query[name] ?? "";
  if (!choices) return html`<label>${label}<input name=${name} type=${type ?? nothing} value=${chosen}></label>`;
  const all = !chosen || choices.some(([value]) => value === chosen) ? choices : [...choices, [chosen, chosen]];
  return html`<label>${label}<select name=${name}>${all.map(([value, text]) => html`<option value=${value} ?selected=${value === chosen}>${text}</option>`)}</select></label>`;
}

export const HANDLER_FIELD = { name: "handler", label: "Handler" };
export const TENANT_FIELD = { name: "tenant", label: "Tenant" };
export const ERROR_FIELD = { name: "error", label: "Error contains", type: "search" };

// A search form, which only changes the URL. `fields`: {name, label, type, choices: [[value, text]]}.
// `toQuery` can rewrite the values, which are trimmed and not empty.
export function filterForm({ name, query, reload }, fields, toQuery = (values) => values) {
  const search = (event) => {
    event.preventDefault();
    const values = [...new FormData(event.target)].map(([field, value]) => [field, value.trim()]).filter(([, value]) => value);
    navigate(name, toQuery(Object.fromEntries(values)));
  };
  return html`<form role="search" autocomplete="off" @submit=${search}>${fields.map((field) => filterField(field, query))}
    <button class="strong">Search</button><button type="button" @click=${reload}>Refresh</button></form>`;
}

// The start of a filter's period, which the URL has as a number of seconds before now.
export const sinceMs = (since) => (since ? String(Math.max(0, Math.round(Date.now() - since * 1000))) : "");

// The handler's column of a list of tasks or runs.
export function handlerLabel(one) {
  const tenant = one.tenant ?? one.description?.tenant;
  return `${one.handler} ${one.kind}${tenant ? ` (${tenant})` : ""}`;
}

export const searchLink = (field, value, text = value) => html`<a href=${hashOf("search", { q: `${field}:${/\s/.test(value) ? `"${value}"` : value}` })}>${wrappable(text)}</a>`;

export const tagLinks = (tags) => tags.map((tag) => html`<span class="tag">${searchLink("tag", tag)}</span> `);

// The short description of the arguments, in which secrets are masked, and the tags. A run has these fields itself.
function argumentsCell(one) {
  const { arguments_text: text = "", tags = [] } = one.description ?? one;
  return html`<span class="mono">${wrappable(text)}</span>${tags.length ? html`<div>${tagLinks(tags)}</div>` : nothing}`;
}
export const ARGUMENTS_COLUMN = { name: "Arguments", cell: argumentsCell, kind: "whole" };

export const errorLine = (text) => html`<span title=${text || ""}>${wrappable(firstLine(text))}</span>`;

export const tasks = (number) => plural(number, "task");
