// The balancer's status page, on a balancer with routes and an admin token.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { HOSTILE, button, checkAccessibility, escaped, expect, open, region, row, test as base } from "../fixtures.js";

const TOKEN = "admin-0123456789abcdef";

const ROUTES = [
  { name: "canary", match: { host: "shop.example", headers: { "x-beta": "a b+c" } }, split: [{ service: "hello", weight: 9 }, { service: "next", weight: 1 }] },
  { name: HOSTILE, match: { path: "/flaky", query: { q: HOSTILE } }, service: "flaky" },
  { name: "reports", match: { path: "/reports", method: ["GET", "POST"] }, service: "reports" },
  { name: "hidden", match: { path: { exact: "/metrics" } }, respond: { status: 404 } },
  { name: "web", service: "hello" },
];

const test = base.extend({
  balancer: async ({ cluster }, use) => {
    const [config, adminTokenFile] = ["page.json", "page.token"].map((name) => join(cluster.dir, name));
    const listening = { host: "127.0.0.1", port: 0, admin: "127.0.0.1:0" };
    await writeFile(adminTokenFile, TOKEN);
    await writeFile(config, JSON.stringify({ ...listening, name: "edge", logFormat: "json", adminTokenFile, routes: ROUTES }));
    const child = spawn(process.env.CLUSTER, ["balancer", "--config", config, "--internal", "127.0.0.1:0", "--registry", cluster.nodes.map(({ url }) => url).join()]);
    const exited = once(child, "exit");
    const { http, admin } = await new Promise((resolve, reject) => {
      let last;
      createInterface(child.stderr).on("line", (line) => ((last = line).includes('"listening"') ? resolve(JSON.parse(line)) : undefined));
      exited.then(() => reject(new Error(`the balancer exited: ${last}`)));
    });
    // SIGTERM also takes it off the cluster's roster.
    const stop = () => child.kill() && exited;
    // The internal listener is the second.
    await use({ http: http.split(",")[0], admin, adminTokenFile, stop });
    await stop();
  },
});

async function signIn(page, token) {
  await expect(page.getByLabel("Token", { exact: true })).toBeFocused();
  await page.keyboard.type(token);
  await page.keyboard.press("Enter");
}

test("the balancer's page signs in, shows routes and endpoints, and explains a request", async ({ page, balancer, register }) => {
  const flaky = await register(HOSTILE, { service: "flaky" });
  const [routes, endpoints, explain] = ["Routes", "Endpoints", "Explain a request"].map((name) => region(page, name));

  await test.step("sign in by keyboard", async () => {
    await page.goto(balancer.admin);
    await signIn(page, "wrong-0123456789abcdef");
    await expect(page.getByRole("alert")).toContainText("not valid");
    await expect(routes).toBeHidden();
    await checkAccessibility(page, "balancer-sign-in");
    await signIn(page, ` ${TOKEN} `);
    await expect(page.getByRole("heading", { level: 1 })).toHaveText("edge");
    await page.reload();
    await expect(button(page, "Sign out")).toBeVisible();
  });

  await test.step("routes", async () => {
    await expect(row(routes, "canary")).toContainText("host shop.exampleheader x-beta = a b+c");
    await expect(row(routes, "canary")).toContainText("90 % to instances of hello3 of 3 in rotation10 % to instances of nextno endpoints");
    await expect(row(routes, "reports")).toContainText("method GET or POSTpath /reportsinstances of reportsno endpoints");
    await expect(row(routes, "hidden")).toContainText("path = /metricsresponds with 404");
    await expect(row(routes, "flaky")).toContainText(escaped(`${HOSTILE}configuration filepath /flakyquery q = ${HOSTILE}`));
    await expect(page.getByText("503 on 1 route without an endpoint")).toBeVisible();
  });

  await test.step("errors and latency", async () => {
    await expect(row(endpoints, escaped(HOSTILE))).toContainText("probe passed");
    flaky.health = 500;
    for (let i = 0; i < 3; i++) {
      expect((await fetch(`${balancer.http}/flaky?q=${encodeURIComponent(HOSTILE)}`)).status).toBe(500);
      expect((await fetch(balancer.http)).status).toBe(200);
    }
    await expect(row(endpoints, escaped(HOSTILE)).locator("[data-label=Errors] > :first-child")).toHaveText("3");
    await expect(row(endpoints, escaped(HOSTILE)).locator("[data-label=Latency]")).toContainText(/\d ms/);
    await expect(row(endpoints, "hello").locator("[data-label=Errors]")).toHaveText(["0", "0", "0"]);
    await endpoints.getByRole("searchbox").fill("flaky");
    await expect(endpoints.locator("tbody tr")).toHaveCount(1);
    await endpoints.getByRole("searchbox").clear();
  });

  await test.step("explain", async () => {
    await explain.getByLabel("Headers").fill(HOSTILE);
    await button(explain, "Explain").click();
    await expect(explain.getByRole("status")).toContainText(`header=${escaped(HOSTILE)} has no colon`);
    await explain.getByLabel("Headers").fill("accept: */*\nx-beta: a b+c\n");
    await explain.getByLabel("Host").fill("shop.example");
    await page.keyboard.press("Enter");
    await expect(explain.getByRole("status")).toContainText(/forwarded.*Routecanary.*Endpointhello/);
    await expect(row(explain, "reports")).toContainText("it requires a path under /reports/");
    await expect(row(explain, "not eligible")).toContainText(escaped(HOSTILE));
    await expect(page.locator("img")).toHaveCount(0);
    await checkAccessibility(page, "balancer");
  });

  await test.step("a revoked token, signing out, and a stopped balancer", async () => {
    await writeFile(balancer.adminTokenFile, `${TOKEN}-2`);
    await expect(page.getByRole("alert")).toContainText("not valid");
    await signIn(page, `${TOKEN}-2`);
    await button(page, "Sign out").click();
    await expect(page.locator("body")).not.toContainText("hello");
    expect(await page.evaluate(() => sessionStorage.length)).toBe(0);
    await signIn(page, `${TOKEN}-2`);
    await expect(routes).toBeVisible();
    await balancer.stop();
    await expect(page.getByText("No response from the balancer since")).toBeVisible();
    await expect(row(routes, "canary")).toBeVisible();
  });
});

test("an internal service is marked on the balancer's page and in the list of services", async ({ page, cluster, balancer, register }) => {
  await register("pay-1", { service: "pay" });
  await cluster.api("PATCH", "/v1/services/pay/settings", { internal: true });
  await page.goto(balancer.admin);
  await signIn(page, TOKEN);
  await expect(row(region(page, "Routes"), "internal:pay")).toContainText("internal servicecalls to payon internal listeners only");
  await checkAccessibility(page, "balancer-internal");

  await open(page, cluster.nodes[0]);
  await expect(page.locator("td.id").filter({ hasText: /^(hello|pay)/ })).toHaveText(["hello", "pay internal"]);
  await checkAccessibility(page, "services-internal");
  await page.getByRole("button", { name: "internal 1" }).click();
  await expect(page.locator("td.id")).toHaveText(["pay internal"]);
  await cluster.api("PATCH", "/v1/services/pay/settings", { internal: false });
});
