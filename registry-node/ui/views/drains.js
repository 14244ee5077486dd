// The drain of a host, as the views of the cluster, a service and an instance show it.

/** @import { Drain } from "../data/pauses.js" */
/** @import { Instance } from "../data/types.js" */
import { pollHosts } from "../data/hosts.js";
import { addressOf, isDrainedWithHost, pollPauses } from "../data/pauses.js";
import { h } from "../dom.js";
import { lastOperand } from "../format.js";
import { clock, code, joined, note, pill, text } from "./parts.js";

/**
 * Returns the name and the drain of the host that has `address`, as far as the token may read them.
 * @param {string} address
 */
export function hostAt(address) {
  const drain = [...(pollPauses().data?.drains.values() ?? [])].find(({ addresses }) => addresses.includes(address));
  return { name: drain?.host ?? pollHosts().data?.find((host) => host.address === address)?.name, drain };
}

/** @param {Drain} drain */
const origin = ({ by, atMs, why }) => joined(by && ["by ", text(by)], atMs > 0 && clock(atMs), why && h("q", {}, text(why)));

/** @param {Drain | undefined} drain Undefined if the token may not read it. */
export const drainedState = (drain) => [pill("warn", "drained"), drain && note(origin(drain))];

/**
 * Says how to end the maintenance, if the drain of the instance's host is its cause.
 * @param {Instance} instance
 */
export function drainBanner(instance) {
  if (!isDrainedWithHost(instance)) return undefined;
  const { name, drain } = hostAt(addressOf(instance));
  return h("p", { key: "drain", class: "banner drain" },
    h("b", {}, "This instance is in maintenance because its host ", name && [text(name), " "], "is drained. "),
    "To end the drain, run ", code(`registryctl hosts resume ${lastOperand(name ?? "NAME")}`), ".",
    drain && note("Drained ", origin(drain)));
}
