// A service that registers, watches its peers, calls `pay`, and drains on SIGTERM.

import { once } from "node:events";
import { createServer } from "node:http";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";

let endpoints = (process.env.REGISTRY_ENDPOINTS ?? "http://127.0.0.1:8081").split(",");
const token = process.env.REGISTRY_TOKEN;
const address = process.env.ADDRESS ?? "127.0.0.1";
const payUrl = process.env.PAY_URL;
const service = "example";
// No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
const timeoutMs = 3000;

/**
 * Sends a call to the node that answered last, or else to the others.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<any>}
 */
async function call(method, path, body) {
  const headers = new Headers({ "Content-Type": "application/json" });
  if (token) headers.set("Authorization", `Bearer ${token}`);
  let failure = "";
  for (const endpoint of endpoints) {
    try {
      const signal = AbortSignal.timeout(timeoutMs);
      const response = await fetch(endpoint + path, { method, headers, body: JSON.stringify(body), signal });
      if (response.ok) {
        endpoints = [endpoint, ...endpoints.filter((other) => other !== endpoint)];
        return await response.json();
      }
      failure = await response.text();
      if (response.status < 500) break;
    } catch (error) {
      failure = `${endpoint}: ${String(error)}`;
    }
  }
  throw new Error(failure);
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
  let position = "";
  let printed = "";
  for (;;) {
    try {
      const { updates } = await call("GET", `/v1/watch?service=${service}&wait=1s${position}`);
      const { settings } = await call("GET", `/v1/services/${service}/settings`);
      for (const { header, reset, events } of updates) {
        if (reset?.first) instances.clear();
        for (const instance of reset?.instances ?? []) instances.set(instance.id, instance);
        for (const { kind, instance } of events?.events ?? []) {
          if (kind === "PUT") instances.set(instance.id, instance);
          else instances.delete(instance.id);
        }
        position = `&clusterId=${header.clusterId}&since=${header.revision ?? 0}`;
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
  if (!payUrl) throw new Error("PAY_URL is not set");
  const response = await fetch(`${payUrl}/`, { signal: AbortSignal.timeout(10_000) });
  const text = await response.text();
  if (!response.ok) throw new Error(`status ${response.status}`);
  return text;
}

// The server responds to every path, including the balancers' check of /health.
const server = createServer((request, response) => {
  const body = request.url === "/pay" ? callPay() : Promise.resolve("hello from Node.js\n");
  body.then(
    (text) => response.end(text),
    (error) => response.writeHead(502).end(`cannot call pay: ${String(error)}\n`),
  );
});
await once(server.listen(0, address), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
const path = `/v1/instances/node-${address}-${port}`;
let regRev = "";
let draining = false;

async function register() {
  const body = { service, url: `http://${address}:${port}`, ttlMs: 10_000 };
  const { instance } = await call("PUT", path, body);
  regRev = instance.regRev;
  console.log("registered", body.url);
}

/** @param {AbortSignal} signal Ends the loop. */
async function sendHeartbeats(signal) {
  while (await sleep(3000, true, { signal }).catch(() => false)) {
    await call("POST", `${path}/heartbeat?regRev=${regRev}`)
      .catch((error) => (String(error).includes("LEASE_LOST") && !draining ? register() : Promise.reject(error)))
      .catch((error) => console.error("heartbeat failed:", String(error)));
  }
}

/** Waits until no balancer has a request. Ignores minReady after 30 s. */
async function drain() {
  draining = true;
  let outcome = "";
  for (let second = 0; second < 60 && outcome !== "CONFIRMED"; second++) {
    ({ outcome } = await call("POST", `${path}/drain`, { regRev, deadlineMs: 1000, force: second >= 30 }));
  }
  console.log("drain:", outcome);
}

const stop = new Promise((resolve) => process.on("SIGTERM", resolve).on("SIGINT", resolve));
await register();
const renewing = new AbortController();
const heartbeats = sendHeartbeats(renewing.signal);
void watch();

await stop;
await drain();
server.close();
renewing.abort();
await heartbeats; // none may follow the deregistration
await call("DELETE", `${path}?regRev=${regRev}`);
process.exit();
