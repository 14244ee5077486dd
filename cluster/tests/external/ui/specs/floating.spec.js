// These tests check that the hosts table shows which hosts hold and can take a floating address,
// and that a banner appears when the address has no holder or several.

import { checkAccessibility, expect, follow, open, region } from "../fixtures.js";
import { hostCell, test } from "../hosts.js";

/** No interface has this address. */
const ADDRESS = "127.0.0.200";

const notice = (isHeld, canTake, obstacle = null) => ({ isHeld, canTake, guard: { obstacle, isCutOff: obstacle === "cutOff" } });
const state = (page, host) => hostCell(page, host, "Floating address");

test("a real balancer's address that no host holds has a banner on every page", async ({ page, hosts }) => {
  await hosts.startBalancer("alpha", `floatingAddress: ${ADDRESS}\n`);
  await hosts.signIn(page, "services", "read");
  const banner = region(page, "Outages");
  await expect(banner).toContainText(`No host holds the floating address ${ADDRESS}.`);
  await open(page, hosts, "deploys");
  await follow(banner.getByRole("link", { name: "hosts" }));
  await expect(state(page, "alpha")).toHaveText(`cannot take it${ADDRESS}keepalived does not run`);
  await expect(banner).toBeVisible();
});

test("each host says whether it holds the address or can take it, and why not", async ({ page, hosts }) => {
  const cases = {
    alpha: [notice(true, true), "holds", ""],
    standby: [notice(false, true), "can take it", ""],
    older: [{ isHeld: false, canTake: true }, "can take it", ""],
    drained: [notice(false, true), "cannot take it", "the host is drained"],
    stopped: [notice(false, false, "stopped"), "cannot take it", "keepalived does not run"],
    fault: [notice(false, false, "fault"), "cannot take it", "keepalived is in the state FAULT"],
    unready: [notice(false, false, "unready"), "cannot take it", "its balancer is not ready"],
    isolated: [notice(false, false, "cutOff"), "cannot take it", "it reaches too few of the other hosts"],
    failed: [notice(true, false, "takeoverFailed"), "cannot take it", "--on-takeover has failed"],
    unguarded: [notice(false, false, "noGuard"), "cannot take it", "flux-float-guard does not run"],
    newer: [notice(false, false, "constructor"), "cannot take it", ""],
  };
  for (const [host, [text]] of Object.entries(cases)) {
    if (host !== "alpha") await hosts.join(host, "balancer");
    await hosts.reportAs(host, ADDRESS, text);
  }
  await hosts.writeDrain("drained", { by: "ann", why: "kernel update", atMs: Date.now() });
  await hosts.signIn(page, "cluster", "admin");
  for (const [host, [, label, cause]] of Object.entries(cases)) await expect(state(page, host)).toHaveText(label + ADDRESS + cause);
  await checkAccessibility(page, "floating");
});

test("a takeover has no banner, but an address that keeps two holders or none has one", async ({ page, hosts }) => {
  await hosts.join("beta", "balancer");
  const alpha = await hosts.reportAs("alpha", ADDRESS, notice(true, true));
  const beta = await hosts.reportAs("beta", ADDRESS, notice(false, true));
  await hosts.signIn(page, "cluster", "read");
  const banner = region(page, "Outages");
  await expect(state(page, "alpha")).toHaveText(/^holds/);

  // The page reads twice while the address has no holder, which spans 3 s.
  alpha.notice = notice(false, false, "unready");
  await expect(state(page, "alpha")).toHaveText(/^cannot take it/);
  alpha.notice = notice(false, true);
  await expect(state(page, "alpha")).toHaveText(/^can take it/);
  expect(await banner.count()).toBe(0);

  alpha.notice = beta.notice = notice(true, true);
  await expect(banner).toContainText(`Several hosts hold the floating address ${ADDRESS}: alpha, beta.`);
  await expect(state(page, "beta")).toContainText("another host holds it too");
  await checkAccessibility(page, "several-holders");

  // The last report of a silent balancer does not count.
  alpha.notice = undefined;
  await expect(state(page, "alpha")).toHaveText(`unknown${ADDRESS}its balancer is not connected`);
  await expect(banner).toBeHidden();
  beta.notice = notice(true, false, "takeoverFailed");
  await expect(banner).toContainText(`No host that the registry hears from holds the floating address ${ADDRESS}.`);
});
