// The balancers, as a table of their own or as cells in the table of hosts.

/** @import { Child } from "../dom.js" */
/** @import { AbsentBalancer } from "../data/hosts.js" */
/** @import { Participant } from "../data/types.js" */
import { h } from "../dom.js";
import { compareNames, duration, integer, toNumber } from "../format.js";
import { paged } from "./list.js";
import { empty, note, pill, statePill, table, text } from "./parts.js";

/**
 * Adds the balancers that have shut down to the roster, with the state `STOPPED`.
 * @param {Participant[]} roster
 * @param {AbsentBalancer[]} stopped
 * @returns {Participant[]}
 */
export function withStopped(roster, stopped) {
  // The two lists are read at different times, so the roster may already have a successor.
  const missing = stopped.filter(({ id, name }) => !roster.some((other) => other.id === id || (other.name === name && other.state === "CONNECTED")));
  return [...roster, ...missing.map(({ id, name, absentMs }) => ({ id, name, state: "STOPPED", silentMs: absentMs }))];
}

/**
 * A new leader knows no revision until the balancer reports.
 * @param {Participant} balancer
 */
const hasRevision = ({ state, revision, lag }) => state !== "STOPPED" && Boolean(revision || !lag);

/**
 * @param {Participant} balancer
 * @param {boolean} isDrained Whether its host is drained, so that it may be stopped.
 */
function stateOf({ state, silentMs }, isDrained) {
  const silence = duration(toNumber(silentMs));
  if (state === "STOPPED") return [pill(isDrained ? "calm" : "bad", "stopped"), note(`for ${silence}`)];
  return [statePill(state), state !== "CONNECTED" && note(`silent for ${silence}; barriers ${state === "LOST" ? "no longer" : "still"} wait for it`)];
}

/**
 * Describes a host's balancer in one cell.
 * @param {Participant} balancer
 * @param {boolean} isDrained
 */
export function balancerState(balancer, isDrained) {
  return h("div", { key: balancer.id },
    stateOf(balancer, isDrained),
    balancer.state === "CONNECTED" && hasRevision(balancer) && note(`lag ${integer(balancer.lag)}`));
}

/**
 * @param {Participant[]} balancers
 * @returns {Child}
 */
export function balancersTable(balancers) {
  if (balancers.length === 0) return empty("No balancer has joined. Start one with this registry's address, and it appears here.");
  const sorted = balancers.toSorted((a, b) => compareNames(a.name || a.id, b.name || b.id));
  return paged(sorted, "balancer", (page) => table(page, ({ id }) => id, [
    { title: "Balancer", kind: "id", cell: ({ id, name }) => [text(name || id), name && note(text(id))] },
    { title: "State", kind: "wide", cell: (balancer) => stateOf(balancer, false) },
    { title: "Services", cell: ({ service }) => (service ? text(service) : "any") },
    { title: "Revision", kind: "n", cell: (balancer) => (hasRevision(balancer) ? integer(balancer.revision) : "–") },
    { title: "Lag", kind: "n", cell: (balancer) => (hasRevision(balancer) ? integer(balancer.lag) : "–") },
  ]));
}
