// Polls the end of a service's output on one host, as `registryctl logs` reads it.

/** @import { Polled } from "./polls.js" */
import { toNumber } from "../format.js";
import { call, path } from "./api.js";
import { session } from "./session.js";

export const LINES_MAX = 200;

/** The most pages that one poll reads from a supervisor. The next poll continues from there. */
const PAGES_MAX = 16;

/** The most supervisors of one host that are read. */
const SOURCES_MAX = 8;

/** @typedef {{ atMs?: string, copy?: string, version?: string, text?: string, lostBytes?: string, unfinished?: boolean }} Entry */
/** @typedef {{ atMs: number, copy: string, text: string, unfinished?: boolean }} Line */
/** @typedef {{ lines: Line[], next: string }} Tail */
/**
 * @typedef {object} Output
 * @property {Map<string, Tail>} tails What has been read, by the id of the supervisor.
 * @property {Line[]} lines The last lines of all of them, oldest first.
 * @property {boolean} responded Whether a supervisor has responded to the last poll.
 */

/**
 * @param {string} service
 * @param {string} host
 * @returns {Polled<Output>}
 */
export const pollOutput = (service, host) =>
  session.polls.get(path`output ${service} ${host}`, { load: (previous) => load(service, host, previous) });

/**
 * @param {string} service
 * @param {string} host
 * @param {Output | undefined} previous
 * @returns {Promise<Output>}
 */
async function load(service, host, previous) {
  /** @type {{ sources?: { id: string, host?: string }[] }} */
  const { sources = [] } = await call(path`services/${service}/logs`);
  /** @type {Map<string, Tail>} */
  const tails = new Map();
  for (const { id } of sources.filter((source) => source.host === host).slice(0, SOURCES_MAX)) {
    const tail = await read(service, id, previous?.tails.get(id));
    if (tail) tails.set(id, tail);
  }
  // The last lines of a host that has fallen silent may say why.
  if (tails.size === 0) return { tails, lines: [], ...previous, responded: false };
  const lines = [...tails.values()].flatMap((tail) => tail.lines).sort((a, b) => a.atMs - b.atMs);
  return { tails, lines: lines.slice(-LINES_MAX), responded: true };
}

/**
 * Adds a supervisor's new output to `known`. Returns undefined if the supervisor does not respond.
 * @param {string} service
 * @param {string} id
 * @param {Tail | undefined} known
 */
async function read(service, id, known) {
  let { lines, next } = known ?? { lines: [], next: "0" };
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    /** @type {{ page?: { entries?: Entry[], next?: string, end?: string } }} */
    const { page } = await call(path`services/${service}/logs/${id}?position=${next}`);
    if (!page) return undefined;
    // Each page repeats the lines that have not ended yet.
    lines = lines.filter(({ unfinished }) => !unfinished);
    for (const { copy = "", text = "", lostBytes, unfinished, ...entry } of page.entries ?? []) {
      // Sorting by time must not reorder a supervisor's lines, even if its clock was set back.
      const atMs = Math.max(toNumber(entry.atMs), lines.at(-1)?.atMs ?? 0);
      if (lostBytes && lines.length > 0) lines.push({ atMs, copy: "", text: `[${lostBytes} bytes are missing]` });
      lines.push(...text.split("\n").slice(-LINES_MAX).map((line) => ({ atMs, copy, text: line, unfinished })));
    }
    lines = lines.slice(-LINES_MAX);
    next = page.next ?? "0";
    if (!page.entries || toNumber(next) >= toNumber(page.end)) break;
  }
  return { lines, next };
}
