// Polls the table `pauses`, which has the paused services and the drained hosts.

/** @import { Polled } from "./polls.js" */
/** @import { Instance, Pause } from "./types.js" */
import { session } from "./session.js";
import { loadRows } from "./tables.js";

/** Starts the key of a host's row. No service's name has this character. */
const HOST_PREFIX = "\t";

/** @typedef {{ host: string, addresses: string[], by: string, why: string, atMs: number }} Drain */
/** @typedef {{ services: Map<string, Pause>, drains: Map<string, Drain> }} Pauses */

/**
 * The node omits the drains unless the token may read all services.
 * @returns {Polled<Pauses>}
 */
export const pollPauses = () => session.polls.get("pauses", { everyMs: 2000, load });

async function load() {
  /** @type {Pauses} */
  const pauses = { services: new Map(), drains: new Map() };
  for (const [key, row] of await loadRows("pauses")) {
    if (!key.includes(HOST_PREFIX)) {
      pauses.services.set(key, row);
    } else if (key.startsWith(HOST_PREFIX) && isDrained(row)) {
      const host = key.slice(HOST_PREFIX.length);
      const addresses = Array.isArray(row.addresses) ? row.addresses : [];
      pauses.drains.set(host, { host, addresses, by: String(row.by ?? ""), why: String(row.why ?? ""), atMs: Number(row.atMs ?? 0) });
    }
  }
  return pauses;
}

/**
 * A row stays for a while after `hosts resume`. An unreadable one counts as drained, as it does in the registry.
 * @param {any} row
 */
const isDrained = ({ state }) => state !== "resuming" && !state?.awaiting;

/**
 * Returns whether only the drain of its host keeps the instance in maintenance.
 * @param {Instance} instance
 */
export const isDrainedWithHost = ({ status, metadata }) => status === "MAINTENANCE" && metadata?.["flux.maintenance"] === "host";

/**
 * Returns the address by which a drain covers the instance.
 * @param {Instance} instance
 */
export const addressOf = ({ host, url = "" }) => host || (/^\w+:\/\/(?:\[(.*?)\]|([^:/?#]*))/.exec(url)?.slice(1).join("") ?? "");
