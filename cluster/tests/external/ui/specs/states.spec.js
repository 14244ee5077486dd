// Trouble that the page, `services`, `doctor` and the metrics must all show in the same way.

import { button, checkAccessibility, confirm, expect, open, region, row } from "../fixtures.js";
import { test } from "../site.js";

const crash = (site, { url }) => site.cluster.client.get(`${url}/crash`).catch(() => {});

test("a crash that ends its supervisor keeps its status and its last lines, and the history names it", async ({ page, start }) => {
  const site = await start();
  const [followed, fixed] = [await site.run("shop", "--follow --version v1"), await site.run("blog", "--port auto --version v1")];
  await site.expectState(page, "shop", "ok");
  for (const instance of [followed, fixed]) await crash(site, instance);
  await site.expectState(page, "shop", "failing", "crash", "exited with 3, and its supervisor has exited");
  await site.expectState(page, "blog", "warning", "crash", "exited with 3");
  for (const service of ["shop", "blog"]) {
    await open(page, site.node, `services/${service}`);
    await expect(page.getByRole("group", { name: "Last output" })).toHaveText("KeyError: price");
    await expect(page.getByRole("main")).not.toContainText("flux-run@");
    expect((await site.registryctl(`logs ${service}`)).out).toContain("KeyError: price");
  }
  await checkAccessibility(page, "crash");
  await open(page, site.node, `instances/${encodeURIComponent(followed.id)}`);
  await expect(region(page, "History")).toContainText(/deregistered: crashed: exited with 3/);
});

test("the crash of an installed service names its unit", async ({ page, start }) => {
  const site = await start();
  await crash(site, await site.run("shop", "--follow --version v1", { FLUX_INSTALLED: "1" }));
  await site.expectState(page, "shop", "failing", "crash", "exited with 3");
  await open(page, site.node, "services/shop");
  await expect(region(page, "Problems")).toContainText("systemctl start flux-run@shop");
});

test("a program that keeps exiting has a warning while it runs", async ({ page, start }) => {
  const site = await start();
  await crash(site, await site.run("shop", "--follow --version v1 --restart always"));
  await site.expectState(page, "shop", "warning", "crash", "has crashed once in the last ten minutes: exited with 3");
  await crash(site, await site.instanceOf("shop"));
  await site.expectState(page, "shop", "warning", "crash", "has crashed 2 times");
});

test("a route without an instance is failing, and its requests count as failed", async ({ page, start }) => {
  const site = await start();
  await site.registryctl("service set shop --route shop.test --wait");
  await expect.poll(() => site.visit("shop.test")).toBe(503);
  for (let sent = 0; sent < 5; sent++) await site.visit("shop.test");
  await site.expectState(page, "shop", "failing", "no_instance", "the route shop.test/ has no instance");
  await expect(row(region(page, "All services"), "shop")).toContainText("100% failed");
  await open(page, site.node, "routes");
  await expect(row(page, "shop.test").locator(".pill.bad")).toHaveText("failing");
  await expect(row(page, "shop.test").locator(".pill.good")).toHaveCount(0);
});

test("requests that hang are not green, and neither is a stopped process", async ({ page, start }) => {
  const site = await start();
  const instance = await site.run("shop", "--follow --version v1 --route shop.test --route-timeout 1s");
  await site.visit("shop.test", "/hang");
  await site.expectState(page, "shop", "warning", "failed_requests", "1 of 1 requests failed");

  const frozen = await site.run("db", "--follow --version v1 --health-check tcp");
  process.kill(frozen.pid, "SIGSTOP");
  try {
    await site.expectState(page, "db", "failing", "hang", "a signal has stopped its process");
    await open(page, site.node, `instances/${encodeURIComponent(frozen.id)}`);
    await expect(page.locator(".heading .pill")).toHaveText("failing");
  } finally {
    process.kill(frozen.pid, "SIGCONT");
  }
  await open(page, site.node, `instances/${encodeURIComponent(instance.id)}`);
  await expect(page.locator(".heading .pill.good")).toHaveCount(0);
});

test("one silent balancer fails no route, and the loss of all has one banner", async ({ page, start }) => {
  const site = await start(1, 2);
  await site.run("shop", "--follow --version v1 --route shop.test");
  await site.run("blog", "--follow --version v1 --route blog.test");
  await site.cluster.run("kill", "lb-2");
  await open(page, site.node);
  await expect(page.locator(".tiles")).toContainText("1 not connected");
  await site.expectState(page, "shop", "ok");
  await open(page, site.node, "routes");
  await expect(button(page, "served 2")).toBeVisible();

  await site.cluster.run("kill", "lb-1");
  await site.expectState(page, "shop", "failing", "no_balancer", "no balancer is connected");
  await expect(region(page, "Outages").locator(".banner")).toHaveText([/^No balancer is connected/]);
  await expect(page.locator(".tiles")).toContainText("2 need attention");
  await open(page, site.node, "routes");
  await expect(button(page, "not served 2")).toBeVisible();
  await expect(page.getByRole("main")).not.toContainText("registryRoutes");
});

test("a view that is opened again shows the true age of its data", async ({ page, start }) => {
  const site = await start();
  await page.clock.install();
  await open(page, site.node, "keys");
  await expect(region(page, "All keys")).toContainText("No key exists");
  await open(page, site.node, "instances");
  await page.clock.fastForward("10:00");
  await site.cluster.run("kill", "node-1");
  await open(page, site.node, "keys");
  await expect(region(page, "All keys")).toContainText("This data is 10 min old.");
});

test("a node that has died is not reported as the new leader", async ({ page, start }) => {
  const site = await start(3, 0);
  const { leader, followers: [dead] } = await site.cluster.roles();
  await open(page, leader, "cluster");
  await button(page, `Make leader: ${dead.name}`).click();
  await page.getByLabel("Reason", { exact: true }).fill("maintenance");
  await site.cluster.run("kill", dead.name);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("alert")).toBeVisible({ timeout: 35_000 });
  await expect(page.getByText("is now the leader")).toHaveCount(0);
});

test("without a quorum, trouble stays visible, states are unknown, and no node can be made leader", async ({ page, start }) => {
  const site = await start(3, 1);
  await site.registryctl("service set shop --route shop.test --wait");
  await site.run("blog", "--follow --version v1");
  await site.expectState(page, "shop", "failing", "no_instance", "has no instance");
  for (const { name } of site.cluster.nodes.slice(1)) await site.cluster.run("kill", name);
  await expect(region(page, "Outages")).toContainText(/shop is failing.*This is the last known state/);
  await expect(region(page, "All services").locator(".pill")).toHaveText(["unknown", "unknown"]);
  await expect(page.locator(".tiles")).not.toContainText("none needs attention");
  await open(page, site.node, "cluster");
  await expect(page.locator(".tiles")).toContainText("no quorum");
  await expect(page.getByRole("button", { name: /^Make leader/ })).toHaveCount(0);
});

test("a version is rolled back after a restart", async ({ page, start }) => {
  const site = await start();
  await site.run("shop", "--follow --version v1");
  for (const line of ["deploy shop v2 --hold 0s", "restart shop --hold 0s"]) expect((await site.registryctl(line)).code).toBe(0);
  await open(page, site.node, "deploys/shop");
  await button(page, "Roll back").click();
  await confirm(page, "v2 was the cause");
  await expect(page.locator(".facts")).toContainText("the recorded version is v1");
  await site.expectState(page, "shop", "ok");
});

test("the drain of a route's last instance says so", async ({ page, start }) => {
  const site = await start();
  const { id } = await site.run("shop", "--follow --version v1 --route shop.test");
  await open(page, site.node, `instances/${encodeURIComponent(id)}`);
  await button(page, "Drain").click();
  await expect(page.getByRole("dialog")).toContainText("No other instance of shop is ready, so its requests will fail.");
  await confirm(page, "maintenance");
  await expect(page.getByRole("log")).toContainText(/is drained, but the route shop\.test\/ has no/);
  await site.expectState(page, "shop", "failing", "no_instance", "the route shop.test/ has no");
});

test("a dialog for shares does not overwrite a change, and the reason of a change is listed", async ({ page, start }) => {
  const site = await start();
  for (const version of ["v1", "v2"]) await site.cluster.api("PUT", `/v1/instances/${version}`, { service: "shop", version, url: "http://127.0.0.1:1", ttlMs: 600_000 });
  await open(page, site.node, "services/shop");
  await button(page, "Change traffic shares").click();
  await page.getByRole("dialog").getByRole("textbox").first().fill("100");
  await site.registryctl("service set shop --traffic v1=30,v2=70 --wait --why canary");
  await expect(region(page, "Versions and traffic")).toContainText("70%");
  await confirm(page, "back to v1");
  await expect(page.getByRole("alert")).toContainText("changed since this dialog opened");
  await open(page, site.node, "deploys?view=barriers");
  await expect(page.getByRole("main")).toContainText("canary");
});
