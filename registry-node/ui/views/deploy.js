// One deploy: its verdict, phases, hosts, charts and barriers.

/** @import { Deploy, Stage } from "../data/deploys.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { BarrierList } from "../data/types.js" */
/** @import { Page, Tone } from "./parts.js" */
import { promote, rollBack } from "../actions/deploy.js";
import { path } from "../data/api.js";
import { beganAt, comparesVersions, endedAt, isJudged, isRunning, pollDeploys } from "../data/deploys.js";
import { allows } from "../data/grants.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { integer, plural, preciseDuration, toNumber, words } from "../format.js";
import { href } from "../router.js";
import { barrierTimeline } from "./barrier.js";
import { trafficCharts } from "./charts.js";
import { deployState, deploysTable, verdict } from "./deploys.js";
import { button, card, clock, code, empty, heading, joined, link, messagePage, note, pill, table, text, whenLoaded } from "./parts.js";

const BARRIERS_SHOWN = 20;
/** The charts also show this much before and after the deploy. */
const CHART_MARGIN_MS = 30_000;

/** @type {Record<string, Tone | undefined>} */
const HOST_TONES = { READY: "good", DONE: "good", FAILED: "bad", VANISHED: "warn", STARTING: "busy", STOPPING: "busy" };

/**
 * @param {string} service
 * @param {string | null} id Without it, the page shows the latest deploy.
 * @returns {Page}
 */
export function deployPage(service, id) {
  const polled = pollDeploys(service);
  if (!polled.data) return { title: "Deploy", content: [heading("Deploy"), card("Result", null, whenLoaded(polled, () => null))] };
  const { currentVersion, deploys = [] } = polled.data.services?.[0] ?? {};
  const deploy = deploys.find((one) => id === null || one.id === id);
  const back = h("a", { href: href("deploys") }, "Deploys");
  if (!deploy) {
    return messagePage("No such deploy", h("b", {}, text(service)), id === null ? " has had no deploy" : " no longer remembers this deploy",
      ". Start one with ", code("registryctl deploy SERVICE VERSION"), ", or see all ", back, ".");
  }
  const { fromVersion = "", toVersion = "", by, why, identity, restart, workers } = deploy;
  const title = `${service} ${toVersion}`;
  const facts = joined(
    [`deploy ${deploy.id} of `, link("services", service)],
    !restart && fromVersion && ["from ", text(fromVersion)],
    ["started ", clock(beganAt(deploy)), by && [" by ", text(by)], identity && [" with the token ", text(identity)]],
    why && h("q", {}, text(why)),
    currentVersion && ["the recorded version is ", text(currentVersion)]);
  const end = endedAt(deploy);
  const range = { fromMs: beganAt(deploy) - CHART_MARGIN_MS, toMs: end && end + CHART_MARGIN_MS, versions: [fromVersion, toVersion] };
  return {
    title,
    content: [
      heading(title, { trail: [back], state: deployState(deploy), facts, actions: deploy === deploys[0] && actions(deploys) }),
      card("Result", null, whenLoaded(polled, () => result(deploy))),
      output(deploy),
      deploy.stages.length > 1 || isRunning(deploy)
        ? [phases(deploy), hosts(deploy), !workers && [card("Requests", null, trafficCharts(service, range)), barriers(deploy)]]
        : null,
      deploys.length > 1 && card("Other deploys of this service", null, deploysTable(deploys.filter((other) => other !== deploy))),
    ],
  };
}

/**
 * A rollback looks past the restarts that have ended, as `registryctl rollback` does.
 * @param {Deploy[]} deploys Those of one service, the latest first.
 */
function actions(deploys) {
  const deploy = deploys.find((one) => !one.restart || isRunning(one) || one.undoes);
  if (!deploy) return undefined;
  const { service, outcome, undoes, fromVersion, restart } = deploy;
  const canReturn = !isRunning(deploy) && outcome === "PROMOTED" && !undoes && fromVersion;
  return !restart && allows(session.identity, "deploy", service) && [
    !outcome && !undoes && button("Promote", () => promote(deploy), "primary"),
    (!outcome || canReturn) && button("Roll back", () => rollBack(deploy)),
  ];
}

/** @param {Deploy} deploy */
function result(deploy) {
  const { notes = [], toStop = [], awaitsPromotion, outcome, judged, undoes, stages } = deploy;
  return h("div", { class: "body verdict" },
    h("p", {}, h("b", {}, verdict(deploy) || "Starting")),
    awaitsPromotion && h("p", {}, "Promote it or roll it back. Until then, it is still being judged."),
    outcome === "PROMOTED" && !judged && !undoes && stages.length > 1 && comparesVersions(deploy)
      && h("p", {}, "The new version had too few requests to be judged."),
    notes.map((line) => h("p", { class: "dim" }, text(line))),
    toStop.length > 0 && h("p", {}, "Left for you to stop: ", joined(...toStop.map((id) => link("instances", id)))));
}

/** @param {Deploy} deploy */
function output(deploy) {
  return deploy.output && card("Last output", h("span", { class: "dim push" }, "on ", text(deploy.outputHost)),
    h("div", { class: "body" }, h("pre", {}, deploy.output)));
}

/** @param {Stage} stage */
function phaseName({ phase, share = 0 }) {
  if (phase === "TRIAL") return ["trial", note(`${share}% of the GET and HEAD requests`)];
  return phase === "STEPS" ? ["step", note(`${share}% of all requests`)] : words(phase);
}

/** @param {Deploy} deploy */
function phases(deploy) {
  const { stages, steps = [], outcome, share = 0, phase } = deploy;
  const rows = stages.map((stage, index) => ({ ...stage, index, next: stages.at(index + 1) })).filter((stage) => stage.phase !== "DONE");
  const ahead = outcome || !comparesVersions(deploy) ? [] : steps.filter((step) => phase !== "STEPS" || step > share);
  /** @param {Stage} stage @param {string} [failures] @param {string} [requests] */
  const failed = (stage, failures, requests) => (isJudged(stage) && !deploy.workers ? h("span", { class: "figure" }, `${integer(failures)} of ${integer(requests)}`) : "–");
  return card("Phases", null,
    table(rows, ({ index }) => String(index), [
      { title: "Phase", kind: "id", cell: (stage) => (deploy.workers && isJudged(stage) ? "hold" : phaseName(stage)) },
      { title: "Began", cell: ({ beganAtMs }) => clock(toNumber(beganAtMs)) },
      { title: "Took", cell: ({ beganAtMs, next }) => (next ? preciseDuration(toNumber(next.beganAtMs) - toNumber(beganAtMs)) : pill("busy", "now")) },
      { title: "New version failed", kind: "n", cell: (stage) => failed(stage, stage.newFailures, stage.newRequests) },
      { title: "Old version failed", kind: "n", cell: (stage) => failed(stage, stage.oldFailures, stage.oldRequests) },
    ]),
    ahead.length > 0 && empty(`Steps to come: ${ahead.map((step) => `${step}%`).join(", ")}`));
}

/** @param {Deploy} deploy */
function hosts(deploy) {
  // Several supervisors may share a name.
  const rows = (deploy.hosts ?? []).map((host, index) => ({ ...host, index }));
  return card("Hosts", null, rows.length === 0 ? empty("No host is known.") : table(rows, ({ index }) => String(index), [
    { title: "Host", kind: "id", cell: ({ name, follows }) => [text(name), !follows && note("started by another tool")] },
    { title: "State", cell: ({ state }) => (state === "STOPPING" && !isRunning(deploy) ? pill("calm", "left to stop") : pill(HOST_TONES[state] ?? "calm", words(state))) },
    { title: "Detail", kind: "wide", cell: ({ detail }) => text(detail) },
  ]));
}

/** @param {Deploy} deploy */
function barriers(deploy) {
  /** @type {Polled<BarrierList>} */
  const polled = session.polls.get(path`barriers?limit=256&service=${deploy.service}`);
  const [from, to] = [beganAt(deploy), endedAt(deploy) ?? Infinity];
  return card("Barriers", null, whenLoaded(polled, ({ barriers: all = [] }) => {
    const own = all.filter(({ startedAtMs }) => toNumber(startedAtMs) >= from && toNumber(startedAtMs) <= to);
    if (own.length === 0) return empty("The leader remembers no drain or ready check from this deploy.");
    return [barrierTimeline(own.slice(0, BARRIERS_SHOWN)), own.length > BARRIERS_SHOWN && empty(`${plural(own.length - BARRIERS_SHOWN, "more barrier")} not shown.`)];
  }));
}
