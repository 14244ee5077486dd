// Runs a cluster of hosts for the browser tests. `registryctl init` and `join` write each host's files below a directory.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFile, mkdtemp, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { request } from "@playwright/test";
import { test as base, button, open, region } from "./fixtures.js";

const REPORT_INTERVAL_MS = 300;

class Hosts {
  /** The address of each host, by name. */
  addresses = {};
  #processes = [];
  #reporters = [];
  #isStopping = false;

  /** Sets up the host `alpha` and starts its node. */
  async init() {
    this.dir = await mkdtemp(join(tmpdir(), "flux-ui-"));
    await this.registryctl("alpha", "init", ...this.#flagsOfNew("alpha"));
    this.url = `https://${this.addresses.alpha}:8081`;
    this.rootToken = (await readFile(this.path("alpha", "etc/flux/registry/root.token"), "utf8")).trim();
    this.client = await request.newContext({ ignoreHTTPSErrors: true, extraHTTPHeaders: { authorization: `Bearer ${this.rootToken}` } });
    this.#startNode("alpha");
    // The command waits for the node.
    await this.registryctl("alpha", "hosts");
  }

  /** Adds a host, and starts its node if it has one. */
  async join(host, roles) {
    const { invitation } = await this.registryctl("alpha", "invite", "--roles", roles);
    await this.registryctl(host, "join", invitation, ...this.#flagsOfNew(host));
    if (roles.includes("node")) this.#startNode(host);
  }

  /** The ports of a host are fixed, so each has its own loopback address. */
  #flagsOfNew(host) {
    this.addresses[host] = [127, (process.pid >> 8) & 255, process.pid & 255, 240 + Object.keys(this.addresses).length].join(".");
    return ["--name", host, "--address", this.addresses[host], "--http-port", "18080"];
  }

  path(host, file) {
    return join(this.dir, host, file);
  }

  /** Runs a command on a host, and returns its result. */
  async registryctl(host, ...command) {
    const flags = ["--root", join(this.dir, host), "--timeout", "20s", "-o", "json"];
    const env = { PATH: process.env.PATH, HOME: this.dir };
    return JSON.parse((await promisify(execFile)(process.env.CLUSTER, ["registryctl", ...flags, ...command], { env })).stdout);
  }

  /** Starts a program of `cluster`, which runs until the end of the test. */
  start(command, env = {}) {
    const child = spawn(process.env.CLUSTER, command, { env: { PATH: process.env.PATH, ...env }, stdio: "ignore" });
    this.#processes.push({ child, exited: once(child, "exit") });
    return child;
  }

  #startNode(host) {
    this.start(["node", "--config", this.path(host, "etc/flux/registry-node.yaml")], { REGISTRY_AUDIT_LOG: this.path(host, "audit.log") });
  }

  /** Starts a host's balancer, with `settings` added to its configuration. */
  async startBalancer(host, settings = "") {
    const config = this.path(host, "etc/flux/balancer.yaml");
    await appendFile(config, settings);
    return this.start(["balancer", "--config", config]);
  }

  /**
   * Stands in for a balancer beside keepalived, which needs root. It reports the result's `notice` about `address`, and
   * is silent while there is none.
   */
  async reportAs(name, address, notice) {
    const [id, balancer] = [`${name}-stand-in`, { notice }];
    const { header: { clusterId } } = await this.api("PUT", `/v1/balancers/${id}`, { name });
    const report = async () => {
      for (let seq = 1; !this.#isStopping; seq++) {
        const notices = [JSON.stringify({ kind: "floating", address, ...balancer.notice })];
        if (balancer.notice) await this.api("POST", "/v1/reports", { acknowledgement: { id, clusterId, seq }, features: ["feed"], notices });
        await sleep(REPORT_INTERVAL_MS);
      }
    };
    this.#reporters.push(report());
    return balancer;
  }

  /** Calls the REST API of `alpha`, and returns the JSON of a successful response. */
  async api(method, path, data) {
    const response = await this.client.fetch(this.url + path, { method, data });
    if (!response.ok()) throw new Error(`${method} ${path}: ${response.status()} ${await response.text()}`);
    return response.json();
  }

  /** Writes the row of a host's drain. Unlike `hosts drain`, this waits for nothing. */
  writeDrain(host, fields) {
    const value = Buffer.from(JSON.stringify({ addresses: [this.addresses[host]], ...fields })).toString("base64");
    return this.api("POST", "/v1/tables/pauses/rows", { writes: [{ key: `\t${host}`, value }] });
  }

  /** Opens a view with a new token that has `grants`. */
  async signIn(page, view, ...grants) {
    const { token } = await this.api("POST", "/v1/tokens", { name: `user-${crypto.randomUUID().slice(0, 4)}`, grants });
    if (page.url().startsWith(this.url)) await button(page, "Sign out").click();
    await open(page, this, view);
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
  }

  async stop() {
    this.#isStopping = true;
    await Promise.allSettled(this.#reporters);
    await this.client?.dispose();
    for (const { child } of this.#processes) child.kill("SIGKILL");
    await Promise.all(this.#processes.map(({ exited }) => exited));
    await rm(this.dir, { recursive: true, force: true, maxRetries: 10 });
  }
}

export const test = base.extend({
  // The browser does not know the cluster's CA.
  ignoreHTTPSErrors: true,

  /** A new cluster with the host `alpha`, whose balancer does not run yet. */
  hosts: async ({}, use) => {
    const hosts = new Hosts();
    try {
      await hosts.init();
      await use(hosts);
    } finally {
      await hosts.stop();
    }
  },
});

/** Returns the row of a host in the table of hosts. */
export const hostRow = (page, host) => region(page, "Hosts").getByRole("row").filter({ has: page.locator("td.id").getByText(host, { exact: true }) });

export const hostCell = (page, host, column) => hostRow(page, host).locator(`td[data-label="${column}"]`);
