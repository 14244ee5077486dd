// The form that explains how a request would be handled.

import { ApiError, fetchExplanation } from "./api.js";
import { byId, element, emptyRow, fillRow, integer, span } from "./dom.js";
import { sourceOf } from "./routes.js";

/** The most routes and endpoints to list. The API returns all of them. */
const ROWS_MAX = 50;

/** @type {Record<string, [text: string, severity: string]>} */
const LABELS = {
  forwarded: ["forwarded", "good"],
  answered_here: ["answered by the balancer", ""],
  full: ["all endpoints are full", "warn"],
  nobody_there: ["no endpoint", "bad"],
  paused: ["paused or stopped", "warn"],
  refused: ["rejected", "bad"],
  picked: ["picked", "good"],
  candidate: ["candidate", ""],
  spare: ["fallback", "warn"],
  left_out: ["not eligible", ""],
};

const VERDICT_ORDER = ["picked", "candidate", "spare", "left_out"];

const form = /** @type {HTMLFormElement} */ (byId("explain-form"));

/** Counts the requests, so that a late response cannot replace a newer one. */
let latestRequest = 0;

/** @param {string} name */
const pill = (name) => span(LABELS[name]?.[0] ?? name, `pill ${LABELS[name]?.[1] ?? ""}`);

/** @returns {[string, string][]} */
function parameters() {
  const data = new FormData(form);
  /** @type {[string, string][]} */
  const pairs = [];
  for (const name of ["method", "host", "path", "client"]) pairs.push([name, String(data.get(name)).trim()]);
  for (const line of String(data.get("headers")).split("\n")) pairs.push(["header", line.trim()]);
  return pairs.filter(([, value]) => value);
}

/**
 * @param {string[]} headings
 * @param {Element[][][]} rows
 */
function table(headings, rows) {
  if (rows.length === 0) return [];
  const body = element("tbody");
  for (const cells of rows.slice(0, ROWS_MAX)) {
    fillRow(body.appendChild(emptyRow(cells.map((_, i) => ["", i ? "" : "id"]))), cells);
  }
  const head = element("thead", "", element("tr", "", ...headings.map((heading) => element("th", "", heading))));
  const more = rows.length > ROWS_MAX ? [element("p", "empty", `${integer(rows.length - ROWS_MAX)} more are not shown.`)] : [];
  return [element("table", "", head, body), ...more];
}

/** @param {import("./api.js").Explanation} explanation */
function show({ outcome, why, route, picked, endpoints, routes_passed_over: otherRoutes }) {
  const facts = element("dl", "props", element("dt", "", "Outcome"), element("dd", "", pill(outcome), ` ${why}`));
  if (route) facts.append(element("dt", "", "Route"), element("dd", "", element("b", "", route.name), ` (${sourceOf(route)}): ${route.why}`));
  if (picked) facts.append(element("dt", "", "Endpoint"), element("dd", "", element("b", "", picked)));
  byId("explanation").replaceChildren(element("div", "body", facts));
  endpoints.sort((a, b) => VERDICT_ORDER.indexOf(a.verdict) - VERDICT_ORDER.indexOf(b.verdict));
  byId("verdicts").replaceChildren(
    ...table(["Endpoint", "Verdict", "Reason"], endpoints.map((e) => [[span(e.id), span(e.service, "why")], [pill(e.verdict)], [span(e.why)]])),
    ...table(["Other route", "Why it does not apply"], otherRoutes.map((other) => [[span(other.name), span(sourceOf(other), "why")], [span(other.why)]])),
  );
}

/** Removes the result, and ignores the response to a request in progress. */
export function clearExplanation() {
  latestRequest += 1;
  byId("explanation").replaceChildren();
  byId("verdicts").replaceChildren();
}

async function explain() {
  const request = ++latestRequest;
  try {
    const explanation = await fetchExplanation(parameters());
    if (request === latestRequest) show(explanation);
  } catch (error) {
    if (request !== latestRequest) return;
    clearExplanation();
    const text = error instanceof ApiError ? `Cannot explain this request: ${error.message}` : "No response from the balancer. Try again.";
    byId("explanation").append(element("div", "body is-bad", text));
  }
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  void explain();
});
