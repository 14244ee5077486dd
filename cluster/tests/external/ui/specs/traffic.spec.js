// The traffic that the balancers count: the state of a failing service, and the charts on its page.

import { once } from "node:events";
import { createServer } from "node:http";
import { Cluster } from "../cluster.js";
import { HOSTILE, checkAccessibility, escaped, expect, follow, open, region, row, test } from "../fixtures.js";

test("a service that passes its health checks but fails requests is red, and its charts name the version", async ({ page }) => {
  // Failures stay visible for a minute, so this test does not share its cluster. Round robin makes the counts exact.
  const cluster = await Cluster.start(["--nodes", "1", "--balancers", "1", "--backends", "0", "--strategy", "round_robin"]);
  const servers = [];
  try {
    const register = async (id, version, status) => {
      const server = createServer((request, response) => response.writeHead(request.url === "/health" ? 200 : status).end());
      servers.push(server);
      await once(server.listen(0, "127.0.0.1"), "listening");
      const url = `http://127.0.0.1:${server.address().port}`;
      await cluster.api("PUT", `/v1/instances/${id}`, { service: "shop", version, url, healthPath: "/health", ttlMs: 600_000 });
      await cluster.api("POST", `/v1/instances/${id}/wait`, {});
    };
    const send = async (count) => {
      for (let sent = 0; sent < count; sent++) await cluster.client.get(cluster.balancers[0].url);
    };
    await register("good", "v1", 200);
    await open(page, cluster.nodes[0], "services/shop");
    const traffic = region(page, "Requests");
    await expect(traffic).toContainText("No balancer has reported a request");
    await send(10);
    await open(page, cluster.nodes[0]);
    await expect(row(page, "shop")).toContainText(/ok.*\/s · 0% failed · p95/);

    await register("broken", HOSTILE, 500);
    await send(20);
    await expect(row(page, "shop").locator(".pill.bad")).toHaveText("failing");
    await expect(row(page, "shop")).toContainText("10 of 30 requests failed");
    await expect(row(page, "shop").locator(".pill.good")).toHaveCount(0);

    await follow(row(page, "shop").getByRole("link"));
    await expect(page.locator(".heading .pill.bad")).toHaveText("failing");
    await expect(row(region(page, "Instances"), "broken")).toContainText(/failing.*10 of 10 requests failed/);
    await expect(traffic.getByRole("listitem").filter({ hasText: escaped(HOSTILE) })).toContainText("100% failed");
    const failed = traffic.getByRole("img", { name: /^Failed.* 100%.*v1 0%/ });
    await expect(failed.locator('.line-0 path:not([d=""])')).toHaveAttribute("d", /^M[\d.]+ 0\.00/);
    await expect(failed.locator('.line-1 path:not([d=""])')).toHaveAttribute("d", /^M[\d.]+ 100\.00/);
    await expect(failed.locator(".line-1 .dots")).toHaveCSS("stroke-dasharray", "none");
    expect(await failed.locator(".line-0 .dots").evaluate((path) => path instanceof SVGPathElement)).toBe(true);
    await expect(traffic.getByRole("img")).toHaveCount(3);
    await checkAccessibility(page, "traffic");

    await cluster.api("DELETE", "/v1/instances/broken");
    await expect(page.locator(".heading .pill.good")).toBeVisible();
  } finally {
    for (const server of servers) server.close().closeAllConnections();
    await cluster.stop();
  }
});
