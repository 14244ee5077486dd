// Polls the state of each service. The leader derives it, and the page has no rules of its own for what is well.

/** @import { Polled } from "./polls.js" */
/** @import { Instance } from "./types.js" */
import { duration, words } from "../format.js";
import { call } from "./api.js";
import { addressOf } from "./pauses.js";
import { session } from "./session.js";

/**
 * @typedef {{
 *   cause: string, state: string, message: string, remedy?: string, hosts?: string[], instances?: string[], output?: string,
 * }} Problem
 */
/** @typedef {{ schedule?: string, nextMs?: string, runs?: { state: string, startedMs?: string }[] }} Job */
/** @typedef {{ service: string, state: string, problems?: Problem[], alertsOff?: boolean, job?: Job }} ServiceState */

/**
 * @param {string} [service] Reads only this one, with the last output of a program that has crashed.
 * @returns {Polled<Map<string, ServiceState>>}
 */
export const pollStates = (service = "") => session.polls.get(`states ${service}`, { everyMs: 2000, load: () => load(service) });

/** @param {string} service */
async function load(service) {
  /** @type {Map<string, ServiceState>} */
  const states = new Map();
  let after = "";
  do {
    /** @type {{ services?: ServiceState[], next?: string }} */
    const page = await call(`service-states?${new URLSearchParams({ service, after })}`);
    for (const state of page.services ?? []) states.set(state.service, state);
    after = page.next ?? "";
  } while (after);
  return states;
}

/**
 * Returns the state of `service`, which is unknown unless the leader has just reported it.
 * @param {Polled<Map<string, ServiceState>>} polled
 * @param {string} service
 * @returns {ServiceState}
 */
export function stateIn({ data, at, isOld }, service) {
  const last = data?.get(service);
  if (last && !isOld) return last;
  const problem = last?.problems?.[0];
  const message = last && `${duration(Date.now() - at)} ago, it was ${words(last.state)}${problem ? `: ${problem.message}` : ""}`;
  return { service, state: "UNKNOWN", problems: message ? [{ cause: "NEW_LEADER", state: "UNKNOWN", message }] : [], job: last?.job };
}

/**
 * Returns the worst problem of its service that concerns `instance`.
 * @param {Instance} instance
 */
export function problemOf(instance) {
  const { problems = [] } = stateIn(pollStates(), instance.service);
  return problems.find(({ cause, hosts = [], instances = [] }) =>
    instances.includes(instance.id) || (cause === "HANG" && hosts.includes(addressOf(instance))));
}
