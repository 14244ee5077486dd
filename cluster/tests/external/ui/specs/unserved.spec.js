// The banner for routes that nothing serves, and the tokens that get banners.

import { HOSTILE, checkAccessibility, escaped, expect, follow, open, region } from "../fixtures.js";
import { test } from "../hosts.js";

const addRoutes = (hosts, service, ...routes) => hosts.api("PUT", `/v1/services/${encodeURIComponent(service)}/routes`, { routes });

test("a route that nothing serves has a banner on every page, until it is removed", async ({ page, hosts }) => {
  await hosts.startBalancer("alpha");
  await addRoutes(hosts, HOSTILE, "shop.example.com");
  await hosts.signIn(page, "cluster", "admin");
  const banner = region(page, "Outages");
  for (const view of ["cluster", "instances", "routes", "deploys", "keys", "certificates"]) {
    await open(page, hosts, view);
    await expect(banner).toContainText(`${escaped(HOSTILE)} is failing: the route shop.example.com/ has no instance`);
  }
  await follow(banner.getByRole("link"));
  await expect(page.getByRole("heading", { level: 1 })).toHaveText(escaped(HOSTILE));
  await hosts.api("PUT", `/v1/services/${encodeURIComponent(HOSTILE)}/routes`, { clearRoutes: true });
  await expect(banner).toBeHidden();

  for (const service of ["a", "b", "c", "d", "e"]) await addRoutes(hosts, service, `${service}.example.com`, `www.${service}.example.com`);
  await expect(banner.getByRole("link")).toHaveText(["a", "b", "c", "2 more services"]);
  await expect(banner).toContainText(/a is failing: .*2 routes are unserved/);
  await follow(banner.getByRole("link").last());
  await expect(page.locator("td.id")).toHaveText(["a", "b", "c", "d", "e"]);
  await checkAccessibility(page, "unserved");
});

test("the banners ask only for what the token may read", async ({ page, hosts }) => {
  await hosts.startBalancer("alpha");
  for (const service of ["shop", "payroll"]) await addRoutes(hosts, service, `${service}.example.com`);
  const asked = [];
  page.on("request", (request) => /\/v1\/(service-states|reports\?topic=floatingAddresses)/.test(request.url()) && asked.push(request.url()));

  await hosts.signIn(page, "keys", "kv-read");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Keys");
  await hosts.signIn(page, "services", "certificates");
  await expect(page.getByText("No name has an automatic certificate")).toBeVisible();
  expect(asked).toEqual([]);

  await hosts.signIn(page, "services", "register:shop");
  const denied = [];
  page.on("response", (response) => response.status() === 403 && denied.push(response.url()));
  await expect(region(page, "Outages").getByRole("link")).toHaveText(["shop"]);
  expect(asked.filter((url) => url.includes("reports"))).toEqual([]);
  expect(denied).toEqual([]);
});
