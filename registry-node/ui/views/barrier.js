// Draws barriers as timelines, with one lane for each balancer.

/** @import { Child } from "../dom.js" */
/** @import { Barrier } from "../data/types.js" */
import { h } from "../dom.js";
import { compareNames, plural, preciseDuration, toNumber } from "../format.js";
import { clock, joined, link, statePill, text } from "./parts.js";

/** @param {Barrier} barrier */
export const inProgress = ({ state }) => state.startsWith("WAITING");

/** @param {Barrier[]} barriers */
export function barrierTimeline(barriers) {
  return h("ol", { class: "barriers" }, barriers.map((barrier) => {
    const { id = "0", kind, service, instanceId = "", revision = "0", by, why, state, detail } = barrier;
    const total = preciseDuration(toNumber(barrier.durationMs));
    return h("li", { key: id },
      h("div", { class: "title" },
        h("b", {}, kind === "SETTINGS" ? `Apply settings revision ${revision}` : [kind === "READY" ? "Put " : "Drain ", link("instances", instanceId), kind === "READY" && " in rotation"]),
        statePill(state),
        h("span", { class: "dim num push" }, clock(toNumber(barrier.startedAtMs)), inProgress(barrier) ? ` · ${total} so far` : ` · took ${total}`)),
      h("p", { class: "dim" }, joined(service && link("services", service), by && ["by ", text(by)], why && h("q", {}, text(why)), detail && text(detail))),
      lanes(barrier));
  }));
}

/** @param {Barrier} barrier */
function lanes(barrier) {
  const { state, participants = [], confirmed = 0, waiting = 0, lost = 0 } = barrier;
  const end = toNumber(barrier.durationMs);
  const budget = toNumber(barrier.budgetWaitMs);
  const unmet = inProgress(barrier) ? "busy" : "bad";
  /** @type {(name: Child, tone: string, from: number, to: number, result: Child) => Child} */
  const lane = (name, tone, from, to, result) => h("li", { class: tone },
    h("span", { class: "name" }, name),
    h("span", { class: "track", "aria-hidden": "true" }, h("i", { "--from": end ? from / end : 0, "--size": end ? (to - from) / end : 0 })),
    h("span", { class: "result" }, result));
  const sorted = participants.toSorted((a, b) => compareNames(a.name || a.id, b.name || b.id));
  const hidden = confirmed + waiting + lost - participants.length;
  const budgetLane = state.includes("BUDGET")
    ? lane("minReady", unmet, 0, end, "too few other instances are ready")
    : budget > 0 && lane("minReady", "good", 0, budget, `met after ${preciseDuration(budget)}`);
  return (budgetLane || sorted.length > 0) && h("ul", { class: "lanes" },
    budgetLane,
    sorted.map((participant) => {
      const [name, reason] = [text(participant.name || participant.id), text(participant.reason)];
      const after = toNumber(participant.afterMs);
      if (participant.state === "CONFIRMED") return lane(name, "good", budget, after, `confirmed after ${preciseDuration(after)}`);
      if (participant.state === "LOST") return lane(name, "lost", budget, end, ["not waited for: ", reason]);
      return lane(name, unmet, budget, end, [inProgress(barrier) ? "waiting: " : "not confirmed: ", reason]);
    }),
    hidden > 0 && h("li", { class: "dim" }, `and ${plural(hidden, "more balancer")}`));
}
