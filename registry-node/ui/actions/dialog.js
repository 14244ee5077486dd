// Asks for confirmation and a reason, runs an action, and reports its result.

/** @import { Child } from "../dom.js" */
/** @import { Notice } from "./notices.js" */
import { ApiError } from "../data/api.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { redraw } from "../redraw.js";
import { button, explain } from "../views/parts.js";
import { notify } from "./notices.js";

/**
 * @typedef {object} Action
 * @property {Child} title
 * @property {Child} effect What will happen.
 * @property {string} verb The label of the confirming button.
 * @property {boolean} [dangerous]
 * @property {() => Child} [fields] Controls before the reason.
 * @property {() => string | undefined} [check] Returns what is wrong with the fields.
 * @property {() => Child} [progress] Shown while the action runs.
 * @property {(cause: { by: string, why: string }) => Promise<Notice>} run A "bad" result keeps the dialog open.
 */

/** The actor that history records. The node adds the token's name. */
const ACTOR = "web interface";

/** The node accepts 256 bytes. */
const REASON_BYTES_MAX = 256;

/** Each running action holds one of the browser's six connections to the node, and updates need the others. */
const RUNNING_MAX = 2;

/** @type {{ action: Action, owner: object, why: string, running: boolean, error: Child } | undefined} */
let current;
let running = 0;

/** @param {Action} action */
export function confirmAction(action) {
  current = { action, owner: session, why: "", running: false, error: undefined };
  redraw();
}

/** Closes the dialog. A running action continues, and its result appears as a notice. */
export function closeDialog() {
  current = undefined;
  // This returns the focus to the button that opened the dialog.
  document.querySelector("dialog")?.close();
}

function cancel() {
  closeDialog();
  redraw();
}

/** Makes a newly drawn dialog modal. */
export function showDialog() {
  const element = document.querySelector("dialog");
  if (element && !element.open) element.showModal();
}

/** @param {string} why */
function checkReason(why) {
  const size = new TextEncoder().encode(why).length;
  if (size === 0) return "Enter a reason.";
  return size > REASON_BYTES_MAX ? `The reason has ${size} bytes. Shorten it to ${REASON_BYTES_MAX}.` : undefined;
}

/** @param {SubmitEvent} event */
async function submit(event) {
  event.preventDefault();
  const form = current;
  if (!form || form.running) return;
  const why = form.why.trim();
  form.error = form.action.check?.() ?? checkReason(why) ?? (running >= RUNNING_MAX && "Two actions are still running. Try again when one has finished.");
  if (form.error) return redraw();
  form.running = true;
  running += 1;
  redraw();
  const result = await form.action.run({ by: ACTOR, why }).catch(failure);
  form.running = false;
  running -= 1;
  session.polls.refresh();
  if (current !== form) {
    notify(result.tone === "bad" ? { tone: "bad", message: [h("b", {}, form.action.title), " ", result.message] } : result, form.owner);
  } else if (result.tone === "bad") {
    form.error = result.message;
  } else {
    closeDialog();
    notify(result, form.owner);
  }
  redraw();
}

/**
 * @param {unknown} thrown
 * @returns {Notice}
 */
function failure(thrown) {
  const error = ApiError.from(thrown);
  if (error.code === "SUPERSEDED") {
    return { tone: "bad", message: "The instance has registered again since this dialog opened. Check its new record before you repeat the action." };
  }
  const outcome = error.hadNoEffect ? "Nothing was changed." : "The change may have taken effect, so check before you repeat it.";
  return { tone: "bad", message: `${explain(error)} ${outcome}` };
}

export function dialog() {
  const form = current;
  if (form?.owner !== session) return undefined;
  const { action } = form;
  // A browser may close a dialog without a cancel event.
  const onclose = () => current === form && cancel();
  return h("dialog", { class: "card", "aria-labelledby": "dialog-title", "aria-describedby": "dialog-effect", oncancel: cancel, onclose },
    h("form", { class: "fields", novalidate: true, onsubmit: submit },
      h("h2", { id: "dialog-title" }, action.title),
      h("p", { id: "dialog-effect", class: "dim" }, action.effect),
      action.fields?.(),
      h("label", { key: "reason", class: "field" },
        h("span", {}, "Reason"),
        h("input", { required: true, readonly: form.running, autocomplete: "off", oninput: (event) => (form.why = event.target.value) })),
      form.running && action.progress?.(),
      form.error && h("p", { key: "error", class: "banner bad", role: "alert" }, form.error),
      h("div", { key: "buttons", class: "buttons" },
        button(form.running ? "Continue in background" : "Cancel", cancel),
        h("button", { class: action.dangerous ? "danger" : "primary", "aria-disabled": String(form.running) }, form.running ? "Working…" : action.verb))));
}

/**
 * @param {string} label
 * @param {boolean} checked
 * @param {(checked: boolean) => void} change
 */
export function checkbox(label, checked, change) {
  return h("label", { key: label, class: "check" }, h("input", { type: "checkbox", checked, onchange: (event) => {
    change(event.target.checked);
    redraw();
  } }), label);
}
