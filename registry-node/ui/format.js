// Formats and orders numbers, times and names.

const NUMBER = new Intl.NumberFormat("en");
const MEASURED = new Intl.NumberFormat("en", { maximumSignificantDigits: 2, maximumFractionDigits: 0, roundingPriority: "morePrecision" });
const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DATE = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "medium" });
const COLLATOR = new Intl.Collator("en", { numeric: true });

/**
 * Converts an integer of the API, which may be a string and is absent when it is 0.
 * @param {string | number | undefined} value
 */
export const toNumber = (value) => Number(value ?? 0);

/** @param {string | number | undefined} value */
export const integer = (value) => NUMBER.format(toNumber(value));

/**
 * @param {number} count
 * @param {string} one
 */
export const plural = (count, one, many = `${one}s`) => `${integer(count)} ${count === 1 ? one : many}`;

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, ms) / 1000;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/** @param {number} ms */
export function preciseDuration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  return ms < 10_000 ? `${(ms / 1000).toFixed(1)} s` : duration(ms);
}

/** @param {number} rate */
export const perSecond = (rate) => `${MEASURED.format(rate)}/s`;

/** @param {number} fraction */
export const percent = (fraction) => `${MEASURED.format(fraction * 100)}%`;

/** @param {number} ms */
export const latency = (ms) => (ms < 1000 ? `${MEASURED.format(ms)} ms` : `${MEASURED.format(ms / 1000)} s`);

/**
 * Formats a Unix time in the local time zone, with the date unless it is today.
 * @param {number} ms
 */
export function time(ms) {
  const date = new Date(ms);
  // A restored record may have any time.
  if (Number.isNaN(date.getTime())) return "unknown time";
  return (date.toDateString() === new Date().toDateString() ? CLOCK : DATE).format(date);
}

/** @param {number} count */
export function bytes(count) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, count)) / 10));
  const value = count / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${units[power]}`;
}

/**
 * Converts an enum value such as `TIMED_OUT` to "timed out".
 * @param {string} value
 */
export const words = (value) => value.toLowerCase().replaceAll("_", " ");

/**
 * Orders names so that "web-2" precedes "web-10". Only identical names are equal.
 * @param {string} a
 * @param {string} b
 */
export const compareNames = (a, b) => COLLATOR.compare(a, b) || Number(a > b) - Number(a < b);

/** @param {{ id: string, name?: string }} member */
export const nodeName = ({ id, name }) => name || `node ${id}`;

/**
 * Quotes a name for a shell, as `flux_input::shell::word` does.
 * @param {string} name
 */
export function shellWord(name) {
  if (/^(?!=)[\w/.+:,@=%-]+$/.test(name)) return name;
  /** @param {string} character */
  const escape = (character) => {
    if ("'\\".includes(character)) return `'\\${character}'`;
    const bytes = Array.from(new TextEncoder().encode(character), (byte) => `\\${byte.toString(8).padStart(3, "0")}`);
    return `'"$(printf '${bytes.join("")}')"'`;
  };
  return `'${name.replace(/['\\\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu, escape)}'`;
}

/**
 * Quotes the last operand of a command, which must not be taken for a flag.
 * @param {string} name
 */
export const lastOperand = (name) => `${name.startsWith("-") ? "-- " : ""}${shellWord(name)}`;
