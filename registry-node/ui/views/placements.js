// The hosts that should run a service, and their copies.

/** @import { Placement } from "../data/availability.js" */
/** @import { Instance } from "../data/types.js" */
/** @import { Job } from "../data/states.js" */
import { areWorkers } from "../data/availability.js";
import { addressOf, isDrainedWithHost } from "../data/pauses.js";
import { h } from "../dom.js";
import { compareNames, integer, plural, time, toNumber, words } from "../format.js";
import { drainedState, hostAt } from "./drains.js";
import { card, empty, joined, note, pill, table, text } from "./parts.js";

const HOSTS_SHOWN = 50;

/** @param {Placement[]} placements */
export function copiesReady(placements) {
  const silent = placements.filter(({ unreported }) => unreported).length;
  if (silent > 0) return `waiting for ${plural(silent, "host")} to report`;
  const wanted = placements.reduce((sum, { copies = 0 }) => sum + copies, 0);
  const present = placements.reduce((sum, { copies = 0, ready = 0 }) => sum + Math.min(ready, copies), 0);
  return `${integer(present)} of ${areWorkers(placements) ? plural(wanted, "worker") : plural(wanted, "copy", "copies")} ready`;
}

/**
 * Describes the last and the next run of a scheduled job.
 * @param {Job} job
 */
export function runsOf({ runs: [last] = [], nextMs }) {
  return joined(
    last ? `last run ${time(toNumber(last.startedMs))}, ${words(last.state)}` : "no run yet",
    nextMs && `next run ${time(toNumber(nextMs))}`);
}

/**
 * @param {Placement[]} placements
 * @param {Instance[]} instances They reveal a drain to a token that may not read the drains.
 */
export function placementsCard(placements, instances) {
  const drained = new Set(instances.filter(isDrainedWithHost).map(addressOf));
  const rows = [...placements.filter(({ problem }) => problem), ...placements.filter(({ problem }) => !problem)];
  return card("Hosts", null,
    table(rows.slice(0, HOSTS_SHOWN), ({ host = "" }) => host, [
      { title: "Host", kind: "id", cell: nameOf },
      { title: "State", kind: "wide", cell(placement) {
        const { host = "", problem, unreported } = placement;
        const { drain } = hostAt(host);
        if (!drain && !drained.has(host)) return stateOf(placement);
        return [drainedState(drain), (problem || unreported) && h("div", {}, stateOf(placement))];
      } },
      { title: "Version", cell: (placement) => text(versionsOn(placement, instances) || "–") },
      { title: "Ready", kind: "n", cell: ({ ready, copies, unreported }) => h("span", { class: "figure" }, `${unreported ? "?" : integer(ready)} of ${integer(copies)}`) },
    ]),
    rows.length > HOSTS_SHOWN && empty(`${plural(rows.length - HOSTS_SHOWN, "more host is", "more hosts are")} not shown.`));
}

/**
 * A host has two versions during a deploy.
 * @param {Placement} placement
 * @param {Instance[]} instances
 */
function versionsOn({ host, version }, instances) {
  const running = instances.filter((instance) => addressOf(instance) === host).map((instance) => instance.version);
  return [...new Set([version, ...running])].filter((one) => one !== undefined).sort(compareNames).join(", ");
}

/** @param {Placement} placement */
function nameOf({ host = "", installed }) {
  const { name } = hostAt(host);
  return [text(name ?? host), (name || installed) && note(joined(name && text(host), installed && "installed"))];
}

/** @param {Placement} placement */
function stateOf({ ready, problem, unreported }) {
  if (unreported) return [pill("busy", "unknown"), note("no report to the new leader yet")];
  if (!problem) return ready ? pill("good", "ready") : pill("busy", "waiting");
  return [ready ? pill("warn", "copies missing") : pill("bad", "no ready copy"), note(text(problem))];
}
