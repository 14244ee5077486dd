// Reads the metadata keys that the registry adds to an instance registered through Consul's or Eureka's API.

/** @import { Instance } from "./types.js" */

/** @type {Map<string | undefined, string>} */
const PROTOCOLS = new Map([["consul", "Consul"], ["eureka", "Eureka"]]);
const READ_ONLY = ["flux.protocol", "flux.health", "flux.health-reason", "flux.status", "flux.persistent", "flux.missed-ttl"];

/**
 * Returns the API that registered the instance and the state of its checks, or undefined for a native instance.
 * @param {Instance} instance
 */
export function foreign({ metadata = {} }) {
  const protocol = PROTOCOLS.get(metadata["flux.protocol"]);
  if (!protocol) return undefined;
  return {
    protocol,
    health: metadata["flux.health"],
    reason: /** @type {string | undefined} */ (metadata["flux.health-reason"]),
    isUnhealthy: "flux.status" in metadata,
    isPersistent: "flux.persistent" in metadata,
  };
}

/**
 * Returns the status to show. The API reports an instance that is up but has a critical check as draining.
 * @param {Instance} instance
 */
export const stateOf = (instance) => (foreign(instance)?.isUnhealthy ? "UNHEALTHY" : instance.status);

/**
 * Returns whether an instance is up although one of its checks warns.
 * @param {Instance} instance
 */
export const warns = (instance) => instance.status === "UP" && foreign(instance)?.health === "warning";

/**
 * Returns the metadata without the read-only keys.
 * @param {Instance} instance
 */
export function ownMetadata(instance) {
  const pairs = Object.entries(instance.metadata ?? {});
  return foreign(instance) ? pairs.filter(([key]) => !READ_ONLY.includes(key)) : pairs;
}
