// Polls what the balancers report about the floating addresses, and counts the holders as `registryctl doctor` does.

/** @import { Polled } from "./polls.js" */
/** @import { Participant } from "./types.js" */
import { compareNames } from "../format.js";
import { call } from "./api.js";
import { session } from "./session.js";

const KEY_PREFIX = "float/";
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
  /** @type {{ participant: Participant, problems?: { key: string, reason?: string }[] }[]} */
  const reports = (await call(`reports?${new URLSearchParams({ table: "claims", prefix: KEY_PREFIX })}`)).reports ?? [];
  /** @type {Map<string, Candidate[]>} */
  const byAddress = new Map();
  for (const { participant, problems = [] } of reports) {
    for (const { key, reason = "" } of problems) {
      const [address, candidate] = [key.slice(KEY_PREFIX.length), decode(participant, reason)];
      if (candidate) byAddress.set(address, [...(byAddress.get(address) ?? []), candidate]);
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
 * Reads a notice, whose text is `HELD CAN_TAKE` and may go on with a JSON object.
 * @param {Participant} participant
 * @param {string} text
 * @returns {Candidate | undefined}
 */
function decode({ id, name, state }, text) {
  const [, held, canTake, details] = /^(true|false) (true|false)(?: (.*))?$/s.exec(text) ?? [];
  if (!held) return undefined;
  const isConnected = state === "CONNECTED";
  // A balancer that sends no details knows only whether keepalived runs.
  const obstacle = details ? obstacleIn(details) : canTake === "true" ? undefined : "stopped";
  return {
    name: name || id,
    isConnected,
    holds: isConnected && held === "true" && obstacle !== "takeoverFailed",
    canTake: isConnected && canTake === "true",
    obstacle,
  };
}

/** @param {string} json */
function obstacleIn(json) {
  try {
    return JSON.parse(json).obstacle ?? undefined;
  } catch {
    return undefined;
  }
}
