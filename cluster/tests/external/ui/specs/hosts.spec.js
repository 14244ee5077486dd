// The table of hosts, and how a host's drain appears in the other views.

import { HOSTILE, button, checkAccessibility, confirm, escaped, expect, follow, open, region, row } from "../fixtures.js";
import { hostCell, hostRow, test } from "../hosts.js";

test("one table shows each host's node, balancer and drain", async ({ page, hosts }) => {
  await hosts.join("beta", "node,balancer");
  await hosts.join("gamma", "node");
  await hosts.join("delta", "services");
  await hosts.startBalancer("alpha");
  await hosts.signIn(page, "cluster", "admin");
  await expect(hostRow(page, "alpha")).toContainText(`alpha serves this page${hosts.addresses.alpha}node, balancer, services`);
  await expect(hostCell(page, "alpha", "Node")).toHaveText(/^leaderlag 0[\d.]+ [GMT]iB freeversion/);
  await expect(hostCell(page, "alpha", "Balancer")).toHaveText("connectedlag 0");
  await expect(hostCell(page, "beta", "Node")).toHaveText(/^follower/);
  await expect(hostCell(page, "beta", "Balancer")).toHaveText("not joined");
  await expect(hostCell(page, "delta", "Node")).toHaveText("–");
  await expect(page.getByRole("table")).toHaveCount(1);
  await expect(page.getByRole("columnheader")).toHaveText(["Host", "State", "Node", "Balancer", "Backup", "Actions"]);

  const balancer = await hosts.startBalancer("beta");
  await expect(hostCell(page, "beta", "Balancer")).toHaveText(/^connected/);
  balancer.kill("SIGTERM");
  await expect(hostCell(page, "beta", "Balancer")).toHaveText(/^stoppedfor \d+ s/);
  await expect(page.locator(".tiles")).toContainText("Balancers1 of 2");

  await expect(button(page, "Make leader: beta")).toBeVisible();
  await hosts.writeDrain("beta", { state: "drained", by: HOSTILE, why: HOSTILE, atMs: Date.UTC(2020, 5, 15, 12) });
  await expect(hostCell(page, "beta", "State")).toContainText(`drainedby ${escaped(HOSTILE)} · `);
  await expect(hostCell(page, "beta", "State").locator("time")).toContainText("Jun 2020");
  await expect(hostCell(page, "beta", "State").locator("q")).toHaveText(escaped(HOSTILE));
  await expect(hostCell(page, "alpha", "State")).toHaveText("up");
  await expect(button(page, "Make leader: beta")).toBeHidden();
  await checkAccessibility(page, "hosts");

  // A resumed host keeps its row for a while.
  await hosts.writeDrain("beta", { state: { awaiting: ["web"] } });
  await expect(hostCell(page, "beta", "State")).toHaveText("degradedno report from its balancer");
  await button(page, "Make leader: beta").click();
  await expect(page.getByRole("dialog")).toContainText("Transfer leadership to beta?");

  // This token gets the list of hosts without the ids of their nodes.
  await button(page, "Cancel").click();
  await hosts.signIn(page, "cluster", "read");
  await expect(hostCell(page, "beta", "Node")).toHaveText(/^follower/);
  await expect(page.getByRole("table")).toHaveCount(1);
});

test("a host whose programs are all silent is down, until a drain declares that it is off", async ({ page, hosts }) => {
  await hosts.join("beta", "balancer");
  await hosts.startBalancer("alpha");
  const balancer = await hosts.startBalancer("beta");
  await hosts.signIn(page, "cluster", "read");
  await expect(hostCell(page, "beta", "State")).toHaveText("up");

  balancer.kill("SIGKILL");
  await expect(hostCell(page, "beta", "State")).toHaveText("down", { timeout: 30_000 });
  await expect(region(page, "Outages")).toContainText("The host beta is down.");
  await checkAccessibility(page, "host-down");

  await hosts.writeDrain("beta", { state: "drained" });
  await expect(hostCell(page, "beta", "State")).toHaveText("off drained");
  await expect(region(page, "Outages")).toBeHidden();
});

test("alarms, and nodes and balancers without a host, stay visible", async ({ page, hosts }) => {
  await hosts.api("PUT", "/v1/balancers/edge-1", { name: "edge" });
  await page.route("**/v1/cluster", async (route) => {
    const json = await hosts.api("GET", "/v1/cluster");
    json.nodes[0].status.diskFull = "only 1 MiB is free";
    json.nodes.push({ member: { id: "99", name: "witness" }, error: "connection refused" });
    await route.fulfill({ json });
  });
  await hosts.signIn(page, "cluster", "read");
  await expect(hostCell(page, "alpha", "Node").locator(".alarm")).toHaveText("only 1 MiB is free");
  await expect(region(page, "Nodes without a host").locator("tbody tr")).toHaveText([/^witness.*unreachable/]);
  await expect(region(page, "Balancers without a host").locator("tbody tr")).toHaveText([/^edge/]);
  await checkAccessibility(page, "without-host");

  // Without a leader, the node cannot list the hosts.
  await page.route("**/v1/hosts?*", (route) => route.fulfill({ status: 503, json: { code: "NO_LEADER", detail: "no leader" } }));
  await expect(region(page, "Hosts")).toContainText(/No leader\..*This data is \d+ s old/);
  await page.reload();
  await expect(region(page, "Nodes").locator("tbody tr")).toHaveText([/^alpha/, /^witness/]);
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("a service and its instances name a drained host, and the command that resumes it", async ({ page, hosts }) => {
  // The host has the name of the service, whose pause would be in the same table.
  await hosts.join("web", "services");
  const { alpha, web } = hosts.addresses;
  const env = { REGISTRY_ENDPOINTS: hosts.url, REGISTRY_TOKEN: hosts.rootToken, REGISTRY_CA_FILE: hosts.path("alpha", "etc/flux/ca.pem") };
  const server = 'require("node:http").createServer((_, response) => response.end()).listen(process.env.PORT, process.argv[1])';
  for (const address of [alpha, web]) {
    const command = ["registryctl", "run", "web", "--follow", "--version", "v1", "--host", address, "--", process.execPath, "-e", server, address];
    hosts.start(command, { ...env, STATE_DIRECTORY: hosts.path(address, "state") });
  }
  await hosts.signIn(page, "services/web", "operate");
  await expect(hostRow(page, "alpha")).toContainText(`alpha${alpha}ready`);
  await expect(hostRow(page, "web")).toContainText(`web${web}ready`);

  await hosts.registryctl("alpha", "hosts", "drain", "web");
  await expect(hostRow(page, "web")).toContainText(new RegExp(`web${web}drainedby \\S`));
  await expect(hostRow(page, "alpha")).toContainText("ready");
  await expect(page.locator(".heading .pill")).toHaveText("ok");
  await checkAccessibility(page, "drained-service");
  await open(page, hosts);
  await expect(region(page, "All services").locator("tbody tr")).toHaveText([/^webok/]);

  await open(page, hosts, "services/web");
  await follow(row(region(page, "Instances"), web).getByRole("link"));
  const banner = page.locator(".banner");
  await expect(banner).toContainText("its host web is drained. To end the drain, run registryctl hosts resume web.Drained by ");
  await expect(page.locator(".heading").getByRole("button")).toHaveCount(0);
  await checkAccessibility(page, "drained-instance");

  // An instance in its own maintenance can be set to up, but the drain still holds it.
  await hosts.api("PUT", "/v1/instances/cache-1", { service: "cache", url: `http://${web}:1`, ttlMs: 600_000 });
  await hosts.api("PUT", "/v1/instances/cache-1/status", { status: "MAINTENANCE" });
  await open(page, hosts, "instances/cache-1");
  await button(page, "Set to up").click();
  await confirm(page, "repaired");
  await expect(page.getByRole("log")).toContainText("gets no requests while its host is drained");
  await expect(banner).toContainText("hosts resume web.");

  // The node does not show this token the drain, but the instances reveal it.
  await hosts.signIn(page, "cluster", "operate:web");
  await expect(region(page, "Hosts")).toContainText("To see floating addresses and the reasons for drains");
  await expect(page.getByRole("columnheader")).toHaveText(["Host", "State", "Node", "Balancer", "Backup"]);
  await open(page, hosts, "services/web");
  await expect(hostRow(page, "web")).toContainText(`web${web}drained`);
  await follow(row(region(page, "Instances"), web).getByRole("link"));
  await expect(banner).toContainText("hosts resume web.");
  await hosts.registryctl("alpha", "hosts", "resume", "web");
  await expect(button(page, "Drain")).toBeVisible();
  await expect(banner).toBeHidden();
});
