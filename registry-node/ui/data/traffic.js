// Polls the rate, failures and latency that the balancers have counted.

/** @import { Polled } from "./polls.js" */
import { session } from "./session.js";

/**
 * @typedef {{
 *   attempts?: string, failures?: string, rate?: number, failureShare?: number, failing?: boolean, p95Ms?: number,
 * }} TrafficSummary
 */
/** @typedef {{ atMs: string, attempts?: string, failures?: string, p95Ms?: number }} TrafficPoint */
/** @typedef {{ version?: string, summary: TrafficSummary, history?: TrafficPoint[] }} VersionTraffic */
/**
 * @typedef {{
 *   service: string, summary: TrafficSummary, versions?: VersionTraffic[],
 *   instances?: { id: string, summary: TrafficSummary }[],
 * }} ServiceTraffic
 */
/** @typedef {{ services?: ServiceTraffic[], sinceMs: string, nowMs: string, stepMs: number }} TrafficList */

/**
 * Polls the history of one service, or the summaries of all. Both name the failing instances.
 * @param {string} [service]
 * @returns {Polled<TrafficList>}
 */
export function pollTraffic(service) {
  return session.polls.get(service ? `traffic?${new URLSearchParams({ service, history: "true" })}` : "traffic", { everyMs: 2000 });
}

/**
 * Returns the traffic of one service or of all, by name. It is empty while it is unavailable.
 * @param {string} [service]
 * @returns {Map<string, ServiceTraffic>}
 */
export function traffic(service) {
  const { data, isOld } = pollTraffic(service);
  const services = isOld ? [] : (data?.services ?? []);
  return new Map(services.map((entry) => [entry.service, entry]));
}
