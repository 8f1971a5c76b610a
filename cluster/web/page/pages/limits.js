// Limits, pauses and purges, with the history of who changed them.

import { html, nothing, table, filterForm, placeholder, wrappable, TENANT_FIELD } from "../parts.js";
import { runAction } from "../actions.js";
import { count, moment, exactly } from "../format.js";
import { list } from "../server.js";

const VERBS = { set: "limited to", clear: "limit cleared", pause: "paused", resume: "resumed", purge: "purged", rename: "renamed", unrename: "rename undone" };

// The unit after a subject's value, or "" if the value is not a known rate. A named limit has it in its description.
function rateUnit(subject, named) {
  if (subject.startsWith("rate:")) return " starts per minute";
  const matches = named.filter((one) => one.subject === subject.split("/")[0]).map((one) => / (task|unit)s? per (\w+)/.exec(one.description));
  return [...new Set(matches.filter(Boolean).map(([, counted, period]) => ` ${counted}s per ${period}`))].join(" or");
}

const tenantUses = (limit) => limit.tenants.map((use) => html`<div>${wrappable(use.tenant)}: ${count(use.used)} of ${count(use.value)}${rateUnit(limit.subject, [limit])}</div>`);

export default {
  title: "Limits",
  isSteady: () => true,
  load: ({ tenant }) => list("limits", { tenant }),
  view(context) {
    const { data, mayAct } = context;
    if (!data) return placeholder(context);
    const set = (event) => {
      event.preventDefault();
      const { subject, value } = event.target.elements;
      runAction({ act: "limit-set", subject: subject.value.trim(), value: value.value });
    };
    const end = (one) => () => {
      const params = one.verb === "pause" ? { act: "resume", subject: one.subject } : { act: "limit-clear", subject: one.verb === "purge" ? `purge:${one.subject}` : one.subject };
      runAction(params);
    };
    const inForce = [...data.paused, ...data.numbers, ...data.purged];
    const warning = (one) => data.warnings[`${one.verb} ${one.subject}`];
    const who = [
      { name: "By", cell: (one) => one.who },
      { name: "Time", cell: (one) => html`<span title=${exactly(one.at_ms)}>${moment(one.at_ms)}</span>`, kind: "tight" },
    ];
    const what = [
      { name: "Subject", cell: (one) => one.subject },
      { name: "Setting", cell: (one) => `${VERBS[one.verb] ?? one.verb} ${one.until_ms ? `until ${exactly(one.until_ms)}` : one.value == null ? "" : count(one.value) + rateUnit(one.subject, data.named)}` },
    ];
    return html`
      ${mayAct ? html`<form @submit=${set}>
        <label>Subject<input class="wide" name="subject" required list="subjects" placeholder="handler:NAME"></label>
        <datalist id="subjects">${["workers", "io-threads", "loop-tasks", "max-backlog-s", "lane:cpu-long", "lane:io-long", ...data.named.map((one) => one.subject)].map((name) => html`<option value=${name}></option>`)}</datalist>
        <label>Limit<input name="value" type="number" min="1" required></label><button class="strong">Set limit</button>
      </form><p class="dim">Limits survive restarts. They apply per node, except for the cluster-wide total:NAME, rate:NAME and tenant:NAME. rate:NAME is in starts per minute. limit:NAME changes a named limit in its declared unit, and limit:NAME/TENANT changes it for one tenant.</p>` : nothing}
      ${table({
        caption: "Active limits", rows: inForce, key: (one) => `${one.verb} ${one.subject}`, none: "No limits are set.",
        columns: [...what, inForce.some(warning) && { name: "Warning", cell: (one) => html`<span class="odd">${warning(one)}</span>`, kind: "whole" }, ...who, mayAct && { name: "", kind: "acts", cell: (one) => html`<button @click=${end(one)}>${one.verb === "pause" ? "Resume" : "Clear"}</button>` }],
      })}
      ${data.named.length ? table({
        caption: "Named limits", rows: data.named, key: (one) => `${one.subject} ${one.description}`,
        columns: [
          { name: "Subject", cell: (one) => one.subject },
          { name: "Limit", cell: (one) => one.description },
          { name: "Used", cell: (one) => (one.used == null ? tenantUses(one) : count(one.used)) },
          { name: "Handlers", cell: (one) => one.handlers.join(", ") },
        ],
      }) : nothing}
      ${data.named.some((one) => one.scope === "tenant") ? html`${filterForm(context, [TENANT_FIELD])}<p class="dim">Without a tenant, the use by recently active tenants is shown.</p>` : nothing}
      ${table({ caption: "Change history", note: "Newest first.", rows: [...data.history].reverse(), key: (one) => one.number, none: "None yet.", columns: [...what, ...who] })}`;
  },
};
