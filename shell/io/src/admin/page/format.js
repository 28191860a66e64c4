// Formats numbers and times for people. Missing values become a dash. The inspector also serves
// this module, so it must not import another.

export const NONE = "–";

const orNone =
  (format) =>
  (value, ...rest) =>
    value === null || value === undefined ? NONE : format(value, ...rest);

const rounded = (value) =>
  value >= 100
    ? Math.round(value).toLocaleString("en")
    : String(Number(value.toPrecision(value >= 1 ? 3 : 2)));

export const count = orNone((value) => value.toLocaleString("en"));

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

/** Formats a rate per second, in a larger unit if `scale` is low. */
export const perSecond = orNone((value, scale = value) => {
  const [seconds, unit] =
    scale === 0 || scale >= 0.1 ? [1, "s"] : scale * 60 >= 0.1 ? [60, "min"] : [3600, "h"];
  return `${rounded(value * seconds)}/${unit}`;
});

export const percent = orNone((ratio) => {
  if (ratio > 0 && ratio < 0.001) return "<0.1%";
  // Rounding must not hide a small loss of availability.
  if (ratio > 0.999 && ratio < 1) return ">99.9%";
  return `${Number((ratio * 100).toFixed(1))}%`;
});

export const millis = orNone((ms) =>
  ms >= 1000
    ? `${rounded(ms / 1000)} s`
    : `${ms >= 10 ? Math.round(ms) : Number(ms.toFixed(ms >= 1 ? 1 : 2))} ms`,
);

export const bytes = orNone((value) => {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${(value / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});

export const duration = orNone((seconds) => {
  for (const [size, unit] of [
    [86400, "d"],
    [3600, "h"],
    [60, "min"],
  ]) {
    if (seconds >= size * (unit === "d" ? 2 : 1)) return `${Math.floor(seconds / size)} ${unit}`;
  }
  return `${Math.max(0, Math.floor(seconds))} s`;
});

/** Formats the time of day in the browser's time zone. */
export const timeOfDay = (ms, withSeconds = true) =>
  new Date(ms).toLocaleTimeString("en-GB", { timeStyle: withSeconds ? "medium" : "short" });

export const dateAndTime = orNone(
  (ms, withSeconds = true) =>
    `${new Date(ms).toLocaleDateString("en", { month: "short", day: "numeric" })}, ${timeOfDay(ms, withSeconds)}`,
);

export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

// A message can also start with a name, a key or a command, which must keep its spelling.
const OPENING_WORDS = new Set(
  `a access add after agents all an ask assign cannot check choose clients connections correct
  datagrams delete each endpoint every expected find for give if invalid it its list look new no
  nobody node nothing numbers one only open ordering other port raise remove repeat request requests
  restart review rule rules run see send set several some start stop the there these this timed to
  tokens too unknown upgrade use wait write you your`.split(/\s+/),
);

/** Turns a message or hint from the API into a sentence. A final command gets no period. */
export function sentence(text) {
  if (!text) return text;
  const start = OPENING_WORDS.has(text.split(" ", 1)[0]) ? capitalized(text) : text;
  return /([.?]|\bpico [^,;()]*)$/.test(text) ? start : `${start}.`;
}

/** Turns a code such as `token_expired` into words. */
export const words = (code) => code.replaceAll("_", " ");
