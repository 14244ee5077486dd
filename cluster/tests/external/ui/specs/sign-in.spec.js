// Sign-in and grants, on a cluster with TLS and tokens.

import { HOSTILE, button, checkAccessibility, confirm, expect, follow, open, region, test } from "../fixtures.js";

// The browser does not know the cluster's CA.
test.use({ ignoreHTTPSErrors: true });

async function signIn(page, token) {
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
}

test("a wrong token is refused, and an empty registry says what to do", async ({ page, secured }) => {
  await page.goto(secured.link);
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Sign in to flux");
  await expect(page).toHaveTitle("Sign in · flux");
  await signIn(page, HOSTILE);
  await expect(page.getByRole("alert")).toContainText("Copy it again.");
  await signIn(page, "<b>wrong</b>");
  await expect(page.getByRole("alert")).toContainText("The node rejected the token.");
  await checkAccessibility(page, "sign-in");
  await signIn(page, ` ${secured.rootToken} `);
  await expect(region(page, "All services")).toContainText("register web --url");
  await checkAccessibility(page, "empty");
  await follow(page.getByRole("link", { name: "Deploys" }));
  await follow(page.getByRole("link", { name: "all barriers" }));
  await expect(region(page, "Recent")).toContainText("No barrier has ended yet.");
  await follow(page.getByRole("link", { name: "Cluster" }));
  await expect(region(page, "Balancers")).toContainText("No balancer has joined.");
  await button(page, "Sign out").click();
  await expect(page.getByLabel("Token")).toBeFocused();
  expect(await page.evaluate(() => sessionStorage.length + localStorage.length)).toBe(0);
});

test("a limited token sees only its services and actions, until it is revoked", async ({ page, secured }) => {
  const [node] = secured.nodes;
  for (const service of ["shop-web", "docs", "payroll"]) {
    await secured.api("PUT", `/v1/instances/${service}-1`, { service, version: "v1", url: "http://127.0.0.1:1", ttlMs: 600_000 });
  }
  const create = async (name, ...grants) => (await secured.api("POST", "/v1/tokens", { name, grants })).token;
  const token = await create("on-call", "operate:shop-*", "read:docs");
  const urls = [];
  const denied = [];
  page.on("request", (request) => urls.push(request.url()));
  page.on("response", (response) => response.status() === 403 && denied.push(response.url()));
  const actions = page.locator(".heading").getByRole("button");

  await open(page, node, "instances/shop-web-1");
  await signIn(page, token);
  await expect(actions).toHaveText(["Drain", "Maintenance"]);
  await page.reload();
  await button(page, "Maintenance").click();
  await confirm(page, "incident");
  await expect(region(page, "History")).toContainText("incidentby web interface · authenticated as on-call");
  await open(page, node, "services/shop-web");
  await expect(button(page, "Change traffic shares")).toBeVisible();
  await open(page, node, "services/docs");
  await expect(region(page, "Versions and traffic")).toContainText("not split");
  await expect(button(page, "Change traffic shares")).toBeHidden();
  await follow(page.getByRole("link", { name: "docs-1" }));
  await expect(region(page, "Record")).toBeVisible();
  await expect(actions).toHaveCount(0);
  await open(page, node, "cluster");
  await expect(region(page, "Nodes")).toContainText("leader");
  await expect(page.getByRole("columnheader", { name: "Actions" })).toHaveCount(0);
  await open(page, node);
  await expect(page.locator("td.id")).toHaveText(["docs", "shop-web"]);

  await secured.api("DELETE", "/v1/tokens/on-call");
  await expect(page.getByRole("alert")).toContainText("The node rejected the token.");
  await expect(page.locator("body")).not.toContainText("shop-web");

  await signIn(page, await create("payroll", "register:payroll"));
  await expect(page.locator("td.id")).toHaveText(["payroll"]);
  await expect(page.getByRole("link", { name: "Cluster" })).toBeHidden();
  await open(page, node, "instances/payroll-1");
  await expect(actions).toHaveText(["Drain", "Maintenance", "Deregister"]);
  await expect(region(page, "At each balancer")).toContainText("No balancer has joined");
  expect(urls.filter((url) => url.includes(token))).toEqual([]);
  expect(denied).toEqual([]);

  await open(page, node, "instances/shop-web-1");
  await expect(region(page, "History")).not.toContainText("Loading");
  await expect(page.getByRole("main")).not.toContainText(/shop-web(?!-1)/);
});
