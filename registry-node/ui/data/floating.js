// Polls what the balancers report about the floating addresses, and counts the holders as `registryctl doctor` does.

/** @import { Polled } from "./polls.js" */
/** @import { Participant } from "./types.js" */
import { compareNames } from "../format.js";
import { call } from "./api.js";
import { session } from "./session.js";

const INTERVAL_MS = 3000;
/** During a takeover, an address has no holder or two for about 4 s. */
const TAKEOVER_MS_MAX = 6000;

/**
 * What one balancer has reported about an address.
 * @typedef {object} Candidate
 * @property {string} name The name of the balancer, and so of its host.
 * @property {boolean} isConnected If it is not, the report is old and does not count.
 * @property {boolean} holds
 * @property {boolean} canTake Does not consider a drain of the host.
 * @property {string | undefined} obstacle
 */

/**
 * @typedef {object} FloatingAddress
 * @property {string} address
 * @property {Candidate[]} candidates
 * @property {string[]} holders
 * @property {number | undefined} unsettledAt When the page first saw that the address does not have exactly one holder.
 * @property {boolean} isFailing Whether that has lasted longer than a takeover.
 */

/**
 * The node omits the addresses unless the token may read all services.
 * @returns {Polled<FloatingAddress[]>}
 */
export const pollFloatingAddresses = () => session.polls.get("floating addresses", { everyMs: INTERVAL_MS, load });

/**
 * @param {FloatingAddress[]} previous
 * @returns {Promise<FloatingAddress[]>}
 */
async function load(previous = []) {
  /** @type {{ participant: Participant, notices?: string[] }[]} */
  const reports = (await call("reports?topic=floatingAddresses")).reports ?? [];
  /** @type {Map<string, Candidate[]>} */
  const byAddress = new Map();
  for (const { participant, notices = [] } of reports) {
    for (const notice of notices.map((json) => JSON.parse(json))) {
      byAddress.set(notice.address, [...(byAddress.get(notice.address) ?? []), candidate(participant, notice)]);
    }
  }
  const now = performance.now();
  return [...byAddress].sort(([a], [b]) => compareNames(a, b)).map(([address, candidates]) => {
    // During a reload, two processes of one host report.
    const holders = [...new Set(candidates.filter(({ holds }) => holds).map(({ name }) => name))].sort(compareNames);
    const unsettledAt = holders.length === 1 ? undefined : (previous.find((old) => old.address === address)?.unsettledAt ?? now);
    return { address, candidates, holders, unsettledAt, isFailing: now - (unsettledAt ?? now) >= TAKEOVER_MS_MAX };
  });
}

/**
 * @param {Participant} participant
 * @param {{ isHeld: boolean, canTake: boolean, guard: { obstacle: string | null } | null }} notice
 * @returns {Candidate}
 */
function candidate({ id, name, state }, { isHeld, canTake, guard }) {
  const isConnected = state === "CONNECTED";
  // A host without a guard knows only whether keepalived runs.
  const obstacle = guard ? (guard.obstacle ?? undefined) : canTake ? undefined : "stopped";
  return {
    name: name || id,
    isConnected,
    holds: isConnected && isHeld && obstacle !== "takeoverFailed",
    canTake: isConnected && canTake,
    obstacle,
  };
}
