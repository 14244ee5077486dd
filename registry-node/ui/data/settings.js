// Follows the settings of all services with a long poll.

/** @import { ServiceSettings } from "./types.js" */
import { redrawSoon } from "../redraw.js";
import { ApiError, call, sleep } from "./api.js";

const WAIT_MS = 25_000;
const RETRY_MS = 2000;
/** The shortest time between two requests. */
const INTERVAL_MS = 200;

export class Settings {
  /** @type {Map<string, ServiceSettings>} */
  byService = new Map();
  loaded = false;
  /** @type {ApiError | undefined} */
  error;

  /** @param {AbortSignal} signal */
  async run(signal) {
    // The first request, and the first after an error, returns at once.
    let query = "waitMs=1";
    while (!signal.aborted) {
      try {
        /** @type {{ settings?: ServiceSettings[], settingsRevision?: string }} */
        const { settings = [], settingsRevision = "0" } = await call(`settings?${query}`, { signal, timeoutMs: WAIT_MS + 5000 });
        this.byService = new Map(settings.map((entry) => [entry.service, entry]));
        this.loaded = true;
        this.error = undefined;
        query = `afterRevision=${settingsRevision}&waitMs=${WAIT_MS}`;
      } catch (error) {
        if (signal.aborted) return;
        this.error = ApiError.from(error);
        query = "waitMs=1";
      }
      redrawSoon();
      await sleep(this.error ? RETRY_MS : INTERVAL_MS);
    }
  }

  /**
   * Returns the percentages by version. The map is empty if traffic is not split.
   * @param {string} service
   */
  shares(service) {
    return new Map(Object.entries(this.byService.get(service)?.traffic ?? {}));
  }
}
