// A service's output and its restart button, with the grants that they need.

import { spawn } from "node:child_process";
import { appendFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { Cluster, ONE_NODE } from "../cluster.js";
import { HOSTILE, button, checkAccessibility, confirm, expect, follow, open, region, test } from "../fixtures.js";

// The browser does not know the cluster's CA.
test.use({ ignoreHTTPSErrors: true });

let cluster;
const supervisors = [];

test.beforeEach(async () => {
  cluster = await Cluster.start(["--secure", ...ONE_NODE]);
});

test.afterEach(async () => {
  for (const supervisor of supervisors.splice(0)) supervisor.kill("SIGKILL");
  await cluster.stop();
});

/** Runs `script` as a worker of `jobs`. */
function startWorker(host, script) {
  const command = "registryctl run jobs --port none --ready-after 1s --restart always --host".split(" ");
  const env = {
    PATH: process.env.PATH, STATE_DIRECTORY: join(cluster.dir, host), SECRET_KEY: "sesame",
    REGISTRY_ENDPOINTS: cluster.nodes[0].url, REGISTRY_TOKEN: cluster.rootToken, REGISTRY_CA_FILE: join(cluster.dir, "security/ca.pem"),
  };
  supervisors.push(spawn(process.env.CLUSTER, [...command, host, "--", "sh", "-c", script], { env, stdio: "ignore" }));
}

async function signIn(page, name, ...grants) {
  const { token } = await cluster.api("POST", "/v1/tokens", { name, grants });
  await open(page, cluster.nodes[0], "services/jobs");
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await expect(region(page, "Hosts")).toBeVisible();
}

test("the output of a crashing host is shown first, and new lines arrive once and as text", async ({ page }) => {
  const file = join(cluster.dir, "lines");
  await writeFile(file, `${HOSTILE}\nbell\x07 \x1b[31mred\x1b[0m\nhalf`);
  startWorker("127.0.0.2", `exec tail -f ${file}`);
  startWorker("127.0.0.3", 'echo "KeyError: $SECRET_KEY"; exit 1');
  await expect.poll(async () => (await cluster.api("GET", "/v1/placements")).placements?.map(({ problem }) => Boolean(problem))).toEqual([false, true]);
  await signIn(page, "reader", "read:jobs", "logs:jobs");
  const output = region(page, "Output");
  await expect(output).toContainText("| KeyError: [masked]");
  await expect(button(page, "Restart")).toHaveCount(0);

  await output.getByRole("combobox").selectOption("127.0.0.2");
  const lines = output.locator(".line").filter({ hasText: "jobs-1 |" }).locator("> bdi");
  const first = [HOSTILE.replace("\u202E", "\uFFFD"), "bell\uFFFD red"];
  await expect(lines).toHaveText([...first, "half"]);
  await expect(output.locator("img")).toHaveCount(0);
  await appendFile(file, " a line\nlast\n");
  await expect(lines).toHaveText([...first, "half a line", "last"]);

  const print = (count) => appendFile(file, Array.from({ length: count }, (_, index) => `line ${index}\n`).join(""));
  // Enough lines to scroll. The check takes long with many more.
  await print(20);
  await expect(lines.last()).toHaveText("line 19");
  await checkAccessibility(page, "output");

  await print(300);
  await expect(lines.last()).toHaveText("line 299");
  await expect(output.locator(".line")).toHaveCount(200);
  await lines.last().evaluate((line) => line.closest(".card").scrollIntoView());
  await expect(lines.last()).toBeInViewport();

  supervisors[0].kill("SIGKILL");
  await expect(output).toContainText("The supervisor on this host does not respond.");
  await expect(lines.last()).toHaveText("line 299");
});

test("a token with the grant deploy restarts a service, and does not read its output", async ({ page }) => {
  startWorker("127.0.0.2", "echo private; exec sleep 300");
  await expect.poll(async () => (await cluster.api("GET", "/v1/placements")).placements?.[0].ready).toBe(1);
  const denied = [];
  page.on("response", (response) => response.status() === 403 && denied.push(response.url()));
  await signIn(page, "deployer", "deploy:jobs", "logs:other");
  await expect(region(page, "Output")).toContainText("a token that has the grant logs:jobs");

  await button(page, "Restart").click();
  await checkAccessibility(page, "restart");
  await confirm(page, "new settings");
  await follow(page.getByRole("link", { name: "See its progress" }));
  await expect(page.locator(".heading .pill")).toHaveText("restarted", { timeout: 40_000 });
  await expect(page.locator(".facts")).toContainText(/by web interface.*new settings/);
  expect(denied).toEqual([]);
});
