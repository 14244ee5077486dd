// Describes changes to instances, for the history and the list of recent changes.

/** @import { Child } from "../dom.js" */
/** @import { Change, Instance } from "../data/types.js" */
import { foreign, stateOf } from "../data/health.js";
import { h } from "../dom.js";
import { toNumber, words } from "../format.js";
import { clock, joined, link, note, pill, statusPill, text } from "./parts.js";

/** @type {(keyof Instance)[]} */
const COMPARED = ["service", "url", "version", "zone", "weight", "healthPath", "ttlMs", "host", "port", "tags", "metadata"];

/**
 * @param {Change} change
 * @returns {{ state: Child, summary: string }}
 */
function describe({ event: { kind, instance }, previous }) {
  if (kind === "EXPIRE") return { state: pill("bad", "expired"), summary: foreign(instance)?.isPersistent ? "had a critical check for too long" : "sent no heartbeat within its TTL" };
  if (kind === "DELETE") return { state: pill("calm", "removed"), summary: "deregistered" };
  const state = statusPill(instance);
  if (!previous) return { state, summary: "registered" };
  if (previous.regRev === instance.regRev) {
    const [before, now] = [foreign(previous), foreign(instance)];
    if (now && before?.reason !== now.reason) return { state, summary: now.reason ?? "all checks are passing" };
    return { state, summary: stateOf(previous) === stateOf(instance) ? "a check changed" : `status changed from ${words(stateOf(previous))}` };
  }
  /** @type {(value: unknown) => string | undefined} */
  const canonical = (value) => JSON.stringify(typeof value === "object" ? Object.entries(value ?? {}).sort() : value);
  const changed = COMPARED.filter((field) => canonical(previous[field]) !== canonical(instance[field]));
  return { state, summary: changed.length > 0 ? `registered again with new ${changed.join(", ")}` : "registered again" };
}

/**
 * @param {Change[]} changes
 * @param {{ named: boolean }} options Whether each entry names its instance.
 */
export function changeLog(changes, { named }) {
  return h("ol", { class: "log" }, changes.map((change) => {
    const { revision, kind, instance, cause = {} } = change.event;
    const { state, summary } = describe(change);
    return h("li", { key: `${revision} ${kind} ${instance.id}` },
      clock(toNumber(cause.atMs)),
      h("span", { class: "state" }, state),
      h("span", { class: "what" },
        named && [link("instances", instance.id), " "],
        summary,
        cause.why && [": ", h("q", {}, text(cause.why))],
        note(joined(cause.by && ["by ", text(cause.by)], cause.identity && ["authenticated as ", text(cause.identity)], `revision ${revision}`))));
  }));
}
