// The table of instances, for one service or for all.

/** @import { Child } from "../dom.js" */
/** @import { Catalog, Group } from "../data/catalog.js" */
/** @import { RotationIndex } from "../data/rotation.js" */
/** @import { TrafficSummary } from "../data/traffic.js" */
/** @import { Instance } from "../data/types.js" */
/** @import { Column, Page } from "./parts.js" */
import { matches } from "../data/catalog.js";
import { foreign, stateOf, warns } from "../data/health.js";
import { rotation } from "../data/rotation.js";
import { traffic } from "../data/traffic.js";
import { h } from "../dom.js";
import { compareNames, integer, plural } from "../format.js";
import { currentRoute, setQuery } from "../router.js";
import { filtered, paged, searchBox, searchTerms } from "./list.js";
import { card, heading, joined, link, note, pill, statePill, statusPill, table, text } from "./parts.js";
import { firstSteps } from "./services.js";
import { failures, reasonAt } from "./summary.js";

/** With more versions than this, the search replaces the menu. */
const VERSION_CHOICES_MAX = 100;

/**
 * @param {Catalog} catalog
 * @returns {Page}
 */
export function instancesPage(catalog) {
  const facts = `${plural(catalog.byId.size, "instance")} of ${plural(catalog.services.size, "service")}`;
  return { title: "Instances", content: [heading("Instances", { facts }), instancesCard(catalog.all, undefined, firstSteps())] };
}

/**
 * @param {Group} group
 * @param {string | undefined} service
 * @param {Child} whenEmpty
 */
export function instancesCard(group, service, whenEmpty) {
  const title = service ? "Instances" : "All instances";
  if (group.counts.total === 0) return card(title, null, whenEmpty);
  const balancers = rotation(service);
  const failing = new Map([...traffic(service).values()].flatMap(({ instances = [] }) => instances.map(({ id, summary }) => [id, summary])));
  const terms = searchTerms();
  const version = currentRoute().query.get("version") ?? "";
  const found = group.instances.filter((instance) => (!version || instance.version === version) && matches(instance, terms));
  const { shown, chips } = filtered(found, {
    up: ({ status }) => status === "UP",
    "not ready": (instance) => balancers?.isNotReady(instance) ?? false,
    failing: ({ id }) => failing.has(id),
    unhealthy: (instance) => stateOf(instance) === "UNHEALTHY",
    draining: (instance) => stateOf(instance) === "DRAINING",
    maintenance: ({ status }) => status === "MAINTENANCE",
  });
  /** @type {Column<Instance>[]} */
  const columns = [
    { title: "Instance", kind: "id", cell: (instance) => [link("instances", instance.id), note(joined(text(instance.url ?? "no URL"), foreign(instance)?.protocol))] },
    { title: "Status", cell: (instance) => statusCell(instance, failing.get(instance.id)) },
    service
      ? { title: "Weight", kind: "n", cell: ({ weight }) => integer(weight) }
      : { title: "Service", cell: (instance) => link("services", instance.service) },
    { title: "Version", cell: (instance) => text(instance.version ?? "–") },
    { title: "Zone", cell: ({ zone }) => text(zone ?? "–") },
    { title: "At the balancers", kind: "wide", cell: (instance) => atBalancers(instance, balancers) },
  ];
  return card(title, [chips, searchBox("Search id, URL, zone, tags"), versionMenu(group, version)],
    paged(shown, "instance", (page) => table(page, ({ id }) => id, columns)));
}

/**
 * @param {Instance} instance
 * @param {TrafficSummary | undefined} failing Its traffic, if it is failing.
 * @returns {Child}
 */
function statusCell(instance, failing) {
  if (failing && instance.status === "UP") return [pill("bad", "failing"), note(failures(failing))];
  return [statusPill(instance), warns(instance) && note(text(foreign(instance)?.reason))];
}

/**
 * @param {Group} group
 * @param {string} selected
 */
function versionMenu({ versions }, selected) {
  const offered = versions.size > 1 && versions.size <= VERSION_CHOICES_MAX ? versions.keys() : [];
  const choices = [...new Set([...offered, selected])].filter(Boolean).sort(compareNames);
  return choices.length > 0 && h("select", {
    "aria-label": "Filter by version", value: selected, onchange: (event) => setQuery({ version: event.target.value, page: "" }),
  }, ["", ...choices].map((value) => h("option", { key: value, value }, value || "All versions")));
}

/**
 * @param {Instance} instance
 * @param {RotationIndex | undefined} balancers
 * @returns {Child}
 */
function atBalancers(instance, balancers) {
  const origin = foreign(instance);
  if (origin?.isUnhealthy) return [pill("calm", "out of rotation"), note(text(origin.reason))];
  const summary = balancers?.of(instance);
  if (!summary) return h("span", { class: "dim" }, "–");
  if (summary === "out") return pill("calm", "out of rotation");
  const { inRotation = 0, total = 0, exception } = summary;
  if (inRotation > 0) {
    return [pill(inRotation === total && !exception ? "good" : "warn", `in rotation at ${inRotation} of ${total}`), exception && note(reasonAt(exception))];
  }
  if (exception) return [statePill(exception.state), note(reasonAt(exception))];
  return total > 0 ? pill("calm", "out of rotation") : h("span", { class: "dim" }, "no balancers");
}
