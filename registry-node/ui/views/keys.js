// The keys, the held and the delayed locks, and one key with its value.

/** @import { Child } from "../dom.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { Column, Page } from "./parts.js" */
import { endDelay, endSession } from "../actions/locks.js";
import { administersCluster, endsSession } from "../data/grants.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { bytes, duration, integer, toNumber } from "../format.js";
import { currentRoute, href, setQuery } from "../router.js";
import { paged, searchBox } from "./list.js";
import { button, card, code, empty, heading, joined, note, pill, table, text, whenLoaded } from "./parts.js";

/**
 * @typedef {object} Entry
 * @property {string} key
 * @property {string} [value] Base64.
 * @property {number} [valueBytes]
 * @property {string} [flags]
 * @property {string} createRev
 * @property {string} modRev
 * @property {string} [session]
 */
/** @typedef {{ id: string, name?: string, host?: string, owner?: string, ttlMs?: number, lockDelayMs?: number, consul?: boolean }} Holder */
/**
 * @typedef {object} Lock A held lock has a holder, and a delayed one has a delay.
 * @property {string} key
 * @property {string} [fence]
 * @property {Holder} [holder]
 * @property {number} [delayMs]
 * @property {string} [sinceMs]
 * @property {number} [waiters]
 * @property {string[]} [waiterNames]
 */
/** @typedef {{ entries?: Entry[], nextPageToken?: string, storeBytes?: string, storeBytesMax?: string }} KeyList */
/** @typedef {{ locks?: Lock[], delayed?: Lock[], nextPageToken?: string, recoveryWaitMs?: number }} LockList */

const EVERY_MS = 2000;
const LOCKS_SHOWN = 50;
const VALUE_BYTES_SHOWN = 64 * 1024;

/**
 * @param {string} path
 * @param {Record<string, string>} query
 */
const poll = (path, query) => session.polls.get(`${path}?${new URLSearchParams(query)}`, { everyMs: EVERY_MS });

/** @param {{ key: string }} row */
const keyLink = ({ key }) => h("a", { href: href("keys", key) }, text(key));

/** @param {LockList} list */
const allLocks = ({ locks = [], delayed = [] }) => [...locks, ...delayed].sort((a, b) => (a.key < b.key ? -1 : 1));

/** @returns {Page} */
export function keysPage() {
  const prefix = currentRoute().query.get("q") ?? "";
  /** @type {Polled<KeyList>} */
  const keys = poll("keys", { prefix, keysOnly: "true" });
  /** @type {Polled<LockList>} */
  const held = poll("locks", { prefix });
  const facts = keys.data && `The store holds ${bytes(toNumber(keys.data.storeBytes))} of ${bytes(toNumber(keys.data.storeBytesMax))}.`;
  return {
    title: "Keys",
    content: [
      heading("Keys", { facts, actions: searchBox("Search by prefix") }),
      card("Locks", null, whenLoaded(held, (list) => locksContent(list, prefix))),
      card("All keys", null, whenLoaded(keys, ({ entries = [], nextPageToken }) => entries.length > 0 || prefix
        ? [paged(entries, "key", keysTable), nextPageToken && empty("More keys exist. Search to find one.")]
        : empty("No key exists. Add one with ", code("registryctl kv put KEY VALUE"), "."))),
    ],
  };
}

/**
 * @param {LockList} list
 * @param {string} prefix
 * @returns {Child}
 */
function locksContent(list, prefix) {
  const { nextPageToken, recoveryWaitMs = 0 } = list;
  const locks = allLocks(list);
  return [
    recoveryWaitMs > 0 && h("p", { key: "wait", class: "stale" },
      `No lock is granted for up to ${duration(recoveryWaitMs)} after the cluster's recovery. Once all earlier holders have stopped, run `,
      code("registryctl kv end-wait"), "."),
    locks.length > 0 ? locksTable(locks.slice(0, LOCKS_SHOWN)) : empty(prefix ? "No lock with this prefix is held." : "No lock is held."),
    (nextPageToken || locks.length > LOCKS_SHOWN) && empty("More locks exist. Search to find one."),
  ];
}

/**
 * @param {string} key
 * @returns {Page}
 */
export function keyPage(key) {
  /** @type {Polled<KeyList>} A key is the first of those that start with it. */
  const found = poll("keys", { prefix: key, keysOnly: "true", pageSize: "1" });
  const entry = found.data?.entries?.find((it) => it.key === key);
  const lock = allLocks(poll("locks", { prefix: key }).data ?? {}).find((it) => it.key === key);
  // A value may be a secret, so the page reads it only on request.
  const isShown = currentRoute().query.has("value");
  const toggle = button(isShown ? "Hide value" : "Show value", () => setQuery({ value: isShown ? "" : "1" }));
  const facts = entry && joined(bytes(entry.valueBytes ?? 0), `revision ${entry.modRev}`, `created at revision ${entry.createRev}`, entry.flags && `flags ${entry.flags}`);
  return {
    title: key,
    content: [
      heading(key, { trail: [h("a", { href: href("keys") }, "Keys")], state: entry?.session && pill("busy", "held"), facts }),
      lock && card("Lock", null, locksTable([lock])),
      card("Value", entry && toggle, whenLoaded(found, () => {
        if (!entry) return empty("This key does not exist.");
        return isShown ? valueOf(entry) : empty("The value is hidden.");
      })),
    ],
  };
}

/**
 * @param {Entry} entry
 * @returns {Child}
 */
function valueOf({ key, modRev }) {
  /** @type {Polled<{ entry?: Entry }>} */
  const polled = session.polls.get(`key?${new URLSearchParams({ key })}`, { everyMs: 60_000, version: modRev });
  return whenLoaded(polled, ({ entry }) => {
    const all = atob(entry?.value ?? "");
    if (!all) return empty("The value is empty.");
    const isCut = all.length > VALUE_BYTES_SHOWN;
    const remedy = ["Read it with ", code("registryctl kv get"), "."];
    try {
      const start = Uint8Array.from(all.slice(0, VALUE_BYTES_SHOWN), (byte) => byte.charCodeAt(0));
      const shown = new TextDecoder("utf-8", { fatal: true }).decode(start, { stream: isCut });
      return [h("div", { class: "body" }, h("pre", {}, shown)), isCut && empty("The value is longer. ", remedy)];
    } catch {
      return empty("The value is not text. ", remedy);
    }
  });
}

/** @param {Entry[]} entries */
function keysTable(entries) {
  return table(entries, ({ key }) => key, [
    { title: "Key", kind: "id", cell: (entry) => [keyLink(entry), entry.session && [" ", pill("busy", "held")]] },
    { title: "Size", kind: "n", cell: ({ valueBytes = 0 }) => bytes(valueBytes) },
    { title: "Revision", kind: "n", cell: ({ modRev }) => modRev },
  ]);
}

/** @param {Lock[]} locks */
function locksTable(locks) {
  /** @type {Column<Lock>[]} */
  const columns = [
    { title: "Lock", kind: "id", cell: keyLink },
    { title: "Holder", kind: "wide", cell: holderCell },
    { title: "Age", kind: "n", cell: ({ sinceMs }) => (sinceMs ? duration(Date.now() - toNumber(sinceMs)) : "–") },
    { title: "TTL", kind: "n", cell: ({ holder }) => (holder?.ttlMs ? duration(holder.ttlMs) : "–") },
    { title: "Fencing number", kind: "n", cell: ({ fence }) => fence ?? "–" },
    { title: "Waiters", cell: waitersCell },
  ];
  if (locks.some(actionButton)) columns.push({ title: "Actions", kind: "end", cell: actionButton });
  return table(locks, ({ key }) => key, columns);
}

/** @param {Lock} lock */
function holderCell({ holder, delayMs = 0 }) {
  if (!holder) return [pill("warn", "delayed"), note(`Unavailable for ${duration(delayMs)} after its last holder`)];
  const { id, name, host, owner, consul } = holder;
  return [text(name ?? id), note(joined(host && text(host), owner && ["token ", text(owner)], consul && "Consul's API"))];
}

/** @param {Lock} lock */
function waitersCell({ waiters = 0, waiterNames = [] }) {
  const unnamed = waiters - waiterNames.length;
  return [integer(waiters), waiterNames.length > 0 && note(joined(...waiterNames.map(text), unnamed > 0 && `${integer(unnamed)} more`))];
}

/**
 * Returns nothing if the token lacks the grant for the action.
 * @param {Lock} lock
 */
function actionButton({ key, holder }) {
  if (!(holder ? endsSession(session.identity, holder.owner) : administersCluster(session.identity))) return undefined;
  const label = holder ? "End session" : "End delay";
  return h("button", { key: label, type: "button", "aria-label": `${label}: ${key}`, onclick: () => (holder ? endSession(holder, key) : endDelay(key)) }, label);
}
