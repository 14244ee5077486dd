// Transfers leadership.

/** @import { Member } from "../data/types.js" */
import { call } from "../data/api.js";
import { nodeName } from "../format.js";
import { text } from "../views/parts.js";
import { confirmAction } from "./dialog.js";

const TIMEOUT_MS = 30_000;

/** @param {Member} member */
export function transferLeadership(member) {
  const name = text(nodeName(member));
  confirmAction({
    title: ["Transfer leadership to ", name, "?"],
    effect: "Writes pause briefly, and the list of deploy barriers starts again. Traffic through the balancers is not affected.",
    verb: "Transfer leadership",
    async run(cause) {
      await call("cluster/leader", { method: "POST", body: { to: member.id, ...cause }, timeoutMs: TIMEOUT_MS });
      return { tone: "good", message: [name, " is now the leader."] };
    },
  });
}
