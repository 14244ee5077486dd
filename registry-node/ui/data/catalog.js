// The page's copy of the catalog. Each change costs little, because order and counts are kept up to date.

/** @import { Instance, Status } from "./types.js" */
import { compareNames } from "../format.js";
import { stateOf } from "./health.js";

/** @typedef {Record<Status | "UNHEALTHY" | "total", number>} Counts */

/** @returns {Counts} */
export const noInstances = () => ({ UP: 0, UNHEALTHY: 0, DRAINING: 0, MAINTENANCE: 0, total: 0 });

/** A set of instances in id order. */
export class Group {
  /** @type {Instance[]} */
  instances = [];
  counts = noInstances();
  /** @type {Map<string, Counts>} */
  versions = new Map();

  /** @param {Instance} instance */
  add(instance) {
    this.instances.splice(this.#position(instance.id), 0, instance);
    this.#count(instance, 1);
  }

  /** @param {Instance} instance A member of the group. */
  remove(instance) {
    this.instances.splice(this.#position(instance.id), 1);
    this.#count(instance, -1);
  }

  /** @param {string} id */
  #position(id) {
    let [low, high] = [0, this.instances.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (compareNames(this.instances[middle].id, id) < 0) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /**
   * @param {Instance} instance
   * @param {number} change
   */
  #count(instance, change) {
    const { version = "" } = instance;
    const ofVersion = this.versions.get(version) ?? noInstances();
    for (const counts of [this.counts, ofVersion]) {
      counts[stateOf(instance)] += change;
      counts.total += change;
    }
    if (ofVersion.total > 0) this.versions.set(version, ofVersion);
    else this.versions.delete(version);
  }
}

export class Catalog {
  /** @type {Map<string, Instance>} */
  byId = new Map();
  /** @type {Map<string, Group>} */
  services = new Map();
  all = new Group();

  /** @param {Instance} instance */
  put(instance) {
    this.remove(instance.id);
    const service = this.services.get(instance.service) ?? new Group();
    this.services.set(instance.service, service);
    this.byId.set(instance.id, instance);
    service.add(instance);
    this.all.add(instance);
  }

  /** @param {string} id */
  remove(id) {
    const instance = this.byId.get(id);
    const service = instance && this.services.get(instance.service);
    if (!instance || !service) return;
    this.byId.delete(id);
    service.remove(instance);
    this.all.remove(instance);
    if (service.counts.total === 0) this.services.delete(instance.service);
  }
}

/** @type {WeakMap<Instance, string>} */
const searchTexts = new WeakMap();

/**
 * Returns whether the record contains each of the lower-case `terms`.
 * @param {Instance} instance
 * @param {string[]} terms
 */
export function matches(instance, terms) {
  if (terms.length === 0) return true;
  let text = searchTexts.get(instance);
  if (text === undefined) {
    const { id, service, url, version, zone, tags = [], metadata = {} } = instance;
    const pairs = Object.entries(metadata).map(([key, value]) => `${key}=${value}`);
    text = [id, service, url, version, zone, ...tags, ...pairs].join(" ").toLowerCase();
    searchTexts.set(instance, text);
  }
  return terms.every((term) => text.includes(term));
}
