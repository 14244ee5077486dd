// Polls the result of each host's last daily backup, which a node reports in its metrics.

/** @import { Polled } from "./polls.js" */
import { readMetrics } from "./api.js";
import { session } from "./session.js";

/** The metrics grow with the catalog, and a backup happens once a day. */
const INTERVAL_MS = 60_000;

/**
 * @typedef {object} Backup
 * @property {string} host
 * @property {number} atMs The time of the last backup, or of the host's join if it has made none.
 * @property {boolean} failed Whether the last attempt has failed.
 */

/**
 * @param {number} hosts The number of hosts. When it changes, the metrics are read at once.
 * @returns {Polled<Backup[]>}
 */
export const pollBackups = (hosts) => session.polls.get("backups", { everyMs: INTERVAL_MS, version: hosts, load });

async function load() {
  const metrics = await readMetrics();
  /** @param {string} name */
  const byHost = (name) => {
    const samples = metrics.matchAll(new RegExp(`^${name}\\{host="(.*)"\\} (\\d+)$`, "gm"));
    return new Map([...samples].map(([, host, value]) => [host, Number(value)]));
  };
  const failed = byHost("registry_host_backup_failed");
  return [...byHost("registry_host_backup_timestamp_seconds")].map(([host, seconds]) => ({ host, atMs: seconds * 1000, failed: failed.get(host) === 1 }));
}
