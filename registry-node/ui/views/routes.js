// The routes of all services or of one, with their source and their state at each balancer.

/** @import { Child } from "../dom.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { RouteEntry, RouteList, RouteState } from "../data/types.js" */
/** @import { Column, Page } from "./parts.js" */
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { href } from "../router.js";
import { filtered, paged, searchBox, searchTerms } from "./list.js";
import { card, code, empty, heading, link, note, pill, statePill, table, text, whenLoaded } from "./parts.js";

const EVERY_MS = 2000;
/** The number of routes on a service's page, and of addresses or balancers in a cell. */
const SHOWN = 5;

/** @returns {Page} */
export function routesPage() {
  const search = searchTerms().join(" ").slice(0, 80);
  /** @type {Polled<RouteList>} */
  const polled = session.polls.get(`routes?${new URLSearchParams({ search })}`, { everyMs: EVERY_MS });
  const { routes = [], nextPageToken, warnings = [] } = polled.data ?? {};
  const { shown, chips } = filtered(routes, { served: isServed, "not served": (route) => !isServed(route) });
  return {
    title: "Routes",
    content: [
      heading("Routes", {
        facts: "A route sends the requests for a host and path to a service.",
        actions: searchBox("Search host, path, service"),
      }),
      card("All routes", routes.length > 0 && chips, whenLoaded(polled, () => routes.length > 0 || search
        ? [
          warningsOf(warnings),
          paged(shown, "route", (page) => routesTable(page, true)),
          nextPageToken && empty("More routes exist. Search to find one."),
        ]
        : empty("No route exists. Add one with ", code("registryctl service set SERVICE --route HOST"), "."))),
    ],
  };
}

/**
 * @param {string} service
 * @returns {Polled<RouteList>}
 */
export function routesOf(service) {
  return session.polls.get(`routes?${new URLSearchParams({ service, pageSize: String(SHOWN) })}`, { everyMs: EVERY_MS });
}

/**
 * Shows the routes of a service, if it has any.
 * @param {string} service
 * @param {Polled<RouteList>} polled
 * @returns {Child}
 */
export function serviceRoutesCard(service, polled) {
  const { routes = [], nextPageToken, warnings = [] } = polled.data ?? {};
  const all = h("a", { href: `${href("routes")}?${new URLSearchParams({ q: service })}` }, "See all routes");
  return routes.length > 0 && card("Routes", null, whenLoaded(polled, () => [
    warningsOf(warnings),
    routesTable(routes.slice(0, SHOWN), false),
    (nextPageToken || routes.length > SHOWN) && empty(all),
  ]));
}

/** @param {RouteEntry} route */
function isServed({ state }) {
  return state === "OK";
}

/** @param {string[]} warnings */
function warningsOf(warnings) {
  return warnings.map((warning) => h("p", { key: warning, class: "stale" }, `Warning: ${warning}.`));
}

/**
 * @param {RouteEntry[]} routes
 * @param {boolean} withService
 */
function routesTable(routes, withService) {
  /** @type {Column<RouteEntry>} */
  const owner = { title: "Service", cell: ({ service }) => (service ? link("services", service) : h("span", { class: "dim" }, "no owner")) };
  return table(routes, ({ service, source, name, definition }) => JSON.stringify([service, source, name, definition]), [
    { title: "Route", kind: "id", cell: nameOf },
    ...(withService ? [owner] : []),
    { title: "Source", cell: ({ source }) => text(source) },
    { title: "State", kind: "wide", cell: ({ state = "UNKNOWN", problem }) => [statePill(state), problem && note(text(problem.message))] },
    { title: "At the balancers", kind: "wide", cell: ({ balancers = [] }) => statesOf(balancers) },
  ]);
}

/**
 * @param {RouteEntry} route
 * @returns {Child}
 */
function nameOf({ service, name, action = service, urls = [] }) {
  const links = urls.filter((url) => /^https?:\/\//.test(url)).slice(0, SHOWN)
    .map((url) => h("div", {}, h("a", { href: url, rel: "noreferrer" }, text(url))));
  return [links.length > 0 ? links : text(name), action !== service && note(text(action))];
}

/**
 * Groups the balancers that have the same state and reason.
 * @param {RouteState[]} balancers
 * @returns {Child}
 */
function statesOf(balancers) {
  if (balancers.length === 0) return h("span", { class: "dim" }, "no balancer");
  /** @type {Map<string, RouteState[]>} */
  const groups = new Map();
  for (const balancer of balancers) {
    const key = `${balancer.state} ${balancer.reason}`;
    groups.set(key, [...(groups.get(key) ?? []), balancer]);
  }
  return [...groups.values()].map((group) => {
    const [{ state, reason }] = group;
    const names = group.length > SHOWN ? `${group.length} balancers` : group.map(({ name }) => name).join(", ");
    return h("div", {}, state === "SERVED" ? pill("calm", "loaded") : statePill(state), " ", text(names), reason && note(text(reason)));
  });
}
