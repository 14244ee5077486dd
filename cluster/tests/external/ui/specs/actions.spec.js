// The actions on instances and services, and the deploy timeline. They run through a follower.

import { button, changeView, checkAccessibility, confirm, expect, follow, goBack, open, region, row, test } from "../fixtures.js";

const notice = (page) => page.getByRole("log");

test("maintenance, up and deregister work with the keyboard alone, and need a reason", async ({ page, cluster, register }) => {
  const instance = await register("keys-1", { service: "keys" });
  const { keyboard } = page;
  const activate = async (target) => {
    await expect(target).toBeVisible();
    for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
      expect(presses, "presses of Tab").toBeLessThan(30);
      await keyboard.press("Tab");
    }
    await keyboard.press("Enter");
  };
  const giveReason = async (reason) => {
    await expect(page.getByLabel("Reason")).toBeFocused();
    await keyboard.type(reason);
    await keyboard.press("Enter");
  };
  await open(page, (await cluster.roles()).followers[0], "instances");
  await expect(page.getByRole("searchbox")).toBeVisible();
  await activate(button(page, "Skip to content"));
  await expect(page.getByRole("heading", { level: 1 })).toBeFocused();
  await keyboard.press("/");
  await keyboard.type("keys");
  // A live update must not take the focus or the text.
  await register("keys-2", { service: "keys" });
  await expect(page.locator("td.id a")).toHaveText(["keys-1", "keys-2"]);
  await expect(page.getByRole("searchbox")).toBeFocused();
  await changeView(page, () => activate(page.getByRole("link", { name: "keys-1" })));
  await expect(page.getByRole("heading", { name: "keys-1" })).toBeFocused();

  await activate(button(page, "Maintenance"));
  await giveReason(" ");
  await expect(page.getByRole("alert")).toHaveText("Enter a reason.");
  await checkAccessibility(page, "dialog");
  await keyboard.press("Escape");
  await expect(button(page, "Maintenance")).toBeFocused();
  expect((await instance.record()).status).toBe("UP");

  await keyboard.press("Enter");
  await giveReason("disk");
  await expect(notice(page)).toContainText("keys-1 is in maintenance.");
  expect(await instance.record()).toMatchObject({ status: "MAINTENANCE", changed: { by: "web interface", why: "disk" } });
  await activate(button(page, "Set to up"));
  await giveReason("fixed");
  await expect(notice(page)).toContainText("keys-1 is up.");
  expect((await instance.record()).status).toBe("UP");
  await activate(button(page, "Deregister"));
  await giveReason("old");
  await expect(region(page, "History").getByRole("listitem")).toHaveText([/deregistered: old/, /from maintenance: fixed/, /from up: disk/, /registered/]);
  await expect(instance.record()).rejects.toThrow("404");
});

test("an action does not affect a registration that is newer than its dialog", async ({ page, cluster, register }) => {
  const instance = await register("fenced-1", { service: "fenced" });
  await open(page, cluster.nodes[0], "instances/fenced-1");
  for (const [action, version] of [["Maintenance", "v2"], ["Deregister", "v3"], ["Drain", "v4"]]) {
    await button(page, action).click();
    await instance.register({ version });
    await confirm(page, "late");
    await expect(page.getByRole("alert")).toContainText("has registered again");
    await button(page, "Cancel").click();
    await expect(region(page, "Record")).toContainText(version);
  }
  expect((await instance.record()).status).toBe("UP");
});

test("a drain shows which balancer it waits for, until the last request ends", async ({ page, cluster, register }) => {
  const instance = await register("hello-held", { service: "hello" });
  await cluster.api("POST", `${instance.path}/wait`, { by: "deploy 7" });
  await expect.poll(() => {
    if (instance.held.length === 0) fetch(`${cluster.balancers[1].url}/hold`).then((response) => response.text(), () => {});
    return instance.held.length;
  }, { intervals: [50] }).toBeGreaterThan(0);

  await open(page, (await cluster.roles()).followers[0], "instances/hello-held");
  await button(page, "Drain").click();
  await confirm(page, "new kernel");
  await expect(page.getByRole("dialog")).toContainText(/lb-2waiting: \d+ requests? in flight/);
  await button(page, "Continue in background").click();
  await expect(row(region(page, "At each balancer"), "lb-")).toHaveText([/lb-1drained/, /lb-2in use.*in flight/]);
  await follow(page.getByRole("link", { name: "Deploys" }));
  await follow(page.getByRole("link", { name: "all barriers" }));
  await page.getByRole("searchbox").fill("hello-held");
  const running = region(page, "In progress");
  await expect(running).toContainText(/Drain hello-held.*by web interface.*new kernel.*lb-1confirmed after.*lb-2waiting: /);
  await expect(region(page, "Recent")).toContainText(/Put hello-held in rotationconfirmed.*by deploy 7/);
  await checkAccessibility(page, "barriers");

  for (const response of instance.held) response.end();
  await expect(notice(page)).toContainText("hello-held is drained and safe to stop. 2 balancers confirmed.");
  await expect(running).toContainText("No matching barrier is in progress.");
  await expect(region(page, "Recent")).toContainText(/Drain hello-heldconfirmed/);
});

test("a drain waits for minReady unless it is forced", async ({ page, cluster, register }) => {
  const instance = await register("scarce-1", { service: "scarce" });
  await cluster.api("PATCH", "/v1/services/scarce/settings", { minReady: 1 });
  await cluster.api("POST", `${instance.path}/wait`);
  await open(page, cluster.nodes[0], "instances/scarce-1");
  await expect(page.getByRole("status")).toHaveText("live");
  await button(page, "Drain").click();
  await confirm(page, "guarded");
  await expect(page.getByRole("dialog")).toContainText("too few other instances are ready");
  expect((await instance.record()).status).toBe("UP");
  await button(page, "Continue in background").click();
  await button(page, "Drain").click();
  await page.getByLabel("Drain even if too few instances remain").check();
  await confirm(page, "forced");
  await expect(notice(page)).toContainText("scarce-1 is drained");
  expect(await instance.record()).toMatchObject({ status: "DRAINING", changed: { why: "forced" } });
  await cluster.api("PATCH", "/v1/services/scarce/settings", { minReady: 0 });
});

test("traffic shares are checked, applied and removed", async ({ page, cluster, register }) => {
  await register("split-1", { service: "split", version: "v1" });
  await register("split-2", { service: "split", version: "v2" });
  const stored = async () => (await cluster.api("GET", "/v1/services/split/settings")).settings.traffic;
  await open(page, (await cluster.roles()).followers[0], "services/split");
  await button(page, "Change traffic shares").click();
  await page.getByLabel("v1 1 up").fill("90");
  for (const [entered, error] of [["1e1", "Enter a whole number"], ["20", "The shares add up to 110%"]]) {
    await page.getByLabel("v2 1 up").fill(entered);
    await confirm(page, "canary");
    await expect(page.getByRole("alert")).toContainText(error);
  }
  expect(await stored()).toBeUndefined();
  await checkAccessibility(page, "shares");
  await page.getByLabel("v2 1 up").fill("10");
  await button(page, "Apply shares").click();
  await expect(notice(page)).toHaveText("The traffic shares of split were changed.Dismiss");
  expect(await stored()).toEqual({ v1: 90, v2: 10 });
  await expect(row(region(page, "Versions and traffic"), "%")).toHaveText([/^v190%/, /^v210%/]);
  await follow(page.getByRole("link", { name: "flux", exact: true }));
  await expect(row(page, "split")).toContainText("v1 ×1 90%");

  await goBack(page);
  await button(page, "Change traffic shares").click();
  await page.getByLabel("Remove the shares").check();
  await confirm(page, "done");
  await expect(notice(page)).toContainText("were removed.");
  expect(await stored()).toBeUndefined();
});
