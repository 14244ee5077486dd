// Reports the results of actions.

/** @import { Child } from "../dom.js" */
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { redraw } from "../redraw.js";
import { button } from "../views/parts.js";

/** @typedef {{ tone: "good" | "warn" | "bad", message: Child }} Notice */

/** How long a success is shown. Other results stay until they are dismissed. */
const SUCCESS_MS = 8000;
const SHOWN_MAX = 3;

/** @type {(Notice & { id: number, owner: object })[]} */
let shown = [];
let lastId = 0;

/**
 * @param {Notice} notice
 * @param {object} owner The session that started the action. No other session sees the notice.
 */
export function notify(notice, owner) {
  const id = ++lastId;
  shown = [...shown.filter(({ tone }) => tone !== "good"), { ...notice, id, owner }].slice(-SHOWN_MAX);
  if (notice.tone === "good") setTimeout(dismiss, SUCCESS_MS, id);
}

/** @param {number} id */
function dismiss(id) {
  shown = shown.filter((notice) => notice.id !== id);
  redraw();
}

export function notices() {
  return h("div", { key: "notices", class: "notices", role: "log", "aria-label": "Results of actions" },
    shown.map(({ id, tone, message, owner }) => owner === session && h("div", { key: id, class: `notice ${tone}` },
      h("p", {}, message),
      button("Dismiss", () => dismiss(id)))));
}
