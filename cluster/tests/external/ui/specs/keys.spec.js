// The view of keys and lock holders.

import { HOSTILE, button, checkAccessibility, escaped, expect, follow, open, region, row, test } from "../fixtures.js";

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
  await expect(lock.getByRole("cell")).toHaveText(["locks/report", `${escaped(HOSTILE)}db-1`, "10 min", fence, "0"]);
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
