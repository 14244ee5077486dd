// The hosts' daily backups.

import { writeFile } from "node:fs/promises";
import { checkAccessibility, expect } from "../fixtures.js";
import { hostCell, test } from "../hosts.js";

test("a missing backup, a failed one and an overdue one are named", async ({ page, hosts }) => {
  for (const host of ["beta", "gamma"]) await hosts.join(host, "services");
  // The metric cannot tell a backup in the second of the join from the join.
  const [{ joinedAtMs }] = (await hosts.api("GET", "/v1/hosts")).hosts;
  await expect.poll(Date.now).toBeGreaterThan(Number(joinedAtMs) + 1000);
  await hosts.registryctl("alpha", "backup");
  await writeFile(hosts.path("beta", "etc/flux/backup.yaml"), "copyCommand: exit 1\n");
  await expect(hosts.registryctl("beta", "backup")).rejects.toThrow("copyCommand");
  const backup = (host) => hostCell(page, host, "Backup");

  await hosts.signIn(page, "cluster", "read");
  await expect(backup("beta")).toHaveText(/^failed/);
  await expect(backup("gamma")).toContainText("join");
  await expect(backup("gamma")).not.toContainText("on schedule");

  await hosts.signIn(page, "cluster", "admin");
  await expect(backup("alpha")).toHaveText(/^on schedulelast at .*\d/);
  await expect(backup("beta")).toHaveText(/^failedNone yet.*journalctl -u flux-backup/);
  await expect(backup("gamma")).toHaveText(/^None yetjoined at .*\d/);
  await checkAccessibility(page, "backups");

  await page.clock.setFixedTime(Date.now() + 37 * 3_600_000);
  await expect(backup("alpha")).toHaveText(/^overduelast at/);
  await expect(backup("beta")).toHaveText(/^failed/);
  await expect(backup("gamma")).toHaveText(/^overdueNone yet/);
});
