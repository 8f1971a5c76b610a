// A line chart over time, with labelled axes. The pointer or the arrow keys select a point and show its values.

import { html, svg, nothing } from "./lit/lit-html.js";
import { moment } from "./format.js";

const MINUTE_MS = 60_000;
const TIME_STEPS_MS = [1, 2, 5, 10, 15, 30].map((minutes) => minutes * MINUTE_MS);
const TICKS_MAX = 4;
const minuteOf = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

// Round values from 0 up to the first one at or above `highest`.
export function valueTicks(highest) {
  if (!(highest > 0)) return [0, 1];
  const magnitude = 10 ** Math.floor(Math.log10(highest / TICKS_MAX));
  const step = [1, 2, 5, 10].map((factor) => factor * magnitude).find((one) => one * TICKS_MAX >= highest);
  return Array.from({ length: Math.ceil(highest / step) + 1 }, (_, index) => index * step);
}

// Whole minutes between the two times, evenly spaced.
export function timeTicks(from, to) {
  const step = TIME_STEPS_MS.find((one) => (to - from) / one < TICKS_MAX) ?? TIME_STEPS_MS.at(-1);
  const first = Math.ceil(from / step) * step;
  return Array.from({ length: Math.floor((to - first) / step) + 1 }, (_, index) => first + index * step);
}

// A missing value interrupts the line, and an isolated value is drawn as a dot.
const path = (values, x, y) => values.map((value, index) => {
  if (value == null) return "";
  const point = `${x(index).toFixed(2)} ${y(value).toFixed(2)}`;
  return values[index - 1] == null ? `M${point}h0` : `L${point}`;
}).join("");

const legendKey = (line) => html`<svg class="key" viewBox="0 0 18 6" aria-hidden="true"><path class=${line.look} d="M0 3h18"/></svg>`;

let selected = null; // {chart, time}: kept by time, because points move left as new ones arrive

// `lines`: {name, values, look, texts}, where `look` is a CSS class. `shown` formats a value, unless the line has `texts`.
export function chart({ name, times, lines, shown, redraw }) {
  if (!times.length) return html`<figure><figcaption><b>${name}</b></figcaption><p class="none">Data appears within 20 seconds.</p></figure>`;
  const last = times.length - 1, to = times[last], from = Math.min(times[0], to - MINUTE_MS);
  const ticks = valueTicks(Math.max(...lines.flatMap((line) => line.values.map((value) => value ?? 0))));
  const across = (time) => (100 * (time - from)) / (to - from); // percent
  const down = (value) => 100 - (100 * value) / ticks.at(-1);
  const at = selected?.chart === name ? times.indexOf(selected.time) : -1;

  const select = (index) => {
    selected = index == null ? null : { chart: name, time: times[Math.max(0, Math.min(last, index))] };
    redraw();
  };
  const point = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const distances = times.map((time) => Math.abs(across(time) - (100 * (event.clientX - box.left)) / box.width));
    select(distances.indexOf(Math.min(...distances)));
  };
  const press = (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (step) select(at < 0 ? last : at + step);
  };

  return html`<figure>
    <figcaption><b>${name}</b> ${lines.map((line) => html`<span>${legendKey(line)} ${line.name}</span>`)}</figcaption>
    <div class="plot">
      <svg role="img" tabindex="0" aria-label="${name} in the last hour. Use the arrow keys to read values."
        @pointermove=${point} @pointerleave=${() => select(null)} @keydown=${press} @blur=${() => select(null)}>
        ${ticks.map((value) => svg`<line class="grid" x1="0" x2="100%" y1="${down(value)}%" y2="${down(value)}%"/>
          <text class="value-tick" x="-6" y="${down(value)}%">${shown(value)}</text>`)}
        ${timeTicks(from, to).map((time) => svg`<line class="grid" x1="${across(time)}%" x2="${across(time)}%" y1="0" y2="103%"/>
          <text class="time-tick" x="${across(time)}%" y="100%" dy="16">${minuteOf.format(time)}</text>`)}
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          ${lines.map((line) => svg`<path class=${line.look} d=${path(line.values, (index) => across(times[index]), down)}/>`)}
        </svg>
        ${at < 0 ? nothing : svg`<line class="cursor" x1="${across(times[at])}%" x2="${across(times[at])}%" y1="0" y2="100%"/>
          ${lines.map((line) => line.values[at] == null ? nothing : svg`<circle class=${line.look} cx="${across(times[at])}%" cy="${down(line.values[at])}%" r="3"/>`)}`}
      </svg>
      <div aria-live="polite">${at < 0 ? nothing : html`<div class="values ${across(times[at]) > 50 ? "on-left" : "on-right"}" role="tooltip">
        <b>${moment(times[at])}</b>${lines.map((line) => html`<div>${legendKey(line)} ${line.name} ${line.texts?.[at] ?? shown(line.values[at])}</div>`)}</div>`}</div>
    </div>
  </figure>`;
}
