// The list of deploys, the page of one, and its buttons.

import { HOSTILE, button, checkAccessibility, confirm, escaped, expect, follow, open, region, row, test } from "../fixtures.js";

test("a manual deploy is promoted, and then rolled back", async ({ page, cluster, register }) => {
  const service = "released";
  const old = await register("released-1", { service, version: "v1" });
  await cluster.api("POST", `/v1/services/${service}/deploys`, { version: "v2", steps: [50], holdMs: 100, manual: true, why: HOSTILE });
  await open(page, cluster.nodes[0], "deploys");
  await expect(row(page, service)).toContainText(/starting.*Waiting for an instance of v2/);
  const added = await register("released-2", { service, version: "v2" });
  await cluster.api("POST", `${added.path}/wait`, {});
  await expect(row(page, service)).toContainText(/waiting at 50%.*v2 failed 0 of 0 requests.*the deploy is manual/);
  await checkAccessibility(page, "deploy-list");

  await open(page, cluster.nodes[0], "services?state=needs+attention");
  await expect(row(page, service)).toContainText(/^releasedwarningdeploy 1, to v2, waits because/);
  await checkAccessibility(page, "deploy-waiting");

  await open(page, cluster.nodes[0], `services/${service}`);
  await expect(region(page, "Versions and traffic")).toContainText("the deploy sets the shares");
  await follow(page.getByRole("link", { name: "deploying v2" }));
  await expect(page.locator(".facts")).toContainText(escaped(HOSTILE));
  await expect(row(region(page, "Phases"), /\d/)).toHaveText([/^starting/, /^trial50%/, /^step50%.*now/]);
  await expect(row(region(page, "Hosts"), "127.0.0.1")).toContainText("ready");
  await expect(region(page, "Barriers")).toContainText("Put released-2 in rotation");
  await checkAccessibility(page, "deploy");

  await button(page, "Promote").click();
  await confirm(page, "looks fine");
  await expect(page.locator(".heading .pill")).toHaveText("promoted, not judged");
  await expect(region(page, "Result")).toContainText(new RegExp(`promoted by web interface: looks fine.*to stop: ${old.id}`));

  await open(page, cluster.nodes[0], `services/${service}`);
  await expect(page.locator(".heading .pill")).toHaveText("ok");
  await open(page, cluster.nodes[0], `deploys/${service}`);
  await button(page, "Roll back").click();
  await confirm(page, "it is not");
  await expect(page.locator(".heading .pill")).toHaveText("returned");
  await expect(page.locator(".facts")).toContainText("the recorded version is v1");
  await expect(page.locator(".heading").getByRole("button")).toHaveCount(0);
});

test("a rollback shows its evidence", async ({ page, cluster, register }) => {
  const service = "unreleased";
  await register("unreleased-1", { service, version: "v1" });
  await cluster.api("POST", `/v1/services/${service}/deploys`, { version: "v2", startTimeoutMs: 1000 });
  await open(page, cluster.nodes[0], `deploys/${service}`);
  await expect(page.locator(".heading .pill.bad")).toHaveText("rolled back");
  await expect(region(page, "Result")).toContainText("waited 1 s for an instance of v2");
  await checkAccessibility(page, "deploy-rolled-back");
});
