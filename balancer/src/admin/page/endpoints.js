// The table of endpoints with its filters, and the list of their changes.

import { byId, decimal, element, emptyRow, fillRow, integer, setText, span, syncChildren, timeOfDay } from "./dom.js";
import { LATENCY_WINDOW, increase, milliseconds, perSecond, total } from "./traffic.js";

/** @typedef {import("./api.js").Overview} Overview */
/** @typedef {import("./api.js").Endpoint} Endpoint */

const CHANGES_MAX = 100;

/** @type {Record<string, string>} */
const SEVERITY = { up: "good", ejected: "bad", down: "bad", failing: "warn", unusable: "warn" };

const filter = /** @type {HTMLInputElement} */ (byId("filter"));

/** The state to show, or empty for all. */
let stateFilter = "";

/** @type {Overview | undefined} */
let shown;

/** @type {Map<string, string> | undefined} The last known state of each endpoint. */
let states;

/** @param {string} state */
const pill = (state) => span(state, `pill ${SEVERITY[state] ?? ""}`);

const redraw = () => shown && showEndpoints(shown);
filter.addEventListener("input", redraw);

function createChip() {
  const chip = element("button");
  chip.setAttribute("type", "button");
  chip.addEventListener("click", () => {
    stateFilter = stateFilter === chip.dataset.key ? "" : (chip.dataset.key ?? "");
    redraw();
  });
  return chip;
}

/** @param {Overview} overview */
function showChips({ endpoints_by_state: counts }) {
  const present = Object.keys(counts).filter((state) => counts[state] > 0 || state === stateFilter);
  syncChildren(byId("chips"), ["", ...present], (state) => state, createChip, (chip, state) => {
    setText(chip, state ? `${state} ${integer(counts[state])}` : `all ${integer(total(counts))}`);
    chip.setAttribute("aria-pressed", String(state === stateFilter));
  });
}

/**
 * @param {Endpoint} endpoint
 * @param {"served" | "errors" | "responses" | "response_time_ms"} field
 * @returns {(sample: import("./traffic.js").Sample) => number | undefined}
 */
const counter = (endpoint, field) => (sample) => sample.endpoints.get(endpoint.id)?.[field];

/**
 * The mean time to the response headers: of the recent responses, or else of all.
 * @param {Endpoint} endpoint
 */
function latencyCell(endpoint) {
  const recent = increase(counter(endpoint, "responses"), LATENCY_WINDOW).amount;
  if (recent > 0) return [span(`${milliseconds(increase(counter(endpoint, "response_time_ms"), LATENCY_WINDOW).amount / recent)} ms`)];
  if (endpoint.responses === 0) return [span("–")];
  return [span(`${milliseconds(endpoint.response_time_ms / endpoint.responses)} ms`), span("since start", "why")];
}

/** @param {Endpoint} endpoint */
function errorsCell(endpoint) {
  const rate = perSecond(counter(endpoint, "errors"));
  const count = integer(endpoint.errors);
  return rate > 0 ? [span(count, "is-bad"), span(`${decimal(rate)}/s`, "why")] : [span(count)];
}

/** @param {number} fraction */
function bar(fraction) {
  const fill = element("i");
  fill.style.width = `${Math.round(100 * fraction)}%`;
  return element("span", "bar", fill);
}

/** @param {Overview} overview */
function emptyText(overview) {
  if (overview.endpoints_left_out > 0) {
    return `${integer(overview.endpoints_left_out)} more endpoints are not shown. /v1/endpoints lists all of them.`;
  }
  if (overview.endpoints.length > 0) return "No endpoint matches.";
  return overview.ready ? "No instance is registered. Requests are answered with 503." : "No catalog has been received yet.";
}

/** @param {Overview} overview */
export function showEndpoints(overview) {
  shown = overview;
  showChips(overview);
  const text = filter.value.trim().toLowerCase();
  const endpoints = overview.endpoints.filter(
    ({ id, service, address, state }) => (!stateFilter || state === stateFilter) && `${id} ${service} ${address}`.toLowerCase().includes(text),
  );
  /** @param {Endpoint} endpoint */
  const rate = (endpoint) => perSecond(counter(endpoint, "served"));
  const highest = Math.max(0.001, ...endpoints.map(rate));
  const create = () =>
    emptyRow([["", "id"], ["", ""], ["Service", ""], ["Weight", "n"], ["In flight", "n"], ["Errors", "n"], ["Latency", "n"], ["Requests/s", "n"]]);
  syncChildren(byId("rows"), endpoints, (endpoint) => endpoint.id, create, (row, endpoint) => {
    const fallback = endpoint.in_rotation && endpoint.state !== "up" ? "; in rotation because no endpoint is healthier" : "";
    fillRow(row, [
      [span(endpoint.id), span(endpoint.address === ":0" ? "no address" : endpoint.address + endpoint.base_path, "why")],
      [pill(endpoint.state), span(endpoint.why + fallback, "why")],
      [span(endpoint.service)],
      [span(integer(endpoint.weight))],
      [span(integer(endpoint.in_flight))],
      errorsCell(endpoint),
      latencyCell(endpoint),
      [span(decimal(rate(endpoint))), bar(rate(endpoint) / highest)],
    ]);
  });
  byId("none").hidden = endpoints.length > 0 && overview.endpoints_left_out === 0;
  setText(byId("none"), emptyText(overview));
}

/**
 * @param {string} id
 * @param {string | undefined} before
 * @param {string} state
 * @param {string} why
 */
function logChange(id, before, state, why) {
  const what = element("span", "what", element("b", "", id), ` ${before ? `was ${before}` : "is new"}${why ? `: ${why}` : ""}`);
  const log = byId("log");
  log.prepend(element("li", "", element("time", "", timeOfDay(new Date())), pill(state), what));
  log.children[CHANGES_MAX]?.remove();
  byId("no-log").hidden = true;
}

/**
 * Logs the differences from the previous overview. A truncated list does not show which endpoints came or went.
 * @param {Overview} overview
 */
export function logChanges(overview) {
  const isComplete = overview.endpoints_left_out === 0;
  const current = new Map(overview.endpoints.map(({ id, state }) => [id, state]));
  if (states) {
    for (const { id, state, why } of overview.endpoints) {
      const before = states.get(id);
      if (before !== state && (before || isComplete)) logChange(id, before, state, why);
    }
    for (const [id, before] of states) {
      if (isComplete && !current.has(id)) logChange(id, before, "gone", "");
    }
  }
  states = isComplete ? current : new Map([...(states ?? []), ...current]);
}

/** Removes all data from this part of the page. */
export function clearEndpoints() {
  shown = states = undefined;
  for (const id of ["rows", "chips", "log"]) byId(id).replaceChildren();
  byId("no-log").hidden = false;
}
