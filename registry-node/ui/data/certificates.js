// Reads the automatic certificates, and judges each name as `registryctl certs` does.

import { call } from "./api.js";
import { loadRows } from "./tables.js";

/** An attempt that is this late has no balancer to make it. */
const OVERDUE_MS = 15 * 60 * 1000;

/**
 * @typedef {object} Certificate
 * @property {string} key
 * @property {string} name
 * @property {"valid" | "ordering" | "failing" | "missing" | "unused" | "excluded"} state
 * @property {number} [expiresMs]
 * @property {number} [nextAttemptMs]
 * @property {string} [lastError]
 */

/** @typedef {{ kind: string, host?: string, id?: string, reason?: string, expiresMs?: number }} Notice */
/** @typedef {{ name: string, problems: Map<string, { kind: string, reason: string }>, notices: Map<string, Notice> }} Balancer */

/** @returns {Promise<Certificate[]>} */
export async function loadCertificates() {
  const [statuses, balancers] = await Promise.all([loadRows("certificates", "name/"), loadBalancers()]);
  const entries = [...statuses].map(([key, status]) => judge(key, status, balancers));
  const used = new Set(entries.filter(({ state }) => state !== "unused").map(({ name }) => name));
  /** @type {Certificate[]} */
  const missing = balancers.flatMap(({ problems, notices }) => [...problems]
    .filter(([name]) => name.includes("."))
    .map(([name, { reason }]) => ({ key: name, name, state: "missing", lastError: notices.has(`ordering ${name}`) ? undefined : reason })));
  /** @type {Certificate[]} */
  const excluded = balancers.flatMap(({ notices }) => [...notices.values()]
    .filter(({ kind }) => kind === "excludedHost")
    .map(({ host = "", reason }) => ({ key: `excluded/${host}`, name: host, state: "excluded", lastError: reason })));
  for (const entry of [...missing, ...excluded]) {
    if (!used.has(entry.name)) entries.push(entry);
    used.add(entry.name);
  }
  return entries.filter(({ name, state }) => state !== "unused" || !used.has(name));
}

/** @returns {Promise<Balancer[]>} The running balancers that have `acme`. */
async function loadBalancers() {
  /** @type {{ reports?: { participant: any, tables?: any[], problems?: any[], notices?: string[] }[] }} */
  const { reports = [] } = await call("reports?table=certificates&topic=certificates");
  return reports
    .filter(({ participant, tables = [] }) => participant.state !== "LOST" && tables.some(({ table }) => table === "certificates"))
    .map(({ participant, problems = [], notices = [] }) => ({
      name: participant.name,
      problems: new Map(problems.map((problem) => [problem.key, problem])),
      notices: new Map(notices.map((json) => JSON.parse(json)).map((notice) => [`${notice.kind} ${notice.host ?? notice.id}`, notice])),
    }));
}

/**
 * @param {string} key
 * @param {any} status
 * @param {Balancer[]} balancers
 * @returns {Certificate}
 */
function judge(key, status, balancers) {
  const [now, name] = [Date.now(), key.split("/")[1]];
  const files = balancers.flatMap(({ notices }) => notices.get(`expiringFile ${name}`)?.expiresMs ?? []);
  const issuedMs = status.certificate?.expires_ms;
  const expiresMs = files.length > 0 ? Math.max(issuedMs ?? 0, Math.min(...files)) : issuedMs;
  const unused = `unusedCertificate ${key.slice("name/".length)}`;
  if (balancers.length > 0 && balancers.every(({ notices }) => notices.has(unused))) return { key, name, state: "unused", expiresMs };
  const [reported] = balancers.flatMap(({ name: balancer, problems, notices }) => {
    const problem = problems.get(name);
    const failure = notices.get(`blockedRenewal ${name}`) ?? (problem?.kind === "FAILED" ? problem : undefined);
    return failure ? [`${balancer}: ${failure.reason}`] : [];
  });
  const overdue = !status.holder && status.next_attempt_ms + OVERDUE_MS < now;
  const lastError = reported ?? status.last_error
    ?? (overdue ? "no balancer has made the attempt; either none runs, or many names wait for the authority's order limit" : undefined);
  const busy = status.holder || status.forced;
  const held = lastError ? "failing" : "valid";
  const state = busy && !lastError ? "ordering" : expiresMs >= now ? held : "missing";
  return { key, name, state, expiresMs, nextAttemptMs: busy ? now : status.next_attempt_ms, lastError };
}
