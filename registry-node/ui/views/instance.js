// One instance: its state at each balancer, its record and its history.

/** @import { Child } from "../dom.js" */
/** @import { Catalog } from "../data/catalog.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { BarrierList, History, Instance, Rotation } from "../data/types.js" */
/** @import { Page } from "./parts.js" */
import { instanceActions } from "../actions/instance.js";
import { path } from "../data/api.js";
import { foreign, ownMetadata } from "../data/health.js";
import { session } from "../data/session.js";
import { problemOf } from "../data/states.js";
import { h } from "../dom.js";
import { compareNames, integer, preciseDuration, toNumber } from "../format.js";
import { href } from "../router.js";
import { barrierTimeline } from "./barrier.js";
import { changeLog } from "./changes.js";
import { drainBanner } from "./drains.js";
import { paged } from "./list.js";
import { card, clock, empty, heading, joined, link, pill, statePill, statusPill, table, text, whenLoaded } from "./parts.js";

/** @type {Record<string, string | undefined>} Explains the states for which a balancer gives no reason. */
const MEANINGS = { IN_ROTATION: "receives requests", DRAINED: "has no requests and gets no new ones" };

/**
 * @param {Catalog} catalog
 * @param {string} id
 * @returns {Page}
 */
export function instancePage(catalog, id) {
  const instance = catalog.byId.get(id);
  const services = h("a", { href: href("services") }, "Services");
  if (!instance) {
    const facts = ["This id is not registered", session.identity.authenticationEnabled && ", or your token may not read it", ". The page updates when it registers."];
    return { title: id, content: [heading(id, { trail: [services], state: pill("calm", "not registered"), facts }), historyCard(id, undefined)] };
  }
  const { by, why, atMs } = instance.changed ?? {};
  const problem = instance.status === "UP" && problemOf(instance);
  return {
    title: id,
    content: [
      heading(id, {
        trail: [services, link("services", instance.service)],
        state: problem ? statePill(problem.state) : statusPill(instance),
        actions: instanceActions(instance),
        facts: joined(problem && text(problem.message), ["last changed ", clock(toNumber(atMs))], by && ["by ", text(by)], why && h("q", {}, text(why))),
      }),
      drainBanner(instance),
      h("div", { key: "columns", class: "columns" },
        h("div", {}, balancersCard(instance), barriersCard(id), historyCard(id, instance.modRev)),
        h("div", {}, recordCard(instance))),
    ],
  };
}

/** @param {Instance} instance */
function balancersCard({ id, modRev }) {
  /** @type {Polled<{ participants?: Rotation[] }>} */
  const polled = session.polls.get(path`instances/${id}/rotation`, { version: modRev });
  return card("At each balancer", null, whenLoaded(polled, ({ participants = [] }) => {
    if (participants.length === 0) return empty("No balancer has joined the registry. Start one, and its view of this instance appears here.");
    const sorted = participants.toSorted((a, b) => compareNames(a.name || a.id, b.name || b.id));
    return paged(sorted, "balancer", (page) => table(page, (balancer) => balancer.id, [
      { title: "Balancer", kind: "id", cell: (balancer) => text(balancer.name || balancer.id) },
      { title: "State", kind: "wide", cell: ({ state }) => statePill(state) },
      { title: "Reason", kind: "wide", cell: ({ state, reason }) => (reason ? text(reason) : h("span", { class: "dim" }, MEANINGS[state])) },
    ]));
  }));
}

/** @param {string} id */
function barriersCard(id) {
  /** @type {BarrierList | undefined} */
  const list = session.polls.get(`barriers?${new URLSearchParams({ instanceId: id, limit: "1" })}`).data;
  return list?.barriers && card("Latest barrier", null, barrierTimeline(list.barriers));
}

/**
 * @param {string} id
 * @param {string | undefined} modRev
 */
function historyCard(id, modRev) {
  /** @type {Polled<History>} */
  const polled = session.polls.get(path`instances/${id}/history?consistency=stale`, { everyMs: 30_000, version: modRev });
  return card("History", null, whenLoaded(polled, ({ changes = [], more }) => changes.length === 0
    ? empty("This node remembers no change to this instance. It keeps only recent changes; another node may reach further back.")
    : [changeLog(changes.toReversed(), { named: false }), more && empty("Older changes are not shown. List them with registryctl history --limit 1000.")]));
}

/** @param {Instance} instance */
function recordCard(instance) {
  const { tags = [] } = instance;
  const origin = foreign(instance);
  const pairs = ownMetadata(instance).sort(([a], [b]) => compareNames(a, b));
  /** @type {[string, Child][]} */
  const fields = [
    ["Service", link("services", instance.service)],
    ["Protocol", origin?.protocol],
    ["Health", origin && text(origin.reason ?? origin.health)],
    ["URL", instance.url ? text(instance.url) : h("span", { class: "dim" }, "none, so balancers skip it")],
    ["Host", instance.host && text(instance.host)],
    ["Port", instance.port ? String(instance.port) : undefined],
    ["Health path", instance.healthPath ? text(instance.healthPath) : h("span", { class: "dim" }, "the balancer's default")],
    ["Version", instance.version && text(instance.version)],
    ["Zone", instance.zone && text(instance.zone)],
    ["Weight", integer(instance.weight)],
    ["TTL", origin?.isPersistent ? h("span", { class: "dim" }, "none, it has no lease") : preciseDuration(toNumber(instance.ttlMs)).replace(".0 ", " ")],
    ["Tags", tags.length > 0 && h("span", { class: "tags" }, tags.map((tag) => h("span", { class: "tag" }, text(tag))))],
    ["Metadata", pairs.length > 0 && h("span", { class: "tags" }, pairs.map(([key, value]) => h("span", { class: "tag" }, text(key), h("span", { class: "dim" }, " = "), text(value))))],
    ["Registered", `at revision ${instance.regRev}`],
    ["Changed", `at revision ${instance.modRev}`],
  ];
  return card("Record", null, h("dl", { class: "props body" }, fields.map(([name, value]) => value && [h("dt", {}, name), h("dd", {}, value)])));
}
