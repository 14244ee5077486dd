// What the front page and a service's own page say about its versions, deploy and requests.

/** @import { Group } from "../data/catalog.js" */
/** @import { TrafficSummary } from "../data/traffic.js" */
/** @import { Rotation } from "../data/types.js" */
import { noInstances } from "../data/catalog.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { compareNames, integer, words } from "../format.js";
import { href } from "../router.js";
import { text } from "./parts.js";

/**
 * Names a balancer and gives its reason.
 * @param {Rotation} rotation
 */
export const reasonAt = ({ id, name, state, reason }) => [text(name || id), ": ", text(reason || words(state))];

/** @param {TrafficSummary} summary */
export const failures = (summary) => `${integer(summary.failures)} of ${integer(summary.attempts)} requests failed in the last minute`;

/**
 * Links to the running deploy of `service`, if it has one.
 * @param {string} service
 */
export function runningDeploy(service) {
  const deploy = session.settings.byService.get(service)?.deploy;
  return deploy && h("a", { href: href("deploys", service) }, deploy.phase === "ROLLING_BACK" ? "rolling back " : "deploying ", text(deploy.newVersion));
}

/**
 * Lists the versions that have instances or a share. `share` is undefined if traffic is not split.
 * @param {string} service
 * @param {Group} group
 */
export function versionsOf(service, group) {
  const shares = session.settings.shares(service);
  return [...new Set([...group.versions.keys(), ...shares.keys()])].sort(compareNames).map((version) => ({
    version,
    counts: group.versions.get(version) ?? noInstances(),
    share: shares.size > 0 ? (shares.get(version) ?? 0) : undefined,
  }));
}
