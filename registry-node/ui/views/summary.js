// Summarises a service for the front page and for its own page.

/** @import { Child } from "../dom.js" */
/** @import { Availability } from "../data/availability.js" */
/** @import { Group } from "../data/catalog.js" */
/** @import { RotationIndex } from "../data/rotation.js" */
/** @import { ServiceTraffic, TrafficSummary } from "../data/traffic.js" */
/** @import { Rotation } from "../data/types.js" */
/** @import { Tone } from "./parts.js" */
import { areWorkers } from "../data/availability.js";
import { noInstances } from "../data/catalog.js";
import { waitingDeploy } from "../data/deploys.js";
import { pollPauses } from "../data/pauses.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { compareNames, duration, integer, plural, words } from "../format.js";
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
 * @param {string} name
 * @param {Group} group
 * @param {RotationIndex | undefined} rotation
 * @param {ServiceTraffic | undefined} traffic
 * @param {Availability} [availability]
 * @returns {{ tone: Tone, label: string, reason?: Child }}
 */
export function serviceState(name, { counts, warnings }, rotation, traffic, { placements, unserved } = { placements: [] }) {
  const pause = pollPauses().data?.services.get(name);
  if (pause?.state === "paused") return { tone: "warn", label: "paused", reason: `requests wait for up to ${duration(pause.maxHoldMs ?? 0)}` };
  if (pause) return { tone: "warn", label: "stopped", reason: ["requests get 503", pause.message && [": ", text(pause.message)]] };
  const lacking = placements.filter(({ problem }) => problem);
  if (lacking.length > 0) {
    const [{ host, problem }, ...others] = lacking;
    const reason = [text(host), ": ", text(problem), others.length > 0 && `, and ${plural(others.length, "more host")}`];
    if (!placements.some(({ ready }) => ready)) return { tone: "bad", label: "no ready copy", reason };
    return { tone: unserved || traffic?.summary.failing ? "bad" : "warn", label: "copies missing", reason };
  }
  if (counts.total === 0 && unserved) return { tone: "bad", label: "no instances", reason: text(unserved) };
  const waiting = waitingState(name);
  if (counts.total === 0 && areWorkers(placements)) {
    if (waiting) return waiting;
    return placements.some(({ ready }) => ready) ? { tone: "good", label: "running" } : { tone: "busy", label: "waiting" };
  }
  if (counts.total === 0) return { tone: "warn", label: "no instances" };
  if (counts.UP === 0) return { tone: "bad", label: "none up" };
  if (traffic?.summary.failing) return { tone: "bad", label: "failing", reason: failures(traffic.summary) };
  if (counts.UNHEALTHY > 0) return { tone: "warn", label: `${integer(counts.UNHEALTHY)} unhealthy` };
  const { versions = [], notReady = [] } = rotation?.service(name) ?? {};
  if (notReady[0]?.exception) {
    const tone = notReady.length >= counts.UP ? "bad" : "warn";
    return { tone, label: `${integer(notReady.length)} not ready`, reason: reasonAt(notReady[0].exception) };
  }
  if (unserved) return { tone: "bad", label: "route unserved", reason: text(unserved) };
  if (traffic?.instances) {
    const [{ id, summary }] = traffic.instances;
    return { tone: "warn", label: `${integer(traffic.instances.length)} failing`, reason: [text(id), ": ", failures(summary)] };
  }
  if (warnings > 0) return { tone: "warn", label: `${integer(warnings)} with a warning` };
  if (waiting) return waiting;
  if (versions.some(({ inRotation }) => inRotation) && !rotation?.incomplete) return { tone: "good", label: "in rotation" };
  if (versions.length > 0 && versions.every(({ exception }) => exception?.state === "NOT_ROUTED")) {
    return { tone: "calm", label: "not routed", reason: "no balancer has a route to it" };
  }
  return { tone: "good", label: "up" };
}

/**
 * @param {string} service
 * @returns {{ tone: Tone, label: string, reason: Child } | undefined}
 */
function waitingState(service) {
  const deploy = waitingDeploy(service);
  return deploy && {
    tone: "warn",
    label: "deploy waiting",
    reason: h("a", { href: href("deploys", service) }, "promote ", text(deploy.toVersion), " or roll it back"),
  };
}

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
