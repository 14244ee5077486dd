// The daily backups of the hosts that `init` and `join` have set up.

/** @import { Backup } from "../data/backups.js" */
import { pollBackups } from "../data/backups.js";
import { h } from "../dom.js";
import { compareNames } from "../format.js";
import { card, clock, code, note, pill, table, text, whenLoaded } from "./parts.js";

/** The same as in `registryctl doctor` and in the alert `BackupOld`. */
const AGE_MS_MAX = 36 * 3_600_000;

/** Returns nothing for a cluster without such hosts. */
export function backupsCard() {
  const polled = pollBackups();
  if (!polled.data?.length) return undefined;
  return card("Daily backups", h("span", { class: "dim hint push" }, "for a host without a backup, the time is when it joined"), whenLoaded(polled, (backups) =>
    table(backups.toSorted((a, b) => compareNames(a.host, b.host)), ({ host }) => host, [
      { title: "Host", kind: "id", cell: ({ host }) => text(host) },
      { title: "State", kind: "wide", cell: stateOf },
      { title: "Last backup", cell: ({ atMs }) => clock(atMs) },
    ])));
}

/** @param {Backup} backup */
function stateOf({ atMs, failed }) {
  if (failed) return [pill("bad", "failed"), note("On the host, ", code("journalctl -u flux-backup"), " has the error.")];
  if (Date.now() - atMs > AGE_MS_MAX) return [pill("warn", "overdue"), note("Run ", code("registryctl backup"), " on the host, and check flux-backup.timer.")];
  return pill("good", "on schedule");
}
