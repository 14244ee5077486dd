// The Routes view, the addresses on a service's page, and services that the balancers do not forward to.

import { HOSTILE, checkAccessibility, escaped, expect, follow, open, region, row, test } from "../fixtures.js";

test("routes show their owner, address and state, and can be searched", async ({ page, cluster, register }) => {
  // A service that has had a route stays out of the default pool, where other tests expect `hello`.
  await register("blog-1", { service: "blog" });
  const set = (service, body) => cluster.api("PUT", `/v1/services/${encodeURIComponent(service)}/routes`, body);
  try {
    await set("blog", { routes: ["blog.example.com", "example.com/blog"] });
    await set(HOSTILE, { routes: [JSON.stringify({ match: { host: "guarded.example.com" }, policy: "absent" })] });
    await open(page, cluster.nodes[0], "routes");
    await expect(row(page, "blog.example.com")).toContainText(/blog.*registry.*ok.*loaded/);
    await expect(row(page, "guarded.example.com")).toContainText(escaped(HOSTILE));
    await expect(row(page, "guarded.example.com")).toContainText(/failed.*absent/);
    await checkAccessibility(page, "routes");

    await page.getByRole("searchbox").fill("GUARDED");
    await expect(row(page, "example.com")).toHaveCount(1);
    await follow(row(page, "guarded.example.com").getByRole("link").last());
    await expect(region(page, "Routes")).toContainText("guarded.example.com");

    await open(page, cluster.nodes[0], "services/blog");
    const address = region(page, "Routes").getByRole("link", { name: /^(http:\/\/)?example\.com:/ });
    await expect(address).toHaveAttribute("href", /^http:\/\/example\.com:\d+\/blog$/);
    await checkAccessibility(page, "service-routes");
  } finally {
    for (const service of ["blog", HOSTILE]) await set(service, { clearRoutes: true });
  }
});

test("a paused or stopped service is not shown as healthy", async ({ page, cluster }) => {
  const set = (body) => cluster.api("PUT", "/v1/services/hello/pause", body);
  try {
    await set({ state: "paused", maxHoldMs: 20_000 });
    await open(page, cluster.nodes[0]);
    await expect(row(page, "hello")).toContainText(/paused.*20/);
    await set({ state: "stopped", message: HOSTILE });
    await open(page, cluster.nodes[0], "services/hello");
    await expect(page.locator(".heading .pill.warn")).toHaveText("stopped");
    await expect(region(page, "Problems")).toContainText(escaped(HOSTILE));
  } finally {
    await set({ state: "running" });
  }
  await expect(page.locator(".heading .pill.good")).toBeVisible();
});
