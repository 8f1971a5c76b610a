// The dead-letter queue, with actions to retry or discard selected tasks or all that match a filter.

import { html, nothing, table, attempts, errorLine, handlerLabel, searchProgress, options, confirmAction, tasks } from "../parts.js";
import { RowSelection } from "../choice.js";
import { count, moment, exactly } from "../format.js";
import { list } from "../server.js";

const choice = new RowSelection();
const nameOf = (one) => (one.key === "0" ? one.place : one.key);
const SINCE = { "": "Any time", 3600: "Last hour", 86400: "Last 24 hours", 604800: "Last 7 days" };

const filterOf = ({ handler = "", tenant = "", error = "", since = "" }) => ({ handler, tenant, error, since_ms: since ? String(Date.now() - since * 1000) : "" });

const detailsCell = (one) => html`<details>
  <summary>${errorLine(one.error)}${one.outcome === "abandoned" ? html` <span class="odd">may have run</span>` : nothing}</summary>
  <pre>${one.handler}(${one.arguments})</pre><pre>${one.error}</pre>${attempts(one.attempts)}</details>`;

function search(event) {
  event.preventDefault();
  const params = Object.fromEntries([...new FormData(event.target)].filter(([, value]) => value));
  choice.clear();
  location.hash = `dead?${new URLSearchParams(params)}`;
}

export default {
  title: "Dead letters",
  load: (query) => list("dead", filterOf(query)),
  view({ data, query, loading, mayAct, reload, redraw }) {
    const found = data?.tasks ?? [];
    const chosen = choice.of(found.map(nameOf));
    const isFiltered = query.handler || query.tenant || query.error || query.since;
    const act = async (verb, confirmLabel, names) => {
      const what = names ? tasks(names.length) : isFiltered ? "all dead tasks that match the filter" : "all dead tasks";
      const then = verb === "retry" ? "Each runs as a new task with a new key." : "They are removed from the list and will not run.";
      const params = { act: `dead-${verb}`, ...(names ? { names } : { filter: filterOf(query) }) };
      if (await confirmAction(`${confirmLabel} ${what}? ${then}`, confirmLabel, params)) {
        choice.clear();
        reload();
      }
    };
    return html`
      <form role="search" @submit=${search}>
        <label>Handler<input name="handler" .value=${query.handler ?? ""}></label>
        <label>Tenant<input name="tenant" .value=${query.tenant ?? ""}></label>
        <label>Error contains<input type="search" name="error" .value=${query.error ?? ""}></label>
        <label>Failed<select name="since">${options(SINCE, query.since)}</select></label>
        <button class="strong">Search</button><button type="button" @click=${reload}>Refresh</button>
      </form>
      ${mayAct && found.length ? html`<div class="tools">
        <button ?disabled=${!chosen.length} @click=${() => act("retry", "Retry", chosen)}>Retry selected</button>
        <button ?disabled=${!chosen.length} @click=${() => act("discard", "Discard", chosen)}>Discard selected</button>
        <button @click=${() => act("retry", "Retry")}>Retry all${isFiltered ? " matching" : ""}</button>
        <button @click=${() => act("discard", "Discard")}>Discard all${isFiltered ? " matching" : ""}</button>
        <span class="dim">${chosen.length ? `${count(chosen.length)} selected` : ""}</span></div>` : nothing}
      ${!data ? html`<p class="none">${loading ? "Loading…" : ""}</p>` : table({
        caption: "Dead-letter queue",
        note: data.count ? `${count(found.length)} of ${count(data.count)}, newest first${searchProgress(data)}.` : "",
        rows: found, key: nameOf, none: isFiltered ? "No dead tasks match the filter." : "The dead-letter queue is empty.",
        columns: [
          mayAct && choice.column(found.map(nameOf), nameOf, redraw),
          { name: "Task", cell: (one) => (one.key === "0" ? one.place : html`<a href="#tasks?key=${one.key}">${one.key}</a>`), kind: "tight" },
          { name: "Handler", cell: handlerLabel, kind: "break" },
          { name: "Failed at", cell: (one) => html`<span title=${exactly(one.died_ms)}>${moment(one.died_ms)}</span>`, kind: "tight" },
          { name: "Attempts", cell: (one) => count(one.attempts.length), kind: "num" },
          { name: "Error", cell: detailsCell, kind: "whole" },
        ],
      })}`;
  },
};
