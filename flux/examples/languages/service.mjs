// A service that registers, watches its peers, calls `pay`, and drains on SIGTERM.

import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import http from "node:http";
import https from "node:https";
import process, { env } from "node:process";
import { text as readText } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const nodes = env.REGISTRY_ENDPOINTS || env.REGISTRY_URL || "http://127.0.0.1:8081";
let endpoints = nodes.split(/[, ]/).filter(Boolean);
const service = env.SERVICE_NAME || "example";
// How long open requests may take once the instance drains.
const deadlineMs = 30_000;
// How long a drain waits for a registry that does not answer. An election takes less.
const outageMs = 10_000;
// After this much of that wait, the health check fails, so that callers leave anyway.
const unhealthyMs = 2000;
// No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
const timeoutMs = 3000;

async function token() {
  if (env.REGISTRY_TOKEN || !env.REGISTRY_TOKEN_FILE) return env.REGISTRY_TOKEN;
  const text = await readFile(env.REGISTRY_TOKEN_FILE, "utf8");
  return text.replace(/#.*/g, "").match(/\S+/)?.[0];
}

/**
 * Reads the token and the CA for each call, because both can be rotated. `fetch` has no option for a CA.
 * @param {string} method
 * @param {URL} url
 * @param {object} [body]
 * @returns {Promise<http.IncomingMessage>}
 */
async function send(method, url, body) {
  const secret = await token();
  const ca = env.REGISTRY_CA_FILE ? await readFile(env.REGISTRY_CA_FILE) : undefined;
  const options = { method, ca, signal: AbortSignal.timeout(timeoutMs) };
  return new Promise((resolve, reject) => {
    const request = (url.protocol === "https:" ? https : http).request(url, options, resolve).on("error", reject);
    if (secret) request.setHeader("Authorization", `Bearer ${secret}`);
    request.setHeader("Content-Type", "application/json").end(JSON.stringify(body));
  });
}

/**
 * Sends a call to the node that answered last, or else to the others.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<any>}
 */
async function call(method, path, body) {
  const failures = [];
  for (const endpoint of endpoints) {
    try {
      const response = await send(method, new URL(path, endpoint), body);
      const status = Number(response.statusCode);
      const text = await readText(response);
      if (status < 300) {
        endpoints = [endpoint, ...endpoints.filter((other) => other !== endpoint)];
        return JSON.parse(text);
      }
      failures.push(`${endpoint}: ${text}`);
      if (status < 500 && status !== 429) break;
    } catch (error) {
      failures.push(`${endpoint}: ${String(error)}`);
    }
  }
  throw new Error(failures.join("; "));
}

/** Returns the address at which the balancers reach this host. */
async function ownAddress() {
  if (env.ADDRESS && !["0.0.0.0", "::"].includes(env.ADDRESS)) return env.ADDRESS;
  if (env.FLUX_HOST_ADDRESS) return env.FLUX_HOST_ADDRESS;
  for (const endpoint of endpoints) {
    // Connecting a UDP socket selects a route and sends nothing.
    const probe = createSocket("udp4");
    probe.connect(1, new URL(endpoint).hostname);
    const address = await once(probe, "connect").then(() => probe.address().address, () => "");
    probe.close();
    if (address) return address;
  }
  throw new Error("no IPv4 route to the registry; set FLUX_HOST_ADDRESS");
}

/**
 * Leaves out a version that is on trial, on standby or rolled back.
 * @param {{status: string, version?: string}} instance
 * @param {{deploy?: {phase: string, oldVersion: string, stopFirst?: boolean}, traffic?: Record<string, number>}} settings
 */
function isCallable({ status, version = "" }, { deploy, traffic }) {
  if (status !== "UP") return false;
  if (deploy && deploy.phase !== "FINISHING" && !deploy.stopFirst) return version === deploy.oldVersion;
  return !traffic || Boolean(traffic[version]);
}

/** Prints the URLs of the instances to call, after each change. */
async function watch() {
  /** @type {Map<string, {url: string, status: string, version?: string}>} */
  const instances = new Map();
  let position = "&history=none";
  let printed = "";
  for (;;) {
    try {
      // The history position lets a registry that was rolled back send a reset.
      const { updates, history } = await call("GET", `/v1/watch?service=${service}&wait=1s${position}`);
      const { settings } = await call("GET", `/v1/services/${service}/settings`);
      for (const { header, reset, events } of updates) {
        if (reset?.first) instances.clear();
        for (const instance of reset?.instances ?? []) instances.set(instance.id, instance);
        for (const { kind, instance } of events?.events ?? []) {
          if (kind === "PUT") instances.set(instance.id, instance);
          else instances.delete(instance.id);
        }
        const since = header.revision ?? "0"; // a string, omitted while it is 0
        position = `&clusterId=${header.clusterId}&since=${since}&history=${encodeURIComponent(history || "none")}`;
      }
      const up = [...instances.values()].filter((instance) => isCallable(instance, settings));
      const line = ["up:", ...up.map(({ url }) => url).sort()].join(" ");
      if (line !== printed) console.log(line);
      printed = line;
    } catch (error) {
      console.error("watch failed:", String(error));
      await sleep(1000);
    }
  }
}

/** Calls `pay` through this host's balancer, which picks an instance and retries. */
async function callPay() {
  if (!env.PAY_URL) throw new Error("PAY_URL is not set");
  const response = await fetch(`${env.PAY_URL}/`, { signal: AbortSignal.timeout(deadlineMs) });
  const text = await response.text();
  if (!response.ok) throw new Error(`status ${response.status}`);
  return text;
}

let unhealthyAt = Infinity;
const stop = new AbortController();
process.on("SIGTERM", () => stop.abort()).on("SIGINT", () => stop.abort());

// The server responds to every path, including the balancers' check of /health.
const server = http.createServer((request, response) => {
  /** @type {(status: number, text: string) => void} */
  const respond = (status, text) => {
    // A balancer that misses the drain must not reuse a connection that is about to close.
    if (stop.signal.aborted) response.setHeader("Connection", "close");
    response.writeHead(status).end(text);
  };
  if (request.url === "/health" && performance.now() > unhealthyAt) {
    respond(503, "stopping\n");
    return;
  }
  const body = request.url === "/pay" ? callPay() : Promise.resolve("hello from Node.js\n");
  body.then(
    (text) => respond(200, text),
    (error) => respond(502, `cannot call pay: ${String(error)}\n`),
  );
});
const host = await ownAddress();
await once(server.listen(Number(env.PORT || 0), env.ADDRESS || host), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
const path = `/v1/instances/${service}-${host.replaceAll(":", "-")}-${port}`;
// Limits each call to this registration.
let regRev = "";

/** Sends a heartbeat, or registers if there is no lease. */
async function renew() {
  if (regRev) {
    try {
      await call("POST", `${path}/heartbeat?regRev=${regRev}`);
      return;
    } catch (error) {
      if (!String(error).includes("LEASE_LOST")) throw error;
    }
  }
  const url = host.includes(":") ? `http://[${host}]:${port}` : `http://${host}:${port}`;
  const metadata = { "flux-deadline": `${deadlineMs / 1000}s` };
  const { instance } = await call("PUT", path, { service, url, ttlMs: 10_000, metadata });
  regRev = instance.regRev;
  console.log("registered", url);
}

/** Returns whether every balancer has confirmed that it has no request. */
async function drain() {
  let answered = performance.now();
  let end = answered + deadlineMs;
  const forceAt = end;
  while (performance.now() < Math.min(end, answered + outageMs)) {
    unhealthyAt = answered + unhealthyMs;
    try {
      await renew();
      // With a longer deadlineMs, the call would block for the service's minDrain.
      const body = { regRev, deadlineMs: 500, force: answered > forceAt };
      const { outcome, unconfirmed, lost } = await call("POST", `${path}/drain`, body);
      answered = performance.now();
      // A lost balancer may still send requests.
      if (outcome === "CONFIRMED" && !lost) return true;
      // The waits for minReady and minDrain do not count against the deadline.
      if (outcome === "BUDGET_NOT_MET" || unconfirmed?.[0].name === "minDrain") end = answered + deadlineMs;
    } catch (error) {
      console.error("drain failed:", String(error));
    }
    await sleep(500);
  }
  return false;
}

void watch();
while (!stop.signal.aborted) {
  await renew().catch((error) => console.error("registration failed:", String(error)));
  await sleep(3000, null, { signal: stop.signal }).catch(() => {});
}

if (regRev) console.log("drain:", (await drain()) ? "CONFIRMED" : "not confirmed");
server.close();
const finished = await Promise.race([once(server, "close"), sleep(deadlineMs, false)]);
if (!finished) console.error("requests are still open at the deadline");
if (regRev) {
  await call("DELETE", `${path}?regRev=${regRev}`).catch((error) => console.error("deregistration failed:", String(error)));
}
process.exit();
