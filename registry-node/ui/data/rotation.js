// Interprets the balancers' summary, which describes each version once and lists only the instances that differ.

/** @import { Instance, RotationList, RotationSummary } from "./types.js" */
import { toNumber } from "../format.js";
import { session } from "./session.js";

/** @type {WeakMap<RotationList, RotationIndex>} */
const indexes = new WeakMap();

export class RotationIndex {
  /** @type {Map<string, { versions: RotationSummary[], notReady: RotationSummary[] }>} */
  #services = new Map();

  /** @param {RotationList} list */
  constructor({ header, versions = [], instances = [], more = false }) {
    this.revision = toNumber(header.revision);
    this.incomplete = more;
    this.instances = new Map(instances.map((summary) => [summary.instanceId, summary]));
    for (const summary of versions) this.service(summary.service).versions.push(summary);
    for (const summary of instances) {
      if (summary.exception?.state === "NOT_READY") this.service(summary.service).notReady.push(summary);
    }
  }

  /** @param {string} name */
  service(name) {
    const service = this.#services.get(name) ?? { versions: [], notReady: [] };
    this.#services.set(name, service);
    return service;
  }

  /**
   * Returns the instance's summary, "out" if it is not up and has no requests, or undefined if the list does not say.
   * @param {Instance} instance
   * @returns {RotationSummary | "out" | undefined}
   */
  of({ id, service, version, status, modRev }) {
    if (toNumber(modRev) > this.revision) return undefined;
    if (this.instances.has(id) || this.incomplete) return this.instances.get(id);
    return status === "UP" ? this.service(service).versions.find((summary) => summary.version === version) : "out";
  }

  /** @param {Instance} instance */
  isNotReady({ id }) {
    return this.instances.get(id)?.exception?.state === "NOT_READY";
  }
}

/**
 * Polls the summary of one service, or of all. Returns undefined while it is unavailable.
 * @param {string} [service]
 */
export function rotation(service) {
  const { data, isOld } = session.polls.get(service ? `rotation?${new URLSearchParams({ service })}` : "rotation");
  if (!data || isOld) return undefined;
  if (!indexes.has(data)) indexes.set(data, new RotationIndex(data));
  return indexes.get(data);
}
