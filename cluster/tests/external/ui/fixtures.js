// What the browser tests share: clusters, instances, hostile text and the accessibility check.

import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import { test as base, expect } from "@playwright/test";
import axe from "axe-core";
import { Cluster, ONE_NODE } from "./cluster.js";

export { expect };

/** Markup, quotes, URL syntax, an entity, a template, an emoji and a direction override. */
export const HOSTILE = "<img src=x onerror=alert(1)></td>\"'`/../?a=%2F+b#c&amp;${x}\\ é😀\u202Eabc";

/** Returns `text` as the pages show it, with the direction override escaped. */
export const escaped = (text) => text.replaceAll("\u202E", "\\u{202e}");

/** A worker's cluster with the given flags of `cluster up`. */
const clusterFixture = (...flags) => [async ({}, use) => {
  const cluster = await Cluster.start(flags);
  await use(cluster);
  await cluster.stop();
}, { scope: "worker", timeout: 90_000 }];

export const test = base.extend({
  /** Three nodes, two balancers and three instances of `hello`. A test must leave it as it found it. */
  cluster: clusterFixture(),
  /** One node with TLS and tokens, and nothing else. */
  secured: clusterFixture("--secure", ...ONE_NODE),

  /** Fails the test on an exception, a violation of the content security policy, or a call of `alert`. */
  page: async ({ page }, use, info) => {
    const problems = [];
    page.on("pageerror", (error) => problems.push(error.stack));
    page.on("console", (message) => /Content.Security.Policy|Trusted/i.test(message.text()) && problems.push(message.text()));
    page.on("dialog", (dialog) => {
      problems.push(`${dialog.type()}: ${dialog.message()}`);
      void dialog.dismiss();
    });
    await use(page);
    if (info.status !== "passed") console.log(`The page after "${info.title}":\n${await page.locator("body").innerText()}`);
    expect(problems).toEqual([]);
  },

  /**
   * Starts an HTTP server and registers it for the length of the test. `health`, in the fields and in the result, is the
   * status of its health check. The server keeps the responses to `/hold` open, in `held`.
   */
  register: async ({ cluster }, use) => {
    const started = [];
    await use(async (id, { health = 200, ...fields }) => {
      const instance = { id, path: `/v1/instances/${encodeURIComponent(id)}`, health, held: [] };
      const server = createServer((request, response) => {
        if (request.url === "/hold") instance.held.push(response);
        else response.writeHead(instance.health).end();
      });
      await once(server.listen(0, "127.0.0.1"), "listening");
      instance.url = `http://127.0.0.1:${server.address().port}`;
      instance.register = (more) => cluster.api("PUT", instance.path, { url: instance.url, ttlMs: 600_000, ...fields, ...more });
      instance.record = async () => (await cluster.api("GET", instance.path)).instance;
      started.push({ instance, server });
      await instance.register();
      return instance;
    });
    for (const { instance, server } of started) {
      server.close().closeAllConnections();
      await cluster.api("DELETE", instance.path);
    }
  },
});

/**
 * Runs `action`, which changes the URL's fragment, and waits until the new view is drawn. Playwright does not wait for
 * `hashchange`, so the next step could otherwise find the elements of the previous view.
 */
export async function changeView(page, action) {
  const change = await page.evaluateHandle(() => ({
    drawn: new Promise((resolve) => addEventListener("hashchange", () => resolve(), { once: true })),
  }));
  await action();
  await change.evaluate(({ drawn }) => drawn);
}

/** Opens a view of the registry's interface. */
export async function open(page, node, view = "") {
  const root = `${node.url}/ui/`;
  const { href } = new URL(`#/${view}`, root);
  if (page.url().startsWith(root) && page.url() !== href) await changeView(page, () => page.goto(href));
  else await page.goto(href);
}

/** Clicks a link to another view. */
export const follow = (link) => changeView(link.page(), () => link.click());

export const goBack = (page) => changeView(page, () => page.goBack());

export const region = (page, name) => page.getByRole("region", { name, exact: true });

export const button = (scope, name) => scope.getByRole("button", { name, exact: true });

export const row = (scope, text) => scope.getByRole("row").filter({ hasText: text });

/** Gives the reason in the open dialog, and confirms. */
export async function confirm(page, reason) {
  await page.getByLabel("Reason", { exact: true }).fill(reason);
  await page.keyboard.press("Enter");
}

const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 360, height: 740 };

/** Runs axe-core in the dark theme at phone width, and in the light theme at desktop width. */
export async function checkAccessibility(page, name = "page") {
  if (process.env.SCREENSHOTS) await saveScreenshots(page, name);
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  for (const [colorScheme, size] of [["dark", PHONE], ["light", DESKTOP]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    const problems = await page.evaluate(async () => {
      const { violations } = await window.axe.run({ preload: false, resultTypes: ["violations"] });
      const found = violations.flatMap(({ id, nodes }) => nodes.map(({ target, failureSummary }) => `${id}: ${target}: ${failureSummary}`));
      // A card hides what overflows it.
      const wide = [document.documentElement, ...document.querySelectorAll(".card")].filter((box) => box.scrollWidth > box.clientWidth + 1);
      return [...found, ...wide.map((box) => `too wide: ${box.ariaLabel ?? box.tagName}`)];
    });
    expect.soft(problems, `${name}, ${colorScheme}, ${size.width} px`).toEqual([]);
  }
}

async function saveScreenshots(page, name) {
  for (const [colorScheme, size] of [["light", DESKTOP], ["dark", DESKTOP], ["light", PHONE], ["dark", PHONE]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${colorScheme}-${size.width}.png`), fullPage: true });
  }
}
