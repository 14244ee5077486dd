// The cluster view, and the page's behaviour when nodes fail.

import { Cluster, ONE_NODE } from "../cluster.js";
import { button, checkAccessibility, confirm, expect, follow, open, region, row, test } from "../fixtures.js";

const nodeRow = (page, node) => row(region(page, "Nodes"), node.url);
const connection = (page) => page.getByRole("banner").getByRole("status");

test("leadership is transferred through a follower, and killing the leader is visible", async ({ page, cluster }) => {
  const { leader, followers: [own, other] } = await cluster.roles();
  await open(page, own, "cluster");
  await expect(nodeRow(page, leader)).toContainText(/leader.*[GMT]iB/);
  await expect(nodeRow(page, own)).toContainText(/serves this page.*follower/);
  await expect(row(region(page, "Balancers"), "connected")).toHaveText([/^lb-1/, /^lb-2/]);

  await nodeRow(page, other).getByRole("button").click();
  // A leader refuses until the target has responded to it, which can take a while on a busy machine.
  await expect(async () => {
    if (await page.getByRole("dialog").isVisible()) await confirm(page, "reboot");
    await expect(page.getByRole("log")).toContainText("is now the leader.", { timeout: 3000 });
  }).toPass({ timeout: 30_000 });
  await expect(nodeRow(page, other).locator(".pill")).toHaveText("leader");
  expect((await cluster.roles()).leader).toBe(other);

  await cluster.run("kill", other.name);
  await expect(nodeRow(page, other)).toContainText("unreachable");
  await expect(region(page, "Nodes").locator(".pill", { hasText: "leader" })).toHaveCount(1);
  await expect(page.locator(".tiles")).toContainText("2 of 3none may fail");
  await expect.poll(() => page.getByText("leads in term").count()).toBeGreaterThanOrEqual(3);
  await checkAccessibility(page, "cluster");

  // Without a quorum, the page still describes the nodes and says what to do.
  await cluster.run("pause", leader.name);
  await expect(page.locator(".tiles")).toContainText("1 of 3no quorum");
  await expect(page.locator("main > .banner")).toContainText("majority of the nodes");
  await cluster.run("resume", leader.name);
  await cluster.run("start", other.name);
  await expect(page.locator(".tiles")).toContainText("3 of 3");
  await expect(connection(page)).toHaveText("live");
});

test("when its own node dies, the page keeps its data, shows its age and then catches up", async ({ page, cluster, register, request }) => {
  const { leader, followers: [own] } = await cluster.roles();
  const instance = await register("kept-1", { service: "kept" });
  await open(page, own, "services/kept");
  await expect(row(page, "kept-1")).toBeVisible();
  await expect(page.getByRole("contentinfo")).toContainText(own.name);
  await cluster.run("kill", own.name);
  const banner = page.locator("main > .banner");
  await expect(connection(page)).toHaveText("unreachable");
  await expect(banner).toContainText(/is unreachable\. The list of instances is from [\d:]+, [1-9]\d* s ago/);
  await expect(row(page, "kept-1")).toBeVisible();
  await expect(banner.getByRole("link", { name: leader.name })).toHaveAttribute("href", `${leader.url}/ui/#/services/kept`);
  await checkAccessibility(page, "unreachable");

  await follow(page.getByRole("link", { name: "kept-1" }));
  await expect(region(page, "Record")).toContainText(instance.url);
  await button(page, "Maintenance").click();
  await confirm(page, "test");
  await expect(page.getByRole("alert")).toContainText("did not respond");
  await button(page, "Cancel").click();

  await request.put(`${leader.url}${instance.path}/status`, { data: { status: "DRAINING", why: "while away" } });
  await cluster.run("start", own.name);
  await expect(page.locator(".heading")).toContainText(/draining.*while away/);
  await expect(banner).toBeHidden();
});

test("a frozen node and a frozen balancer are noticed", async ({ page, cluster }) => {
  const { followers: [own] } = await cluster.roles();
  await open(page, own, "cluster");
  await cluster.run("pause", "lb-2");
  await expect(row(page, "lb-2")).toContainText(/unreachable.*silent for \d+ s/);
  await cluster.run("resume", "lb-2");
  await cluster.run("pause", own.name);
  await expect(connection(page)).toHaveText("unreachable");
  await expect(nodeRow(page, own)).toContainText("does not respond to this page");
  await cluster.run("resume", own.name);
  await expect(connection(page)).toHaveText("live");
  await expect(row(page, "lb-2")).toContainText("connected");
});

test("a full disk is an alarm", async ({ page }) => {
  const full = await Cluster.start(ONE_NODE, { REGISTRY_DISK_FREE_MIN_MIB: "1048576" }); // 1 TiB, the maximum
  try {
    await open(page, full.nodes[0], "cluster");
    await expect(nodeRow(page, full.nodes[0]).locator(".alarm")).toContainText([/free/]);
    await expect(page.locator(".tiles")).toContainText(/Alarms[1-9]/);
  } finally {
    await full.stop();
  }
});

test("the page says when it is loading, and when it cannot load", async ({ page, cluster }) => {
  const heading = page.getByRole("heading", { level: 1 });
  const request = new Promise((resolve) => page.route("**/v1/watch?*", resolve, { times: 1 }));
  await open(page, cluster.nodes[0]);
  const held = await request;
  await expect(heading).toHaveText("Loading");
  await page.route("**/v1/watch?*", (route) => route.abort());
  await held.abort();
  await expect(page.locator("main")).toContainText(/The catalog is unavailable.*did not respond\. Retrying\./);
  await checkAccessibility(page, "unavailable");
  await page.unrouteAll();
  await expect(heading).toHaveText("Services");
});
