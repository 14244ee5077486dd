// A cluster for one test, with supervised programs, and the check that all interfaces give a service the same state.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { promisify } from "node:util";
import { Cluster } from "./cluster.js";
import { test as base, expect, open, region, row } from "./fixtures.js";

/** Responds with 200 on $PORT. It never responds to /hang, and prints an error and exits with 3 at /crash. */
const PROGRAM = `require("http").createServer(({ url }, response) => {
  if (url === "/crash") { console.error("KeyError: price"); process.exit(3); }
  if (url !== "/hang") response.end();
}).listen(process.env.PORT)`;

/** The severity in `doctor` of each state that has a finding. */
const SEVERITIES = { failing: "problem", degraded: "problem", warning: "warning" };

class Site {
  supervisors = [];

  constructor(cluster) {
    this.cluster = cluster;
    this.node = cluster.nodes[0];
    this.env = { PATH: process.env.PATH, HOME: cluster.dir, REGISTRY_ENDPOINTS: cluster.nodes.map(({ url }) => url).join(",") };
  }

  /** Runs the program under `registryctl run SERVICE FLAGS`, and returns its instance once the balancers have it. */
  async run(service, flags, env = {}) {
    const command = ["registryctl", "run", service, "--capture", "--host", "127.0.0.1", ...flags.split(" "), "--", process.execPath, "-e", PROGRAM];
    const child = spawn(process.env.CLUSTER, command, { env: { ...this.env, ...env, STATE_DIRECTORY: join(this.cluster.dir, service) }, stdio: ["ignore", "ignore", "pipe"] });
    const supervisor = { child, exited: once(child, "exit"), log: "" };
    child.stderr.on("data", (chunk) => (supervisor.log += chunk));
    this.supervisors.push(supervisor);
    await expect.poll(() => supervisor.log).toContain("ready: confirmed");
    return { ...(await this.instanceOf(service)), pid: Number(/started process (\d+)/.exec(supervisor.log)[1]) };
  }

  async instanceOf(service) {
    return (await this.cluster.api("GET", `/v1/instances?service=${service}`)).instances?.find(({ status }) => status === "UP");
  }

  /** Runs a command, and returns its exit code and its output. */
  async registryctl(line) {
    const done = await promisify(execFile)(process.env.CLUSTER, ["registryctl", ...line.split(" ")], { env: this.env }).catch((error) => error);
    return { code: done.code ?? 0, out: done.stdout };
  }

  /** Sends a request for `host` through the first balancer, and returns its status, or 0 after two seconds. */
  async visit(host, path = "/") {
    const response = await this.cluster.client.get(this.cluster.balancers[0].url + path, { headers: { host }, timeout: 2000 }).catch(() => undefined);
    return response?.status() ?? 0;
  }

  /** Waits until the page, `services`, `doctor` and the metric all give `service` this state, for this cause and message. */
  async expectState(page, service, state, cause = "", message = "") {
    await open(page, this.node);
    await expect(async () => {
      const listed = JSON.parse((await this.registryctl("services -o json")).out).services.find(({ name }) => name === service);
      const [first] = listed.problems;
      expect([listed.state, first?.cause ?? ""]).toEqual([state, cause]);
      expect(first?.message ?? "").toMatch(message);

      const { findings } = JSON.parse((await this.registryctl("doctor -o json")).out);
      const own = findings.filter((finding) => finding.message.startsWith(cause === "no_balancer" ? "no balancer" : `${service}: `));
      expect(own[0]?.severity).toEqual(SEVERITIES[state]);
      expect(own[0]?.message ?? "").toMatch(message);

      const metrics = await Promise.all(this.cluster.nodes.map(({ url }) => this.cluster.client.get(`${url}/metrics`).then((reply) => reply.text(), () => "")));
      expect(metrics.join("").split("\n")).toContain(`registry_service_state{cause="${cause}",service="${service}",state="${state}"} 1`);

      const cell = row(region(page, "All services"), new RegExp(`^${service}`)).getByRole("cell").nth(1);
      await expect(cell.locator(".pill")).toHaveText(state, { timeout: 3000 });
      await expect(cell).toContainText(message, { timeout: 3000 });
    }).toPass({ timeout: 45_000 });
  }
}

export const test = base.extend({
  /** Starts a cluster with these numbers of nodes and balancers. */
  start: async ({}, use) => {
    let site;
    await use(async (nodes = 1, balancers = 1) => {
      site = new Site(await Cluster.start(["--nodes", String(nodes), "--balancers", String(balancers), "--backends", "0"]));
      return site;
    });
    for (const { child } of site.supervisors) child.kill("SIGKILL");
    await Promise.all(site.supervisors.map(({ exited }) => exited));
    await site.cluster.stop();
  },
});
