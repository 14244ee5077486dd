// The view of keys and lock holders.

import { HOSTILE, button, checkAccessibility, confirm, escaped, expect, follow, open, region, row, test } from "../fixtures.js";

// The browser does not know the secured cluster's CA.
test.use({ ignoreHTTPSErrors: true });

const put = (cluster, key, value) => cluster.api("PUT", "/v1/key", { key, value: Buffer.from(value).toString("base64") });

test("keys and lock holders are listed, and a value is shown on request", async ({ page, cluster }) => {
  const key = `Config/${HOSTILE}`;
  await put(cluster, key, `secret ${HOSTILE}`);
  const { session } = await cluster.api("POST", "/v1/sessions", { name: HOSTILE, host: "db-1", ttlMs: 600_000 });
  const { fence } = await cluster.api("POST", "/v1/locks/acquire", { key: "locks/report", session: session.id });
  await open(page, cluster.nodes[0], "keys");
  const lock = row(region(page, "Locks"), "locks/report");
  await expect(lock.getByRole("cell")).toHaveText(["locks/report", `${escaped(HOSTILE)}db-1`, /^\d+ s$/, "10 min", fence, "0", "End session"]);
  await expect(row(region(page, "All keys"), "locks/report")).toContainText("held");
  await checkAccessibility(page, "keys");
  await cluster.api("DELETE", `/v1/sessions/${session.id}?stopped=true`);
  await expect(region(page, "Locks")).toContainText("No lock is held.");

  await page.getByRole("searchbox").fill("config/");
  await expect(region(page, "All keys")).toContainText("No key matches.");
  await page.getByRole("searchbox").fill("Config/");
  await follow(row(page, "Config/").getByRole("link"));
  await expect(region(page, "Value")).toContainText("The value is hidden.");
  await button(page, "Show value").click();
  await expect(region(page, "Value")).toContainText(`secret ${escaped(HOSTILE)}`);
  await put(cluster, key, [0xff]);
  await expect(region(page, "Value")).toContainText("The value is not text.");
  await cluster.api("DELETE", "/v1/key?prefix=Config/");
  await expect(region(page, "Value")).toContainText("This key does not exist.");
});

test("a token with only a key grant sees only its keys", async ({ page, secured }) => {
  for (const key of ["shop/colour", "payroll/rate"]) await put(secured, key, "1");
  const { token } = await secured.api("POST", "/v1/tokens", { name: "shop-keys", grants: ["kv-read:shop/"] });
  const denied = [];
  page.on("response", (response) => response.status() === 403 && denied.push(response.url()));
  await open(page, secured.nodes[0]);
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await expect(region(page, "All keys").getByRole("link")).toHaveText(["shop/colour"]);
  await expect(page.getByRole("navigation", { name: "Main" }).getByRole("link")).toHaveText(["Keys"]);
  expect(denied).toEqual([]);
});

test("a session is ended from the page, and its lock is listed during the delay", async ({ page, cluster }) => {
  const key = "jobs/invoices";
  const ids = [];
  for (const name of ["invoices@db-1", "invoices@db-2", "<b>db-3</b>"]) {
    const { session } = await cluster.api("POST", "/v1/sessions", { name, ttlMs: 600_000 });
    await cluster.api("POST", "/v1/locks/acquire", { key, session: session.id, waitMs: 1 });
    ids.push(session.id);
  }
  await open(page, cluster.nodes[0], "keys");
  const lock = row(region(page, "Locks"), key);
  await expect(lock).toContainText("2invoices@db-2 · <b>db-3</b>");
  await checkAccessibility(page, "lock-waiters");
  await button(lock, `End session: ${key}`).click();
  await expect(page.getByRole("dialog")).toContainText("unavailable for 10 min");
  await confirm(page, "the host is gone");
  await expect(page.getByRole("log")).toContainText("The session invoices@db-1 has ended.");
  await expect(lock).toContainText("delayedUnavailable for 10 min");
  await checkAccessibility(page, "lock-delay");

  await follow(lock.getByRole("link"));
  await button(region(page, "Lock"), `End delay: ${key}`).click();
  await confirm(page, "the job has stopped");
  await expect(region(page, "Lock").getByRole("cell").nth(1)).toHaveText("invoices@db-2");
  for (const id of ids) await cluster.api("DELETE", `/v1/sessions/${id}?stopped=true`);
});

test("a token is offered only the actions that it may take", async ({ page, secured }) => {
  const { token } = await secured.api("POST", "/v1/tokens", { name: "cron", grants: ["kv-write:cron/"] });
  const hold = async (key) => {
    const { session } = await secured.api("POST", "/v1/sessions", { ttlMs: 600_000 });
    await secured.api("POST", "/v1/locks/acquire", { key, session: session.id });
    return session.id;
  };
  await hold("cron/foreign");
  await secured.api("DELETE", `/v1/sessions/${await hold("cron/delayed")}`);
  await open(page, secured.nodes[0]);
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await page.evaluate(async (secret) => {
    const post = async (path, body) => (await fetch(path, { method: "POST", headers: { authorization: `Bearer ${secret}` }, body: JSON.stringify(body) })).json();
    const { session } = await post("/v1/sessions", { ttlMs: 600_000 });
    await post("/v1/locks/acquire", { key: "cron/own", session: session.id });
  }, token);
  const locks = region(page, "Locks");
  await expect(locks.getByRole("link")).toHaveText(["cron/delayed", "cron/foreign", "cron/own"]);
  await expect(locks.getByRole("button")).toHaveCount(1);
  await button(locks, "End session: cron/own").click();
  await confirm(page, "test");
  await expect(row(locks, "cron/own")).toContainText("delayed");
  await expect(locks.getByRole("button")).toHaveCount(0);
});
