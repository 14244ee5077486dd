// The state of a host's daily backup.

/** @import { Child } from "../dom.js" */
/** @import { Backup } from "../data/backups.js" */
/** @import { Host } from "../data/hosts.js" */
import { toNumber } from "../format.js";
import { clock, code, note, pill } from "./parts.js";

/** The same as in `registryctl doctor` and in the alert `BackupOld`. */
const AGE_MS_MAX = 36 * 3_600_000;

/**
 * @param {Backup} backup
 * @param {Host} host Without its time of joining, the page cannot tell a backup from the join.
 * @returns {Child}
 */
export function backupState({ atMs, failed }, { joinedAtMs }) {
  // The metric has whole seconds.
  const hasNone = Boolean(joinedAtMs) && atMs <= toNumber(joinedAtMs);
  const last = note(hasNone ? "None yet" : [joinedAtMs ? "last at " : "last backup or join at ", clock(atMs)]);
  if (failed) return [pill("bad", "failed"), last, note("On the host, ", code("journalctl -u flux-backup"), " has the error.")];
  if (Date.now() - atMs > AGE_MS_MAX) {
    return [pill("warn", "overdue"), last, note("Run ", code("registryctl backup"), " on the host, and check flux-backup.timer.")];
  }
  if (hasNone) return [pill("calm", "None yet"), note("joined at ", clock(atMs))];
  return [joinedAtMs ? pill("good", "on schedule") : pill("calm", "not overdue"), last];
}
