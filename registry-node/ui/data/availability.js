// Polls the hosts that should run each service.

/** @import { Polled } from "./polls.js" */
import { call } from "./api.js";
import { session } from "./session.js";

/**
 * @typedef {{
 *   service: string, host?: string, installed?: boolean, worker?: boolean, version?: string, copies?: number,
 *   ready?: number, problem?: string, unreported?: boolean,
 * }} Placement
 */

/**
 * Polls the placements, by service.
 * @param {string} [service] Reads only those of this one.
 * @returns {Polled<Map<string, Placement[]>>}
 */
export const pollPlacements = (service = "") => session.polls.get(`placements ${service}`, { everyMs: 2000, load: () => load(service) });

/** @param {string} service */
async function load(service) {
  /** @type {Placement[]} */
  const placements = [];
  let after = "";
  do {
    /** @type {{ placements?: Placement[], next?: string }} */
    const page = await call(`placements?${new URLSearchParams({ service, after })}`);
    placements.push(...(page.placements ?? []));
    after = page.next ?? "";
  } while (after);
  return Map.groupBy(placements, (placement) => placement.service);
}

/** @param {Placement[]} placements */
export const areWorkers = (placements) => placements.length > 0 && placements.every(({ worker }) => worker);
