// Polls the hosts that `registryctl init` and `join` have set up.

/** @import { Polled } from "./polls.js" */
import { call } from "./api.js";
import { administersCluster, readsServices } from "./grants.js";
import { session } from "./session.js";

const INTERVAL_MS = 5000;

/** @typedef {{ name: string, state?: "UP" | "DEGRADED" | "DOWN" | "DRAINED" | "OFF", silent?: string }} HostStatus */
/** @typedef {HostStatus & { address: string, roles?: string[], nodeId?: string, joinedAtMs?: string }} Host */
/** @typedef {{ id: string, name?: string, stopped?: boolean, absentMs?: string }} AbsentBalancer */

/**
 * The list is empty in a cluster that was set up by hand. Only the grant `admin` may read more than the brief form.
 * @returns {Polled<Host[]>}
 */
export const pollHosts = () => session.polls.get("hosts", { everyMs: INTERVAL_MS, load: loadHosts });

async function loadHosts() {
  if (!readsServices(session.identity)) return [];
  /** @type {{ hosts?: Host[], states?: HostStatus[] }} */
  const { hosts = [], states = [] } = await call(`hosts?brief=${!administersCluster(session.identity)}&states=true`);
  return hosts.map((host) => ({ ...host, ...states.find(({ name }) => name === host.name) }));
}

/**
 * Polls the hosts' balancers that have shut down, which the roster omits.
 * @returns {Polled<AbsentBalancer[]>}
 */
export const pollStoppedBalancers = () => session.polls.get("absent-balancers", { everyMs: 2000, load: loadStoppedBalancers });

async function loadStoppedBalancers() {
  /** @type {AbsentBalancer[]} */
  const balancers = (await call("absent-balancers")).balancers ?? [];
  return balancers.filter(({ stopped }) => stopped);
}
