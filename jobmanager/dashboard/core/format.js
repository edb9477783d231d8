/** @file Formats numbers, times and shell commands. A missing value is shown as a dash, never as zero. */

/** @typedef {number | null | undefined} Measurement */

export const MISSING = "–";

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const EXACT = new Intl.NumberFormat("en");

/**
 * @param {(value: number) => string} format
 * @returns {(value: Measurement) => string}
 */
function optional(format) {
  return (value) => (value === null || value === undefined ? MISSING : format(value));
}

export const count = optional((value) => EXACT.format(value));
export const compact = optional((value) => COMPACT.format(Math.round(value * 10) / 10));
export const rate = optional((value) => `${compact(value)}/s`);
export const percent = optional((ratio) => `${Math.round(ratio * 100)}%`);

export const bytes = optional((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${(value / 1024 ** power).toFixed(power === 0 ? 0 : 1)} ${units[power]}`;
});

/** Formats a number of milliseconds. */
export const duration = optional((ms) => {
  if (ms < 1000) return `${Number(ms.toFixed(ms < 10 ? 2 : 0))} ms`;
  if (ms < 60_000) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))} s`;
  const minutes = Math.floor(ms / 60_000);
  const hours = Math.floor(minutes / 60);
  if (hours === 0) return `${minutes} min`;
  return hours < 48 ? `${hours} h ${minutes % 60} min` : `${Math.floor(hours / 24)} d`;
});

/** Formats milliseconds since the epoch in UTC, as the CLI and the logs do. */
export const timestamp = optional((ms) => {
  const date = new Date(ms);
  return Number.isNaN(date.getTime()) ? MISSING : date.toISOString().replace("T", " ").replace(/\..*/, " UTC");
});

export const timeOfDay = optional((ms) => timestamp(ms).slice(11, 19));

/**
 * Turns a constant such as `IN_PROGRESS` into `In progress`.
 * @param {string} name
 */
export function label(name) {
  return name.charAt(0).toUpperCase() + name.slice(1).toLowerCase().replaceAll("_", " ");
}

/**
 * @param {number} number
 * @param {string} noun
 */
export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/**
 * Builds a `weir` command that is safe to paste into a POSIX shell. Empty arguments are omitted.
 * @param {...(string | false | null | undefined)} words
 */
export function weir(...words) {
  return ["weir", ...words].flatMap((word) => (word ? [quote(word)] : [])).join(" ");
}

/**
 * Quotes a word for a POSIX shell.
 * @param {string} word
 */
export function quote(word) {
  if (/^[\w%+,./:=@-]+$/.test(word)) return word;
  return /["$`\\!]/.test(word) ? `'${word.replaceAll("'", "'\\''")}'` : `"${word}"`;
}
