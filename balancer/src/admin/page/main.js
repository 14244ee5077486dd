// The status page: polls the overview, and shows the header, the banner and the sign-in form.

import { ApiError, fetchOverview, hasToken, setToken } from "./api.js";
import { byId, duration, plural, printable, setChildren, setText, span, timeOfDay } from "./dom.js";
import { clearEndpoints, logChanges, showEndpoints } from "./endpoints.js";
import { clearExplanation } from "./explain.js";
import { hasNoEndpoint, showRoutes } from "./routes.js";
import { addSample, clearSamples, showTraffic } from "./traffic.js";

/** @typedef {import("./api.js").Overview} Overview */

const POLL_INTERVAL_MS = 1000;

/** A catalog of this age counts as stale even if the watch is connected. */
const STALE_MS = 15000;

const INVALID_TOKEN = "This token is not valid. Check it against the balancer's token file.";

const tokenInput = /** @type {HTMLInputElement} */ (byId("token"));

/** @type {{overview: Overview, at: Date} | undefined} */
let latest;
let isPaused = false;

/** Whether polling waits for the user to enter a token. */
let needsToken = false;

/** Counts the polls, so that a late response is ignored. */
let latestPoll = 0;

/**
 * @param {string} text
 * @param {string} severity
 */
function showState(text, severity) {
  setText(byId("state"), text);
  byId("state").className = `pill ${severity}`;
}

/**
 * @param {string} text Empty to hide the banner.
 * @param {string} severity
 */
function showBanner(text, severity) {
  const banner = byId("banner");
  banner.hidden = !text;
  banner.className = `banner ${severity}`;
  setText(banner, text);
}

/**
 * Returns the text and the severity of the most important problem.
 * @param {Overview} overview
 * @returns {[string, string]}
 */
function problem(overview) {
  const { draining, ready, registry, age_ms: age, endpoints } = overview;
  if (draining) return ["Draining: no new connections are accepted while requests in flight finish.", ""];
  if (registry.access_error) {
    const effect = age === null ? "Requests are answered with 503." : "Requests go to the last known endpoints.";
    return [`No access to the registry: ${registry.access_error}. ${effect}`, "bad"];
  }
  if (!ready && age === null) return ["No catalog yet: no registry node has responded. Requests are answered with 503.", "bad"];
  if (!registry.connected || (age ?? 0) > STALE_MS) {
    return ["The registry is unreachable. Requests go to the last known endpoints, which are still health-checked.", ""];
  }
  if (overview.in_rotation === 0) {
    return [endpoints.length ? "No endpoint can take requests. They are answered with 503." : "No instance is registered. Requests are answered with 503.", "bad"];
  }
  if (overview.endpoints_by_state.up === 0) return ["No endpoint is up. Requests go to the endpoints most likely to respond.", "bad"];
  const broken = overview.routes.filter((route) => route.problem).length;
  if (broken) return [`Requests get 503 on ${plural(broken, "route")} that this balancer cannot serve. The list of routes gives the reason.`, ""];
  const empty = overview.routes.filter(hasNoEndpoint).length;
  return [empty ? `Requests get 503 on ${plural(empty, "route")} without an endpoint. Register an instance there, or change the route.` : "", ""];
}

/** @param {Overview} overview */
function showHeader(overview) {
  const { name, registry, age_ms: age } = overview;
  document.title = `${printable(name)} · balancer`;
  setText(byId("name"), name);
  if (overview.draining) showState("draining", "warn");
  else showState(overview.ready ? "ready" : "not ready", overview.ready ? "good" : "bad");
  const facts = [
    `catalog revision ${overview.revision}`,
    age === null ? "no registry contact yet" : `last registry contact ${duration(age)} ago`,
    `${registry.connected ? "connected to" : "last tried"} ${registry.endpoint} over ${registry.transport}`,
    overview.strategy.replaceAll("_", " "),
    `running for ${duration(overview.uptime_ms)}`,
  ];
  setChildren(byId("facts"), facts.map((fact) => span(fact)));
  setText(byId("version"), `balancer ${overview.version}`);
}

/** Shows either the data or the sign-in form. */
function showSections() {
  byId("sign-in").hidden = !needsToken;
  for (const id of ["data", "pause", "skip"]) byId(id).hidden = needsToken;
  byId("sign-out").hidden = needsToken || !hasToken();
  // A link cannot send the token.
  for (const id of ["json-link", "metrics-link"]) byId(id).hidden = needsToken || hasToken();
}

/** @param {Overview} overview */
function show(overview) {
  // The balancer has restarted, and its counters with it.
  if (latest && overview.uptime_ms < latest.overview.uptime_ms) clearSamples();
  latest = { overview, at: new Date() };
  const hasSignedIn = !byId("sign-in").hidden;
  addSample(overview);
  logChanges(overview);
  showHeader(overview);
  showTraffic(overview);
  showRoutes(overview);
  showEndpoints(overview);
  showBanner(...problem(overview));
  showSections();
  if (hasSignedIn) byId("pause").focus();
}

/**
 * Forgets the token and the data, and asks for a token.
 * @param {string} error
 */
function signOut(error) {
  setToken("");
  [needsToken, latest, latestPoll] = [true, undefined, latestPoll + 1];
  setPaused(false);
  clearSamples();
  clearEndpoints();
  clearExplanation();
  for (const id of ["facts", "route-rows", "version"]) byId(id).replaceChildren();
  document.title = "balancer";
  setText(byId("name"), "balancer");
  showState("signed out", "");
  showBanner("", "");
  showSections();
  byId("sign-in-error").hidden = !error;
  setText(byId("sign-in-error"), error);
  tokenInput.focus();
}

async function poll() {
  if (isPaused || needsToken || document.hidden) return;
  const number = ++latestPoll;
  const result = await fetchOverview().catch((/** @type {Error} */ error) => error);
  if (number !== latestPoll || isPaused) return;
  if (!(result instanceof Error)) return show(result);
  if (result instanceof ApiError && result.status === 401) return signOut(hasToken() ? INVALID_TOKEN : "");
  showState("unreachable", "bad");
  showBanner(latest ? `No response from the balancer since ${timeOfDay(latest.at)}. The data shown is from that time.` : "No response from the balancer. Retrying.", "bad");
}

/** @param {boolean} value */
function setPaused(value) {
  isPaused = value;
  setText(byId("pause"), isPaused ? "Resume updates" : "Pause updates");
  byId("pause").setAttribute("aria-pressed", String(isPaused));
}

byId("pause").addEventListener("click", () => {
  setPaused(!isPaused);
  if (isPaused && latest) {
    showState("updates paused", "");
    setChildren(byId("facts"), [span(`the data shown is from ${timeOfDay(latest.at)}`)]);
  }
  void poll();
});
byId("sign-out").addEventListener("click", () => signOut(""));
byId("sign-in-form").addEventListener("submit", (event) => {
  event.preventDefault();
  const token = tokenInput.value.trim();
  tokenInput.value = "";
  // No token has other characters, and a header could not carry all of them.
  if (!/^[!-~]+$/.test(token)) return signOut(INVALID_TOKEN);
  setToken(token);
  needsToken = false;
  void poll();
});
document.addEventListener("visibilitychange", poll);

async function pollForever() {
  try {
    await poll();
  } finally {
    setTimeout(pollForever, POLL_INTERVAL_MS);
  }
}
void pollForever();
