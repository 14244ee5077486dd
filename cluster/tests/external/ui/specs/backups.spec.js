// The hosts' daily backups, in the view of a cluster that `registryctl init` has set up.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { checkAccessibility, expect, open, region, row, test } from "../fixtures.js";

// The browser does not know the cluster's CA.
test.use({ ignoreHTTPSErrors: true });

/** The ports of a host are fixed, so each has its own loopback address. */
const address = (last) => [127, (process.pid >> 8) & 255, process.pid & 255, last].join(".");

let dir;
let node;

/** Runs a command on the host whose files are in the directory `host`, and returns its result. */
async function registryctl(host, line) {
  const flags = ["--root", join(dir, host), "--timeout", "20s", "-o", "json"];
  const env = { PATH: process.env.PATH, HOME: dir };
  const { stdout } = await promisify(execFile)(process.env.CLUSTER, ["registryctl", ...flags, ...line.split(" ")], { env });
  return JSON.parse(stdout);
}

test.beforeEach(async () => {
  dir = await mkdtemp(join(tmpdir(), "flux-ui-"));
  await registryctl("alpha", `init --name alpha --address ${address(251)} --http-port 18080`);
  const env = { REGISTRY_AUDIT_LOG: join(dir, "audit.log") };
  node = spawn(process.env.CLUSTER, ["node", "--config", join(dir, "alpha/etc/flux/registry-node.yaml")], { env, stdio: "ignore" });
});

test.afterEach(async () => {
  if (node?.kill("SIGKILL")) await once(node, "exit");
  await rm(dir, { recursive: true, force: true });
});

test("a failed backup and an overdue one are named", async ({ page }) => {
  const { invitation } = await registryctl("alpha", "invite --roles services");
  await registryctl("beta", `join ${invitation} --name beta --address ${address(252)}`);
  await registryctl("alpha", "backup");
  await writeFile(join(dir, "beta/etc/flux/backup.yaml"), "copyCommand: exit 1\n");
  await expect(registryctl("beta", "backup")).rejects.toThrow("copyCommand");

  const { token } = await registryctl("alpha", "token create reader --grant read");
  await open(page, { url: `https://${address(251)}:8081` }, "cluster");
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  const hosts = row(region(page, "Daily backups"), /alpha|beta/);
  await expect(hosts).toHaveText([/^alphaon schedule/, /^betafailed.*journalctl -u flux-backup/]);
  await checkAccessibility(page, "backups");

  await page.clock.setFixedTime(Date.now() + 37 * 3_600_000);
  await expect(hosts).toHaveText([/^alphaoverdue/, /^betafailed/]);
});
