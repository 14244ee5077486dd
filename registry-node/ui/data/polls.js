// Polls the API for data that the watch does not carry. A view asks for what it needs each time it is drawn, and
// polling stops when no view asks any more.

import { redrawSoon } from "../redraw.js";
import { ApiError, call } from "./api.js";

/** The number of responses to keep, so that a view shows its last data while the node is unreachable. */
const KEPT_MAX = 64;
/** Data is old once its update is this late. */
const LATE_MS = 3000;
/** A view that is opened again gets this long for its first update, so that it does not flash a warning. */
const RESPONSE_MS_MAX = 500;

/**
 * @template T
 * @typedef {object} Polled
 * @property {T | undefined} data The last successful response.
 * @property {number} at When `data` arrived, by the browser's clock.
 * @property {ApiError | undefined} error The failure of the last request.
 * @property {boolean} isOld Whether `data` may be out of date, because its update has failed or is late.
 */

/** @typedef {Polled<any> & { due: number, sentAt: number, running: boolean, version: unknown }} Entry */

export class Polls {
  /** @type {Map<string, Entry>} In order of last use. */
  #entries = new Map();

  /**
   * Returns the last result for `target`, and requests a new one if it is due.
   * @param {string} target
   * @param {{ everyMs?: number, version?: unknown, load?: (previous: any) => Promise<any> }} options A new `version`
   *   makes the request due at once. `load` replaces the request to `target`, and gets the last successful result.
   * @returns {Polled<any>}
   */
  get(target, { everyMs = 1000, version, load = () => call(target) } = {}) {
    const entry = this.#entries.get(target) ?? { data: undefined, at: 0, error: undefined, isOld: false, due: 0, sentAt: 0, running: false, version };
    this.#entries.delete(target);
    this.#entries.set(target, entry);
    const [oldest] = this.#entries.keys();
    if (this.#entries.size > KEPT_MAX) this.#entries.delete(oldest);
    if (!entry.running && !document.hidden && (performance.now() >= entry.due || version !== entry.version)) {
      entry.version = version;
      void this.#request(load, entry, everyMs);
    }
    const isLate = entry.running && performance.now() - entry.sentAt > RESPONSE_MS_MAX && Date.now() - entry.at > everyMs + LATE_MS;
    entry.isOld = entry.data !== undefined && (entry.error !== undefined || isLate);
    return entry;
  }

  /** Makes all requests due, after an action has changed their results. */
  refresh() {
    for (const entry of this.#entries.values()) entry.due = 0;
  }

  /**
   * @param {(previous: any) => Promise<any>} load
   * @param {Entry} entry
   * @param {number} everyMs
   */
  async #request(load, entry, everyMs) {
    Object.assign(entry, { running: true, sentAt: performance.now() });
    let waitMs = everyMs;
    try {
      Object.assign(entry, { data: await load(entry.data), at: Date.now(), error: undefined });
    } catch (error) {
      entry.error = ApiError.from(error);
      // A denial will not change, and each one adds a line to the audit log.
      waitMs = entry.error.status === 403 ? 60_000 : 1000;
    }
    entry.running = false;
    entry.due = performance.now() + waitMs;
    redrawSoon();
    setTimeout(redrawSoon, waitMs);
  }
}
