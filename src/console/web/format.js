// Figures as text. An unknown figure is a dash, and decimal strings never become floats.

export const UNKNOWN = "–";

/** @typedef {(value: Figure | undefined) => string} Format */

/** @param {(value: number) => string} format @returns {Format} */
const ifKnown = (format) => (value) => (typeof value === "number" ? format(value) : UNKNOWN);

/** Rounds to about three digits. @param {number} value */
const short = (value) => String(Number(value.toFixed(value < 10 ? 2 : value < 100 ? 1 : 0)));

/** @param {number} value @param {number} base @param {string[]} units */
function scaled(value, base, units) {
  let unit = 0;
  for (; value >= base - 0.5 && unit < units.length - 1; unit++) value /= base;
  return short(value) + units[unit];
}

/** Returns all digits of an integer. @param {Decimal | bigint | Figure | undefined} value */
export function exact(value) {
  if (value === null || value === undefined) return UNKNOWN;
  return String(value).replace(/\B(?=(\d{3})+$)/g, ",");
}

/** @param {number | bigint} count @param {string} noun */
export const plural = (count, noun) => `${exact(count)} ${noun}${Number(count) === 1 ? "" : "s"}`;

export const compact = ifKnown((value) => scaled(value, 1000, ["", "k", "M", "G", "T", "P", "E"]));
export const rate = ifKnown((value) => `${compact(value)}/s`);
export const percent = ifKnown((share) => `${Math.round(share * 100)}%`);
export const bytes = ifKnown((value) =>
  scaled(value < 1024 ? Math.round(value) : value, 1024, [" B", " KiB", " MiB", " GiB", " TiB"]),
);
export const byteRate = ifKnown((value) => `${bytes(value)}/s`);

/** Formats a latency. */
export const latency = ifKnown((seconds) =>
  seconds === 0 ? "0" : scaled(seconds * 1e6, 1000, [" µs", " ms", " s"]),
);

/** Formats a delay of records. @type {Format} */
export const delay = (seconds) => (typeof seconds === "number" ? latency(seconds) : "Unknown");

/** Formats a lag or an age, with its two largest units. */
export const duration = ifKnown((seconds) => {
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  const whole = Math.round(seconds);
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(whole / unit));
  const pair = (/** @type {string} */ large, /** @type {string} */ small) =>
    small.startsWith("0") ? large : `${large} ${small}`;
  if (days > 0) return pair(`${days} d`, `${hours % 24} h`);
  if (hours > 0) return pair(`${hours} h`, `${minutes % 60} min`);
  return minutes > 0 ? pair(`${minutes} min`, `${whole % 60} s`) : `${whole} s`;
});

/** Formats a lag in time, which may be larger if it is partial. */
export const lagTime = (/** @type {{lag_seconds: Figure, is_partial: boolean}} */ lag) =>
  (lag.is_partial && lag.lag_seconds !== null ? "≥ " : "") + duration(lag.lag_seconds);

/** Formats a time as `2026-12-31 23:59:59.999`, in the browser's zone. @param {number} ms */
function localTime(ms) {
  const shifted = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return shifted.toISOString().slice(0, -1).replace("T", " ");
}

/** @param {number} ms */
export const clock = (ms) => localTime(ms).slice(11, 19);

/** Formats a record's timestamp, which a producer may set to any number. @param {Decimal} ms */
export function timestamp(ms) {
  const isDate = /^\d{1,14}$/.test(ms);
  return isDate ? localTime(Number(ms)) : ms === "-1" ? UNKNOWN : ms;
}

/** @param {string} text */
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** Turns `falling_behind` into `Falling behind`. @param {string} name */
export const words = (name) => sentence(name.replaceAll("_", " "));

/** Escapes the characters that are invisible or reorder their neighbours. @param {string} text */
export function printable(text) {
  return text.replace(/(?![\t\n])[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, (character) =>
    character === "\r" ? "" : `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}
