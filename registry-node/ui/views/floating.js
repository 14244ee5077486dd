// Whether a host holds a floating address or can take it, and if not, why.

/** @import { Child } from "../dom.js" */
/** @import { Candidate, FloatingAddress } from "../data/floating.js" */
import { h } from "../dom.js";
import { note, pill, text } from "./parts.js";

/** @type {Map<string | undefined, string>} */
const OBSTACLES = new Map([
  ["stopped", "keepalived does not run"],
  ["fault", "keepalived is in the state FAULT"],
  ["unready", "its balancer is not ready"],
  ["cutOff", "it reaches too few of the other hosts"],
  ["takeoverFailed", "--on-takeover has failed"],
  ["noGuard", "flux-float-guard does not run"],
]);

/**
 * Describes each address that the host's balancer reports.
 * @param {FloatingAddress[]} addresses
 * @param {string} host
 * @param {boolean} isDrained
 */
export function floatingStates(addresses, host, isDrained) {
  return addresses.flatMap(({ address, candidates, holders }) => {
    const own = candidates.filter(({ name }) => name === host);
    const candidate = own.find(({ holds }) => holds) ?? own.find(({ isConnected }) => isConnected) ?? own.at(0);
    if (!candidate) return [];
    const [state, cause] = stateOf(candidate, holders.length, isDrained);
    return h("div", { key: address }, state, note(text(address)), cause && note(cause));
  });
}

/**
 * @param {Candidate} candidate
 * @param {number} holders
 * @param {boolean} isDrained
 * @returns {[Child, string | undefined]} The state and its cause.
 */
function stateOf({ isConnected, holds, canTake, obstacle }, holders, isDrained) {
  const cause = OBSTACLES.get(obstacle);
  if (!isConnected) return [pill("warn", "unknown"), "its balancer is not connected"];
  if (holds && holders > 1) return [pill("bad", "holds"), "another host holds it too"];
  if (holds) return [pill(cause ? "warn" : "good", "holds"), cause];
  // A drain makes the balancer not ready.
  if (isDrained && (!obstacle || obstacle === "unready")) return [pill("calm", "cannot take it"), "the host is drained"];
  return [canTake && !isDrained ? pill("calm", "can take it") : pill("bad", "cannot take it"), cause];
}
