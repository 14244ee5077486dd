// An instance that registers through Consul's API, with a check.

import { Cluster, ONE_NODE } from "../cluster.js";
import { HOSTILE, button, checkAccessibility, confirm, expect, follow, open, region, row, test } from "../fixtures.js";

test("an unhealthy instance shows its protocol and its failing check, and can be drained", async ({ page }) => {
  const cluster = await Cluster.start([...ONE_NODE, "--adapters"]);
  try {
    const [node] = cluster.nodes;
    const agent = async (path, data) => expect(await cluster.client.put(`${node.consul}/v1/agent/${path}`, { data })).toBeOK();
    await agent("service/register", { Name: "db", Check: { TTL: "1h", Status: "passing" } });
    await open(page, node, "instances");
    await expect(row(page, "db@")).toContainText(/no URL · Consul\s*up/);

    await agent("check/update/service:db", { Status: "warning", Output: "disk at 90%" });
    await expect(row(page, "db@").locator(".pill.warn")).toHaveText("warning");
    await expect(row(page, "db@")).toContainText("disk at 90%");
    await open(page, node);
    await expect(row(page, "db").locator(".pill.warn")).toHaveText("warning");
    await open(page, node, "instances");

    await agent("check/update/service:db", { Status: "critical", Output: HOSTILE });
    await expect(row(page, "db@")).toContainText(/unhealthy.*check service:db is critical: <img/);
    await expect(button(page, "unhealthy 1")).toBeVisible();
    await follow(row(page, "db@").getByRole("link", { name: "db@" }));
    await expect(region(page, "Record")).toContainText(/Consul.*check service:db is critical.*it has no lease/);
    await expect(region(page, "Record")).not.toContainText("flux.");
    await expect(region(page, "History")).toContainText(/unhealthy\s*check service:db is critical/);
    await checkAccessibility(page, "unhealthy");

    await button(page, "Drain").click();
    await confirm(page, "replacing it");
    await expect(page.locator(".heading")).toContainText("draining");
    await button(page, "Set to up").click();
    await confirm(page, "not after all");
    await expect(page.getByRole("log")).toContainText("takes no requests while one of its checks is critical");
  } finally {
    await cluster.stop();
  }
});
