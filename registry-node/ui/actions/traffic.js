// Changes the traffic shares of a service.

/** @import { Counts } from "../data/catalog.js" */
/** @import { BarrierResult } from "../data/types.js" */
import { call, path } from "../data/api.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { integer } from "../format.js";
import { redraw } from "../redraw.js";
import { text } from "../views/parts.js";
import { checkbox, confirmAction } from "./dialog.js";

/** The registry stores shares for at most this many versions. */
const VERSIONS_MAX = 32;
const APPLY_DEADLINE_MS = 5000;

/**
 * @param {string} service
 * @param {{ version: string, counts: Counts, share: number | undefined }[]} versions
 */
export function changeShares(service, versions) {
  const isSplit = versions.some(({ share }) => share !== undefined);
  const rows = versions.map(({ version, counts, share }) => ({ version, up: counts.UP, entered: String(share ?? "") }));
  const total = () => rows.reduce((sum, { entered }) => sum + (Number(entered) || 0), 0);
  const stored = () => JSON.stringify([...session.settings.shares(service)].sort());
  const shown = stored();
  let clear = false;
  confirmAction({
    title: ["Change the traffic shares of ", text(service), "?"],
    effect: "Shares apply to routes that name the service without a version. A version with no healthy instance gives its share to the others.",
    verb: "Apply shares",
    fields: () => h("div", { key: "shares", class: "shares" },
      rows.map((row) => h("label", { key: row.version },
        h("span", { class: "grow" }, h("b", {}, text(row.version)), " ", h("span", { class: "dim" }, `${integer(row.up)} up`)),
        h("input", { inputmode: "numeric", placeholder: "0", autocomplete: "off", disabled: clear, value: row.entered, oninput: (event) => {
          row.entered = event.target.value;
          redraw();
        } }),
        "%")),
      !clear && h("p", { class: total() === 100 ? "dim" : "is-warn", role: "status" }, `Total: ${total()}% of 100%`),
      isSplit && checkbox("Remove the shares and use all versions", clear, (checked) => (clear = checked))),
    check() {
      if (stored() !== shown) return "The shares have been changed since this dialog opened. Cancel, and look at the new ones.";
      if (clear) return undefined;
      const wrong = rows.find(({ entered }) => !/^\s*\d{0,3}\s*$/.test(entered));
      if (wrong) return `The share of ${wrong.version} is "${wrong.entered}". Enter a whole number from 0 to 100.`;
      return total() === 100 ? undefined : `The shares add up to ${total()}%. Make them add up to 100%.`;
    },
    async run(cause) {
      const kept = rows.filter(({ entered }) => rows.length <= VERSIONS_MAX || Number(entered) > 0);
      const change = clear ? { clearTraffic: true } : { traffic: Object.fromEntries(kept.map(({ version, entered }) => [version, Number(entered)])) };
      const { settingsRevision } = await call(path`services/${service}/settings`, { method: "PATCH", body: { ...change, ...cause } });
      const wait = { settingsRevision, deadlineMs: APPLY_DEADLINE_MS, ...cause };
      /** @type {BarrierResult | undefined} */
      const applied = await call("settings/wait", { method: "POST", body: wait }).catch(() => undefined);
      const saved = ["The traffic shares of ", text(service), clear ? " were removed." : " were changed."];
      return applied?.outcome === "CONFIRMED" && !applied.lost
        ? { tone: "good", message: saved }
        : { tone: "warn", message: [saved, " Not every balancer has confirmed the change; see the cluster view."] };
    },
  });
}
