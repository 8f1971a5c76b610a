// Schedules and their next firing times.

import { html, table, placeholder, taskLink } from "../parts.js";
import { confirmAction, runAction } from "../actions.js";
import { count, moment, exactly, exactDuration } from "../format.js";
import { list } from "../server.js";

const when = (one) => (one.cron ? html`<code>${one.cron}</code> ${one.zone || "UTC"}` : one.every_ms ? `every ${exactDuration(one.every_ms / 1000)}` : `once, ${moment(one.at_ms)}`);
const SKIPPED = { misfire: "missed while the cluster was unavailable", overlap: "the previous run had not finished", full: "too many firings were queued" };

function next(one) {
  if (one.error) return html`<span class="bad">${one.error}</span>`;
  if (one.is_paused) return html`<span class="odd">paused by ${one.who}</span>`;
  return one.coming.map((time) => html`<div class="tight" title=${exactly(Date.parse(time))}>${moment(Date.parse(time))}</div>`);
}

export default {
  title: "Schedules",
  isSteady: () => true,
  load: () => list("schedules"),
  view(context) {
    const { data, mayAct } = context;
    if (!data) return placeholder(context);
    const act = (verb, one) => () => {
      const params = { act: `schedule-${verb}`, name: one.name };
      const question = { remove: `Remove the schedule ${one.name}? Tasks that it has already created still run.`, run: `Run ${one.name} now, in addition to its scheduled runs?` }[verb];
      if (question) confirmAction(question, verb === "run" ? "Run now" : "Remove", params);
      else runAction(params);
    };
    return table({
      caption: "Schedules", note: data.schedules.length ? "Times are shown in your time zone. Each cron expression uses the zone shown next to it." : "",
      rows: data.schedules, key: (one) => one.name, none: "There are no schedules. Create one with quorate schedule add.",
      columns: [
        { name: "Schedule", cell: (one) => one.name },
        { name: "Task", cell: (one) => `${one.handler}(${one.arguments_text})${one.tenant ? ` for ${one.tenant}` : ""}` },
        { name: "Rule", cell: when },
        { name: "Next runs", cell: next },
        { name: "Last run", cell: (one) => one.last_ms ? taskLink(one.last_key, moment(one.last_ms)) : "never", kind: "tight" },
        { name: "Fired", cell: (one) => count(one.fired), kind: "num" },
        { name: "Skipped", cell: (one) => (one.skipped ? `${moment(one.skipped_from_ms)}: ${SKIPPED[one.skipped] ?? one.skipped}` : "") },
        mayAct && { name: "", kind: "acts", cell: (one) => html`<button @click=${act("run", one)}>Run now</button>
          <button @click=${act(one.is_paused ? "resume" : "pause", one)}>${one.is_paused ? "Resume" : "Pause"}</button>
          <button @click=${act("remove", one)}>Remove</button>` },
      ],
    });
  },
};
