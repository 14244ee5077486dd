// Ends a session, or the delay of a lock.

/** @import { Holder } from "../views/keys.js" */
import { call, path } from "../data/api.js";
import { duration } from "../format.js";
import { text } from "../views/parts.js";
import { confirmAction } from "./dialog.js";

/**
 * @param {Holder} holder
 * @param {string} key One of its locks.
 */
export function endSession({ id, name, consul, ttlMs = 0, lockDelayMs = 0 }, key) {
  const delayMs = consul ? lockDelayMs : Math.max(ttlMs, lockDelayMs);
  const then = delayMs > 0 ? `They stay unavailable for ${duration(delayMs)}, so that its client has time to stop.` : "Other sessions can acquire them at once.";
  confirmAction({
    title: ["End the session ", text(name ?? id), "?"],
    effect: ["The session loses the lock ", text(key), ` and its other locks. ${then}`],
    verb: "End session",
    dangerous: true,
    async run(cause) {
      const { found } = await call(`${path`sessions/${id}`}?${new URLSearchParams(cause)}`, { method: "DELETE" });
      return { tone: "good", message: ["The session ", text(name ?? id), found ? " has ended." : " had already ended."] };
    },
  });
}

/** @param {string} key */
export function endDelay(key) {
  confirmAction({
    title: ["End the delay of ", text(key), "?"],
    effect: "Another session can then acquire the lock at once. Make sure that its last holder has stopped.",
    verb: "End delay",
    dangerous: true,
    async run(cause) {
      const { found } = await call("locks/end-wait", { method: "POST", body: { key, ...cause } });
      return { tone: "good", message: ["The delay of ", text(key), found ? " has ended." : " had already ended."] };
    },
  });
}
