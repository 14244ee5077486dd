// The front page: all services with their state, versions and traffic shares.

/** @import { Child } from "../dom.js" */
/** @import { Placement } from "../data/availability.js" */
/** @import { Catalog, Counts } from "../data/catalog.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { Participant } from "../data/types.js" */
/** @import { Page } from "./parts.js" */
import { areWorkers, pollPlacements } from "../data/availability.js";
import { Group, matches } from "../data/catalog.js";
import { pollStoppedBalancers } from "../data/hosts.js";
import { rotation } from "../data/rotation.js";
import { session } from "../data/session.js";
import { pollStates, stateIn } from "../data/states.js";
import { traffic } from "../data/traffic.js";
import { h } from "../dom.js";
import { compareNames, integer, plural, shellWord, words } from "../format.js";
import { withStopped } from "./balancers.js";
import { changeLog } from "./changes.js";
import { figures } from "./charts.js";
import { filtered, paged, searchBox, searchTerms } from "./list.js";
import { card, empty, heading, link, note, statePill, table, text, tiles } from "./parts.js";
import { copiesReady, runsOf } from "./placements.js";
import { firstProblem, needsAttention } from "./problems.js";
import { runningDeploy, versionsOf } from "./summary.js";

const VERSIONS_SHOWN = 4;

/**
 * @param {Catalog} catalog
 * @returns {Page}
 */
export function servicesPage(catalog) {
  const balancers = rotation();
  const counted = traffic();
  const placed = pollPlacements().data;
  const states = pollStates();
  const names = new Set([...catalog.services.keys(), ...session.settings.byService.keys(), ...(states.data?.keys() ?? [])]);
  const services = [...names].map((name) => ({
    name,
    group: catalog.services.get(name) ?? new Group(),
    state: stateIn(states, name),
    internal: Boolean(session.settings.byService.get(name)?.internal),
    summary: counted.get(name)?.summary,
    placements: placed?.get(name) ?? [],
  }));
  const terms = searchTerms();
  const found = services.filter(({ name, group }) =>
    terms.every((term) => name.toLowerCase().includes(term)) || group.instances.some((instance) => matches(instance, terms)));
  const { shown, chips } = filtered(found.sort((a, b) => compareNames(a.name, b.name)), {
    "needs attention": ({ state }) => needsAttention(state),
    internal: ({ internal }) => internal,
    draining: ({ group }) => group.counts.DRAINING > 0,
    maintenance: ({ group }) => group.counts.MAINTENANCE > 0,
  });
  const { counts } = catalog.all;
  const troubled = services.filter(({ state }) => needsAttention(state)).length;
  const notReady = services.reduce((sum, { name }) => sum + (balancers?.service(name).notReady.length ?? 0), counts.UNHEALTHY);
  const unknown = services.filter(({ state }) => state.state === "UNKNOWN").length;
  const calm = unknown > 0 ? `${integer(unknown)} unknown` : "none needs attention";
  const { changes } = session.watch;
  return {
    title: "Services",
    content: [
      heading("Services"),
      tiles([
        { label: "Services", value: integer(names.size), detail: troubled ? `${plural(troubled, "needs", "need")} attention` : calm },
        { label: "Instances", value: integer(counts.total), detail: `${integer(counts.UP)} up` },
        { label: "Not ready", value: balancers ? integer(notReady) + (balancers.incomplete ? "+" : "") : "–", tone: notReady > 0 && "bad", detail: "up, but not serving" },
        { label: "Draining", value: integer(counts.DRAINING), detail: "finishing requests" },
        { label: "Maintenance", value: integer(counts.MAINTENANCE), detail: "out of rotation" },
        balancersTile(),
      ]),
      names.size === 0
        ? card("All services", null, firstSteps())
        : card("All services", [chips, searchBox("Search services and instances")], paged(shown, "service", (page) =>
          table(page, ({ name }) => name, [
            { title: "Service", kind: "id", cell: ({ name, internal }) => [link("services", name), internal && [" ", h("span", { class: "tag" }, "internal")]] },
            { title: "State", kind: "wide", cell: ({ state }) => [statePill(state.state), firstProblem(state) && note(firstProblem(state))] },
            { title: "Requests", kind: "wide", cell: ({ summary }) => (summary?.attempts ? h("span", { class: "num" }, figures(summary)) : h("span", { class: "dim" }, "no requests")) },
            { title: "Instances", kind: "wide", cell: ({ group, placements, state }) => (areWorkers(placements)
              ? h("span", { class: "num" }, state.job ? runsOf(state.job) : copiesReady(placements))
              : [countsBar(group.counts), placements.some(({ problem }) => problem) && note(copiesReady(placements))]) },
            { title: "Versions and traffic", kind: "wide", cell: ({ name, group, placements }) => [versionTags(name, group, placements), deployNote(name)] },
          ]))),
      card("Recent changes", null, changes.length > 0
        ? changeLog(changes, { named: true })
        : empty("No changes since this page was opened. Registrations, status changes and removals appear here.")),
    ],
  };
}

/** @param {string} service */
function deployNote(service) {
  const deploy = runningDeploy(service);
  return deploy && note(deploy);
}

function balancersTile() {
  /** @type {Polled<{ participants?: Participant[] }>} */
  const { data, isOld } = session.polls.get("balancers", { everyMs: 2000 });
  if (!data || isOld) return { label: "Balancers", value: "–", detail: "unknown" };
  const participants = withStopped(data.participants ?? [], pollStoppedBalancers().data ?? []);
  const silent = participants.filter(({ state }) => state !== "CONNECTED").length;
  const detail = silent > 0 ? h("span", { class: "is-warn" }, `${integer(silent)} not connected`) : "all connected";
  return { label: "Balancers", value: integer(participants.length), detail: participants.length > 0 ? detail : "none has joined" };
}

/** The empty state of the catalog. */
export function firstSteps() {
  const { authenticationEnabled } = session.identity;
  const node = new URL("..", location.href).href.replace(/\/$/, "");
  return h("div", { class: "empty" },
    h("p", {}, authenticationEnabled ? "No instance that you may read is registered." : "No instance is registered.", " Register one, and it appears here:"),
    h("pre", {}, `registryctl --endpoints ${shellWord(node)} register web --url http://127.0.0.1:9000 --keep`));
}

/** @param {Counts} counts */
function countsBar(counts) {
  const present = /** @type {const} */ (["UP", "UNHEALTHY", "DRAINING", "MAINTENANCE"]).filter((status) => counts[status] > 0);
  return h("span", { class: "counts num" },
    h("span", { class: "stack", "aria-hidden": "true" }, present.map((status) => h("i", { class: words(status), "--size": counts[status] }))),
    h("span", {}, present.map((status) => `${integer(counts[status])} ${words(status)}`).join(", ") || "none"));
}

/**
 * @param {string} service
 * @param {Group} group
 * @param {Placement[]} placements
 * @returns {Child}
 */
function versionTags(service, group, placements) {
  const versions = versionsOf(service, group).filter(({ version }) => version !== "");
  if (versions.length === 0) {
    const placed = [...new Set(placements.map(({ version }) => version).filter(Boolean))].slice(0, VERSIONS_SHOWN);
    if (placed.length === 0) return h("span", { class: "dim" }, "no versions");
    return h("span", { class: "tags num" }, placed.map((version) => h("span", { class: "tag" }, text(version))));
  }
  return h("span", { class: "tags num" },
    versions.slice(0, VERSIONS_SHOWN).map(({ version, counts, share }) =>
      h("span", { class: "tag" }, text(version), " ", h("span", { class: "dim" }, `×${integer(counts.total)}`), share !== undefined && [" ", h("b", {}, `${share}%`)])),
    versions.length > VERSIONS_SHOWN && h("span", { class: "dim" }, `and ${integer(versions.length - VERSIONS_SHOWN)} more`));
}
