// Formats values: numbers with separators, durations with one unit, and times in the browser's time zone.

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
  if (value < 7200) return `${Math.round(value / 60)} min`;
  if (value < 172800) return `${Math.round(value / 3600)} h`;
  return `${whole.format(Math.round(value / 86400))} days`;
}

// Formats a duration that was estimated from histogram buckets, the smallest of which is one millisecond.
export const within = (value) => (value != null && value <= 0.001 ? "< 1 ms" : seconds(value));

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
