// The state of a service, and its problems with their remedies.

/** @import { Child } from "../dom.js" */
/** @import { ServiceState } from "../data/states.js" */
import { h } from "../dom.js";
import { plural } from "../format.js";
import { card, code, empty, statePill, text } from "./parts.js";

const PROBLEMS_SHOWN = 20;

/** @param {ServiceState} state */
export const needsAttention = ({ state }) => state !== "OK" && state !== "IDLE" && state !== "UNKNOWN";

/**
 * Names the first problem.
 * @param {ServiceState} state
 * @returns {Child}
 */
export function firstProblem({ problems = [] }) {
  return problems.length > 0 && [text(problems[0].message), problems.length > 1 && `, and ${plural(problems.length - 1, "more problem")}`];
}

/** @param {ServiceState} state */
export function problemsCard({ problems = [], alertsOff }) {
  return problems.length > 0 && card("Problems", alertsOff && h("span", { class: "dim hint push" }, "alerts are off"),
    problems.slice(0, PROBLEMS_SHOWN).map(({ state, message, remedy, output }) => h("div", { class: "body verdict" },
      h("p", {}, statePill(state), " ", h("b", {}, text(message))),
      remedy && h("p", { class: "dim" }, "Remedy: ", withCommands(remedy)),
      output && h("pre", { role: "group", "aria-label": "Last output", tabindex: 0 }, output))),
    problems.length > PROBLEMS_SHOWN && empty(`${plural(problems.length - PROBLEMS_SHOWN, "more problem is", "more problems are")} not shown.`));
}

/** @param {string} sentence Has its commands between backticks. */
const withCommands = (sentence) => sentence.split("`").map((part, index) => (index % 2 === 1 ? code(part) : text(part)));
