// Formats values: numbers with separators, durations, and times in the browser's time zone.

const whole = new Intl.NumberFormat();
const short = new Intl.NumberFormat(undefined, { maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const day = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const exact = new Intl.DateTimeFormat(undefined, { dateStyle: "full", timeStyle: "long" });

export const count = (value) => (value == null ? "" : whole.format(value));

export const rate = (value) => (value == null ? "–" : value < 100 ? short.format(value) : whole.format(Math.round(value)));

export function seconds(value) {
  if (value == null) return "–";
  if (value === 0) return "0 s";
  if (value < 0.001) return `${short.format(value * 1e6)} µs`;
  if (value < 1) return `${short.format(value * 1e3)} ms`;
  if (value < 120) return `${short.format(value)} s`;
  return exactDuration(Math.round(value), 2);
}

const UNITS = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];

// Formats seconds as "2 h 30 min". Only the first `units` units are considered, and the remainder is dropped.
export function exactDuration(value, units = UNITS.length) {
  const first = UNITS.findIndex(([, size]) => value >= size);
  if (first < 0) return seconds(value);
  const parts = UNITS.slice(first, first + units).map(([name, size]) => {
    const amount = size === 1 ? value : Math.floor(value / size);
    value -= amount * size;
    return amount ? `${whole.format(amount)} ${name}` : "";
  });
  return parts.filter(Boolean).join(" ");
}

// The upper edges of the nodes' histogram buckets. One more bucket has the longer durations.
export const EDGES_S = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800];

// Formats the range of a bucket. A percentile is known no more precisely than that.
export function bucket(index) {
  if (index == null) return "–";
  if (index === 0) return `≤ ${seconds(EDGES_S[0])}`;
  const from = seconds(EDGES_S[index - 1]);
  return index < EDGES_S.length ? `${from} – ${seconds(EDGES_S[index])}` : `> ${from}`;
}

export const bytes = (value) => (value ? `${whole.format(Math.round(value / 1048576))} MiB` : "–");

export function moment(ms) {
  if (!ms) return "–";
  const at = new Date(ms);
  return (at.toDateString() === new Date().toDateString() ? clock : day).format(at);
}

export const exactly = (ms) => (ms ? exact.format(new Date(ms)) : "");

export const ago = (ms, now = Date.now()) => (ms ? seconds(Math.max(0, Math.round((now - ms) / 1000))) : "–");

export const firstLine = (text) => (text || "").trim().split("\n", 1)[0];

export const plural = (number, one, many = `${one}s`) => `${count(number)} ${number === 1 ? one : many}`;
