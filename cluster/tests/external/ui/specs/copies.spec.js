// Workers, missing copies, routes without an instance, restarts, and the output of a failed deploy.

import { spawn } from "node:child_process";
import { join } from "node:path";
import { Cluster, ONE_NODE } from "../cluster.js";
import { HOSTILE, checkAccessibility, escaped, expect, follow, open, region, row, test } from "../fixtures.js";

let cluster;
const supervisors = [];

test.beforeEach(async () => {
  cluster = await Cluster.start(ONE_NODE);
});

test.afterEach(async () => {
  for (const supervisor of supervisors.splice(0)) supervisor.kill("SIGKILL");
  await cluster.stop();
});

/** Runs a worker of `jobs`, of which only v1 works. */
function startWorker(host) {
  const command = "registryctl run jobs --follow --version v1 --port none --ready-after 1s --restart always --capture --host".split(" ");
  const script = '[ {version} = v1 ] && exec sleep 300; printf "Traceback:\\n  %s\\nKeyError: %s\\n" "$TEXT" "$SECRET_KEY"; exit 3';
  const env = { PATH: process.env.PATH, REGISTRY_ENDPOINTS: cluster.nodes[0].url, STATE_DIRECTORY: join(cluster.dir, host), TEXT: HOSTILE, SECRET_KEY: "sesame" };
  supervisors.push(spawn(process.env.CLUSTER, [...command, host, "--", "sh", "-c", script], { env, stdio: "ignore" }));
}

test("a worker is listed with its deploys, and its lost host is named", async ({ page }) => {
  for (const host of ["127.0.0.2", "127.0.0.3"]) startWorker(host);
  await open(page, cluster.nodes[0]);
  await expect(row(page, "jobs")).toContainText(/ok.*2 of 2 workers ready.*v1/);
  await expect(page.locator(".tiles")).toContainText("none needs attention");

  await cluster.api("POST", "/v1/services/jobs/restart", { hold_ms: 1000 });
  await open(page, cluster.nodes[0], "deploys/jobs");
  await expect(page.locator(".heading .pill")).toHaveText("restarted");
  await expect(page.locator(".heading").getByRole("button")).toHaveCount(0);
  await cluster.api("POST", "/v1/services/jobs/deploys", { version: "v2" });
  await expect(page.locator(".heading .pill")).toHaveText("rolled back");
  await expect(region(page, "Last output").locator("pre")).toHaveText(`Traceback:\n  ${HOSTILE.replace("\u202E", "\uFFFD")}\nKeyError: [masked]`);
  await checkAccessibility(page, "deploy-output");

  supervisors[1].kill("SIGKILL");
  await open(page, cluster.nodes[0]);
  await expect(row(page, "jobs")).toContainText(/degraded.*127\.0\.0\.3: its supervisor is stopped.*1 of 2 workers/);
  await expect(page.locator(".tiles")).toContainText("1 needs attention");
  await follow(row(page, "jobs").getByRole("link"));
  await expect(row(region(page, "Hosts"), "127.")).toHaveText([/0\.3no ready copy.*0 of 1/, /0\.2ready.*1 of 1/]);
  await checkAccessibility(page, "worker");

  await cluster.run("kill", "node-1");
  await cluster.run("start", "node-1");
  await page.reload();
  await expect(row(region(page, "Hosts"), "127.0.0.3")).toHaveText(/unknown.*\? of 1/);
  await expect(row(region(page, "Hosts"), "127.0.0.3")).toHaveText(/no ready copy.*0 of 1/);
});

test("a job is listed with its runs, and a failed run is named", async ({ page }) => {
  const command = ["registryctl", "run", "report", "--schedule", "0 0 29 2 *", "--host", "127.0.0.2", "--", "false"];
  const env = { PATH: process.env.PATH, REGISTRY_ENDPOINTS: cluster.nodes[0].url };
  supervisors.push(spawn(process.env.CLUSTER, command, { env, stdio: "ignore" }));
  await open(page, cluster.nodes[0]);
  await expect(row(page, "report")).toContainText(/ok.*no run yet · next run/);

  await cluster.api("POST", "/v1/services/report/job/runs", {});
  await expect(row(page, "report")).toContainText(/failing.*run 1.*exited with 1.*last run .*, failed/);
  await follow(row(page, "report").getByRole("link"));
  await expect(page.locator(".heading")).toContainText("schedule 0 0 29 2 *");
  await checkAccessibility(page, "job");
});

test("services without instances are listed with their problems, as text", async ({ page }) => {
  await cluster.api("PUT", "/v1/services/shop/routes", { routes: ["shop.example.com"] });
  await open(page, cluster.nodes[0]);
  await expect(row(page, "shop")).toContainText(/failing.*no balancer is connected/);
  const report = { host: HOSTILE, seq: 1, knownRevision: 99, copies: [{ version: "v1", state: "FAILED", detail: HOSTILE }] };
  await expect(async () => {
    await cluster.api("PUT", `/v1/services/${encodeURIComponent(HOSTILE)}/followers/one`, report);
    await expect(row(page, "no ready copy")).toContainText(escaped(`${HOSTILE}: ${HOSTILE}`), { timeout: 3000 });
  }).toPass();
  await expect(page.locator(".tiles")).toContainText("2 need attention");
  await checkAccessibility(page, "missing-copies");
  await follow(row(region(page, "All services"), "no ready copy").getByRole("link"));
  await expect(region(page, "Hosts")).toContainText(escaped(HOSTILE));
  await checkAccessibility(page, "missing-copies-service");
});
