// Polls the hosts that should run each service, and the routes that have no instance.

/** @import { Polled } from "./polls.js" */
import { call } from "./api.js";
import { session } from "./session.js";

/**
 * @typedef {{
 *   service: string, host?: string, installed?: boolean, worker?: boolean, version?: string, copies?: number,
 *   ready?: number, problem?: string, unreported?: boolean,
 * }} Placement
 */
/** @typedef {{ placements: Placement[], unserved?: string }} Availability */
/** @typedef {{ service: string, count?: number, problem?: string }} UnservedRoutes */

/**
 * Polls the services that have a placement or an unserved route, by name.
 * @param {string} [service] Reads only the placements of this one.
 * @returns {Polled<Map<string, Availability>>}
 */
export const pollAvailability = (service = "") =>
  session.polls.get(`availability ${service}`, { everyMs: 2000, load: () => load(service) });

/**
 * Every view polls this, so the interval is longer.
 * @returns {Polled<UnservedRoutes[]>}
 */
export const pollUnservedRoutes = () =>
  session.polls.get("unserved-routes", { everyMs: 5000, load: async () => (await call("unserved-routes")).services ?? [] });

/** @param {string} service */
async function load(service) {
  /** @type {Map<string, Availability>} */
  const services = new Map();
  for (const routes of (await call("unserved-routes")).services ?? []) services.set(routes.service, { placements: [], unserved: routes.problem });
  let after = "";
  do {
    /** @type {{ placements?: Placement[], next?: string }} */
    const page = await call(`placements?${new URLSearchParams({ service, after })}`);
    for (const placement of page.placements ?? []) {
      if (!services.has(placement.service)) services.set(placement.service, { placements: [] });
      services.get(placement.service)?.placements.push(placement);
    }
    after = page.next ?? "";
  } while (after);
  return services;
}

/** @param {Placement[]} placements */
export const areWorkers = (placements) => placements.length > 0 && placements.every(({ worker }) => worker);
