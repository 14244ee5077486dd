// The table of routes.

import { byId, decimal, element, emptyRow, fillRow, integer, span, syncChildren } from "./dom.js";
import { perSecond } from "./traffic.js";

/** @typedef {import("./api.js").Route} Route */

/** The name of the built-in route for requests that match no other. */
const NO_ROUTE = "none";

/**
 * Whether a route forwards requests and has nowhere to send them.
 * @param {Route} route
 */
export const hasNoEndpoint = (route) =>
  !route.problem && !route.paused && route.targets.length > 0 && !route.targets.some((target) => !target.is_mirror && target.percent > 0 && target.in_rotation > 0);

/**
 * Says where a route is defined.
 * @param {{source: string, owner?: string}} route
 */
export function sourceOf({ source, owner }) {
  if (source === "file") return "configuration file";
  if (source === "internal") return "internal service";
  if (source === "registry") return owner ? `stored by ${owner}` : "stored";
  return `${source === "fabio" ? "Fabio" : "Traefik"} tags${owner ? ` of ${owner}` : ""}`;
}

/** @param {Route} route */
function targetLines(route) {
  if (route.problem) return [element("span", "", span("responds with 503", "pill bad"), span(route.problem, "why"))];
  if (route.targets.length === 0) return [span(route.takes.replace("no backend: ", ""), "dim")];
  return route.targets.map((target) => {
    const percent = `${Number(target.percent.toPrecision(3))} %`;
    const share = target.is_mirror ? `${percent} copied to ` : target.percent < 100 ? `${percent} to ` : "";
    const line = span(share + target.instances);
    if (target.in_rotation > 0 || target.percent === 0) {
      line.append(span(`${integer(target.in_rotation)} of ${integer(target.endpoints)} in rotation`, "why"));
    } else {
      const severity = hasNoEndpoint(route) && !target.is_mirror ? "bad" : "warn";
      line.append(span(target.endpoints ? "none in rotation" : "no endpoints", `pill ${severity}`));
    }
    return line;
  });
}

/** @param {Route} route */
function optionLines(route) {
  return [...(route.paused ?? []).map((text) => span(text, "pill warn")), ...route.options.map((option) => span(option, "dim"))];
}

/** @param {Route} route */
function matchLines(route) {
  if (route.source === "internal") return [span(`calls to ${route.owner}`), span("on internal listeners only", "dim")];
  if (route.conditions.length) return route.conditions.map((condition) => span(condition));
  return [span(route.name === NO_ROUTE ? "any other request" : "every request", "dim")];
}

/** @param {import("./api.js").Overview} overview */
export function showRoutes(overview) {
  // The built-in route is listed only once it has had traffic.
  const routes = overview.routes.filter((route) => Object.hasOwn(overview.traffic.by_route, route.name));
  byId("more-routes").hidden = overview.routes_left_out === 0;
  byId("more-routes").textContent = `${integer(overview.routes_left_out)} more routes are not shown. /v1/routes lists all of them.`;
  byId("no-routes").hidden = routes.length > 0;
  const create = () => emptyRow([["", "id"], ["Source", ""], ["Match", ""], ["Target", ""], ["Requests/s", "n"], ["Failed/s", "n"], ["Requests", "n"]]);
  syncChildren(byId("route-rows"), routes, (route) => `${routes.indexOf(route)} ${route.name}`, create, (row, route) => {
    const failed = perSecond((sample) => sample.traffic.by_route[route.name]?.errors);
    fillRow(row, [
      [span(route.name)],
      [route.name === NO_ROUTE ? span("built in", "dim") : span(sourceOf(route))],
      [element("span", "lines", ...matchLines(route))],
      [element("span", "lines", ...targetLines(route), ...optionLines(route))],
      [span(decimal(perSecond((sample) => sample.traffic.by_route[route.name]?.requests)))],
      [span(decimal(failed), failed > 0 ? "is-bad" : "")],
      [span(integer(overview.traffic.by_route[route.name].requests))],
    ]);
  });
}
