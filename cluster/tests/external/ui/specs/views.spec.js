// The views of services and instances: their content, live updates, URLs and text from users.

import { HOSTILE, button, checkAccessibility, confirm, escaped, expect, follow, goBack, open, region, row, test } from "../fixtures.js";

test("the root URL leads to the interface, under a strict content security policy", async ({ page, cluster, request }) => {
  const [{ url }] = cluster.nodes;
  const requested = [];
  page.on("request", (sent) => requested.push(new URL(sent.url()).origin));
  const headers = (await page.goto(url)).headers();
  await expect(page).toHaveURL(`${url}/ui/`);
  await expect(row(page, "hello")).toContainText("3 up");
  expect(new Set(requested)).toEqual(new Set([url]));
  expect(headers["content-security-policy"]).toMatch(/^default-src 'none';.*frame-ancestors 'none'.*require-trusted-types-for/);
  expect(headers["content-security-policy"]).not.toMatch(/unsafe|\*/);
  expect((await request.get(`${url}/ui`)).url()).toBe(`${url}/ui/`);
  expect((await request.get(`${url}/ui/`, { headers: { "if-none-match": headers.etag } })).status()).toBe(304);
  expect((await request.get(`${url}/ui/..%2FCargo.toml`)).status()).toBe(404);

  for (const [view, title] of [["nonsense", "Page not found"], ["services/%E0%A4%A", "Page not found"], ["services/absent", "No such service"]]) {
    await open(page, cluster.nodes[0], view);
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(title);
  }
});

test("services and instances update live, and show why a balancer sends no traffic", async ({ page, cluster, register }) => {
  await open(page, cluster.nodes[0]);
  await expect(row(page, "hello")).toContainText(/^hellook/);
  await register("shop-1", { service: "shop", version: "v1", zone: "north" });
  await register("shop-2", { service: "shop", version: "v1", status: "MAINTENANCE" });
  const sick = await register("hello-sick", { service: "hello", version: "v2", tags: ["canary"], by: "deploy 42", health: 503 });
  await expect(row(page, "shop")).toContainText("1 up, 1 maintenance");
  await expect(row(page, "shop")).toContainText("v1 ×2");
  await expect(row(page, "hello")).toContainText(/warning.*hello-sick is out of rotation.*503/);
  await expect(region(page, "Recent changes")).toContainText("hello-sick registered");
  await checkAccessibility(page, "services");

  const names = region(page, "All services").getByRole("link");
  await button(page, "needs attention 1").click();
  await expect(names).toHaveText(["hello"]);
  await button(page, "all 2").click();
  await page.getByRole("searchbox").fill("NORTH");
  await expect(names).toHaveText(["shop"]);
  await page.reload();
  await expect(page.getByRole("searchbox")).toHaveValue("NORTH");
  await expect(names).toHaveText(["shop"]);
  await page.getByRole("searchbox").fill("nothing");
  await button(page, "Clear search and filters").click();

  await names.getByText("hello").click();
  const instances = region(page, "Instances");
  await expect(row(instances, "in rotation at 2 of 2")).toHaveCount(3);
  await expect(row(instances, "hello-sick")).toContainText(/not ready.*503/);
  await checkAccessibility(page, "service");
  await page.getByLabel("Filter by version").selectOption("v2");
  await expect(instances.getByRole("link")).toHaveText(["hello-sick"]);

  await follow(instances.getByRole("link"));
  const balancers = region(page, "At each balancer");
  await expect(row(balancers, /not ready.*503/)).toHaveText([/^lb-1/, /^lb-2/]);
  await expect(region(page, "Record")).toContainText(sick.url);
  await expect(region(page, "History")).toContainText("by deploy 42");
  await checkAccessibility(page, "instance");
  sick.health = 200;
  await sick.register({ weight: 7 });
  await expect(region(page, "History")).toContainText("registered again with new weight");
  await expect(row(balancers, "in rotation")).toHaveCount(2);
  await goBack(page);
  await expect(page.getByLabel("Filter by version")).toHaveValue("v2");
});

test("a long list has pages in natural order, and loses instances that expire", async ({ page, cluster }) => {
  const instances = Array.from({ length: 60 }, (_, n) => ({ id: `many-${n + 1}`, service: "many", url: `http://127.0.0.1:1/${n}`, status: "DRAINING", ttlMs: 600_000 }));
  await cluster.api("POST", "/v1/snapshot/restore", { instances, mode: "KEEP" });
  await open(page, cluster.nodes[0], "instances?state=draining");
  const ids = page.locator("td.id a");
  await expect(ids).toHaveText(instances.slice(0, 50).map(({ id }) => id));
  await cluster.api("PUT", "/v1/instances/many-60", { ...instances[59], ttlMs: 3000 });
  await button(page, "Next").click();
  await page.reload();
  await expect(ids).toHaveText(instances.slice(50, 59).map(({ id }) => id));
  await checkAccessibility(page, "instances");
  await Promise.all(instances.slice(0, 59).map(({ id }) => cluster.api("DELETE", `/v1/instances/${id}`)));
  await expect(page.getByText("No instance matches.")).toBeVisible();
  await open(page, cluster.nodes[0], "instances/many-60");
  await expect(region(page, "History")).toContainText("expired");
});

test("hostile text in every field stays text, in every view and across reloads", async ({ page, cluster, register }) => {
  const text = (field) => `${field}${HOSTILE}`;
  const shown = ["service", "version", "zone", "tag", "key", "value"].map(text);
  const [service, version, zone, tag, key, value] = shown;
  const long = "W".repeat(200);
  const instance = await register(text("id"), {
    service, version, zone, tags: [tag, long], metadata: { [key]: value, ["__proto__"]: "plain" }, host: "<b>host</b>",
    healthPath: "/<b>health</b>", url: "http://127.0.0.1:1/'onload=alert(1)", by: text("by"), why: text("why"),
  });
  await register(long, { service: long, version: long, zone: long });
  const balancer = `/v1/balancers/${encodeURIComponent(text("balancer"))}`;
  const { header } = await cluster.api("PUT", balancer, { name: text("name"), service });
  const obstacles = [{ instanceId: instance.id, kind: "NOT_READY", reason: text("reason") }];
  let seq = 0;
  const acknowledge = () => cluster.api("POST", `${balancer}/acknowledge`, { clusterId: header.clusterId, revision: header.revision, seq: ++seq, obstacles });
  await acknowledge();
  const timer = setInterval(() => acknowledge().catch(() => {}), 500);
  const expectText = async (...texts) => {
    for (const expected of texts) await expect(page.locator("main")).toContainText(escaped(expected));
    await expect(page.locator("main")).not.toContainText("\u202E");
    await expect(page.locator("main img, dialog img")).toHaveCount(0);
  };
  try {
    await cluster.api("POST", `${instance.path}/wait`, { deadlineMs: 100, by: text("waiter") });
    await open(page, cluster.nodes[0]);
    await expectText(service, version);
    await checkAccessibility(page, "hostile-services");
    await page.getByRole("searchbox").fill(tag);
    await page.reload();
    await expect(page.locator("td.id")).toHaveText([escaped(service)]);
    await follow(region(page, "All services").getByRole("link", { name: escaped(service) }));
    await page.reload();
    await expect(page).toHaveTitle(`${escaped(service)} · flux`);
    await expectText(instance.id, version, zone);

    await button(page, "Change traffic shares").click();
    await page.getByLabel(escaped(version)).fill("100");
    await confirm(page, text("shares"));
    await expect(region(page, "Versions and traffic")).toContainText("100%");
    await page.keyboard.press("Escape");

    await follow(page.getByRole("link", { name: escaped(instance.id) }));
    await page.reload();
    await expectText(...shown, ...["by", "why", "name", "reason"].map(text), "__proto__ = plain", "<b>host</b>", "/<b>health</b>", "/'onload=alert(1)");
    await checkAccessibility(page, "hostile-instance");
    await follow(page.getByRole("link", { name: "Deploys" }));
    await follow(page.getByRole("link", { name: "all barriers" }));
    await expectText(instance.id, ...["waiter", "name", "reason"].map(text));
    await follow(page.getByRole("link", { name: "Cluster" }));
    await expectText(service, text("balancer"), text("name"));
  } finally {
    clearInterval(timer);
    await cluster.api("DELETE", balancer);
    await cluster.api("PATCH", `/v1/services/${encodeURIComponent(service)}/settings`, { clearTraffic: true });
  }
  await open(page, cluster.nodes[0], `instances/${encodeURIComponent(instance.id)}`);
  await button(page, "Deregister").click();
  await expect(page.getByRole("dialog")).toContainText(escaped(instance.id));
  await confirm(page, text("gone"));
  await expectText("not registered", text("gone"));
});

test("an action on the id '.' cannot reach another instance", async ({ page, cluster }) => {
  const dot = { id: ".", service: "..", url: "http://127.0.0.1:1", status: "DRAINING", ttlMs: 600_000 };
  await cluster.api("POST", "/v1/snapshot/restore", { instances: [dot], mode: "KEEP" });
  await open(page, cluster.nodes[0], "services/..");
  await follow(page.locator("td.id a"));
  await page.reload();
  await expect(region(page, "Record")).toContainText(dot.url);
  await button(page, "Set to up").click();
  await confirm(page, "test");
  await expect(page.getByRole("alert")).toContainText("use registryctl. Nothing was changed.");
  await cluster.api("POST", "/v1/snapshot/restore", { instances: [{ ...dot, ttlMs: 3000 }], mode: "REPLACE" });
  await expect(page.locator("main")).toContainText("not registered");
});
