// The building blocks of all views.

/** @import { Child, Children, View } from "../dom.js" */
/** @import { ApiError } from "../data/api.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { Instance } from "../data/types.js" */
import { stateOf, warns } from "../data/health.js";
import { h } from "../dom.js";
import { duration, time, words } from "../format.js";
import { href } from "../router.js";

/** @typedef {{ title: string, content: Children }} Page */
/** @typedef {"good" | "warn" | "bad" | "busy" | "calm"} Tone */

/** @type {Record<string, Tone | undefined>} The colours of the API's states. The others are calm. */
const TONES = {
  UP: "good", IN_ROTATION: "good", CONFIRMED: "good", CONNECTED: "good", LEADER: "good", SERVED: "good", OK: "good",
  DRAINING: "warn", IN_USE: "warn", UNREACHABLE: "warn", UNKNOWN: "warn", CANDIDATE: "warn",
  WARNING: "warn", PAUSED: "warn", STOPPED: "warn", DEGRADED: "warn",
  UNHEALTHY: "bad", NOT_READY: "bad", LOST: "bad", TIMED_OUT: "bad", BUDGET_NOT_MET: "bad", FAILED: "bad", FAILING: "bad",
  PENDING: "busy", WAITING: "busy", WAITING_FOR_BUDGET: "busy",
};

/**
 * Shows text from a user. Its direction marks cannot reorder the text around it.
 * @param {string | undefined} value
 */
export const text = (value) => h("bdi", {}, value);

/**
 * @param {"services" | "instances"} section
 * @param {string} name
 */
export const link = (section, name) => h("a", { href: href(section, name) }, text(name));

/** @param {Children} children */
export const note = (...children) => h("span", { class: "why" }, children);

/** @param {Children} children */
export const empty = (...children) => h("p", { class: "empty" }, children);

/** @param {string} command */
export const code = (command) => h("code", {}, command);

/** @param {number} ms */
export const clock = (ms) => h("time", {}, time(ms));

/**
 * @param {Tone} tone
 * @param {string} label
 */
export const pill = (tone, label) => h("span", { class: `pill ${tone}` }, label);

/** @param {string} state An enum value of the API. */
export const statePill = (state) => pill(TONES[state] ?? "calm", words(state));

/** @param {Instance} instance */
export const statusPill = (instance) => (warns(instance) ? pill("warn", "warning") : statePill(stateOf(instance)));

/**
 * @param {string} label
 * @param {() => void} onclick
 */
export const button = (label, onclick, style = "") => h("button", { key: label, type: "button", class: style, onclick }, label);

/**
 * Separates the non-empty parts with dots.
 * @param {Children} parts
 */
export const joined = (...parts) => parts.filter(Boolean).map((part, index) => [index > 0 && " · ", part]);

/**
 * @param {string} title
 * @param {{ trail?: View[], state?: Child, actions?: Child, facts?: Child }} parts
 */
export function heading(title, { trail = [], state, actions, facts } = {}) {
  return h("div", { key: "heading", class: "heading" },
    trail.length > 0 && h("nav", { class: "trail", "aria-label": "Breadcrumb" }, trail),
    h("h1", { tabindex: -1 }, text(title)),
    state,
    actions && h("div", { key: "actions", class: "buttons" }, actions),
    facts && h("p", { class: "facts" }, facts));
}

/**
 * @param {string} title
 * @param {Child} tools Controls beside the title.
 * @param {Children} content
 */
export function card(title, tools, ...content) {
  return h("section", { key: title, class: "card", "aria-label": title },
    h("div", { key: "head", class: "head" }, h("h2", {}, title), tools),
    content);
}

/** @param {{ label: string, value: string, detail: Child, tone?: Tone | false }[]} figures */
export function tiles(figures) {
  return h("dl", { class: "tiles num" }, figures.map(({ label, value, detail, tone }) =>
    h("div", { class: "card tile" },
      h("dt", {}, label),
      h("dd", { class: tone && `is-${tone}` }, value),
      h("dd", { class: "sub" }, detail))));
}

/**
 * @template T
 * @typedef {object} Column
 * @property {string} title
 * @property {(item: T) => Child} cell
 * @property {"id" | "n" | "wide" | "end"} [kind] The name of the row, a number, a long text or a button.
 */

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => string} key
 * @param {Column<T>[]} columns
 */
export function table(items, key, columns) {
  return h("table", {},
    h("thead", {}, h("tr", {}, columns.map(({ title, kind }) =>
      h("th", { scope: "col", class: kind }, kind === "end" ? h("span", { class: "sr" }, title) : title)))),
    h("tbody", {}, items.map((item) => h("tr", { key: key(item) }, columns.map(({ title, kind, cell }) =>
      // At phone width, short cells share a line and repeat their column's title.
      h("td", { class: kind, "data-label": (!kind || kind === "n") && title }, cell(item)))))));
}

/**
 * States what failed and what to do.
 * @param {ApiError} error
 */
export function explain({ code: errorCode, message }) {
  if (errorCode === "CROSS_ORIGIN") return "The node refuses changes from this address. Open the page by the node's IP address, or turn on TLS or authentication.";
  const sentence = message.replace(/^./, (first) => first.toUpperCase()).replace(/\.?$/, ".");
  return errorCode === "NO_LEADER" ? `${sentence} Check that a majority of the nodes is running.` : sentence;
}

/**
 * Shows polled data, its age if it is old, or the reason why there is none.
 * @template T
 * @param {Polled<T>} polled
 * @param {(data: T) => Child} show
 * @returns {Child}
 */
export function whenLoaded({ data, at, error, isOld }, show) {
  if (!data) return empty(error ? [explain(error), error.status !== 403 && " Retrying."] : "Loading…");
  return [isOld && h("p", { key: "stale", class: "stale" }, error && `${explain(error)} `, `This data is ${duration(Date.now() - at)} old.`), show(data)];
}

/**
 * A page that has only a message.
 * @param {string} title
 * @param {Children} message
 * @returns {Page}
 */
export function messagePage(title, ...message) {
  return { title, content: [h("div", { key: "message", class: "card message" }, h("h1", { tabindex: -1 }, title), h("p", { class: "dim" }, message))] };
}
