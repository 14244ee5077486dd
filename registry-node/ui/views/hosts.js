// The table of hosts, and the nodes and balancers that belong to none.

/** @import { Child } from "../dom.js" */
/** @import { Host } from "../data/hosts.js" */
/** @import { Drain } from "../data/pauses.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { ClusterNode, Participant } from "../data/types.js" */
/** @import { Nodes } from "./nodes.js" */
/** @import { Column } from "./parts.js" */
import { pollBackups } from "../data/backups.js";
import { pollFloatingAddresses } from "../data/floating.js";
import { readsAllServices } from "../data/grants.js";
import { pollHosts } from "../data/hosts.js";
import { pollPauses } from "../data/pauses.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { compareNames } from "../format.js";
import { backupState } from "./backups.js";
import { balancersTable, balancerState } from "./balancers.js";
import { drainedState } from "./drains.js";
import { floatingStates } from "./floating.js";
import { paged } from "./list.js";
import { makeLeaderButton, nodesTable, nodeState, offersTransfer, ownNodeTag } from "./nodes.js";
import { card, code, empty, note, pill, table, text, whenLoaded } from "./parts.js";

/** @param {string} label */
const dim = (label) => h("span", { class: "dim" }, label);

/** @param {Host} host */
const hasNode = ({ roles = [] }) => roles.includes("node");

/** @param {Host} host */
const hasBalancer = ({ roles = [] }) => roles.includes("balancer") || roles.includes("internal");

/**
 * The brief list of hosts has no node ids, but a node has its host's name.
 * @param {Host} host
 * @param {ClusterNode} node
 */
const runsNode = (host, { member }) => hasNode(host) && (host.nodeId ? member.id === host.nodeId : member.name === host.name);

/**
 * @param {Host} host
 * @param {Participant} balancer
 */
const runsBalancer = (host, { name }) => name === host.name && hasBalancer(host);

/**
 * @param {Host} host
 * @param {Drain | undefined} drain Undefined also if the token may not read it.
 * @param {boolean} isOld Whether the leader has stopped reporting the states.
 */
function hostState({ state, silent }, drain, isOld) {
  if (state === "OFF") return [pill("warn", "off"), " ", drainedState(drain)];
  if (drain || state === "DRAINED") return drainedState(drain);
  if (state === "DOWN") return pill("bad", "down");
  if (state === "DEGRADED") return [pill("warn", "degraded"), note("no report from ", text(silent))];
  return state === "UP" && !isOld ? pill("good", "up") : dim("unknown");
}

/**
 * @param {Host[]} hosts
 * @param {Nodes} cluster
 * @param {Participant[] | undefined} balancers Undefined while they are unknown.
 * @param {Polled<unknown>[]} sources The polls behind those arguments.
 * @returns {Child}
 */
export function hostsCards(hosts, cluster, balancers, sources) {
  const seesAll = readsAllServices(session.identity);
  const backups = pollBackups(hosts.length);
  const [pauses, floating] = seesAll ? [pollPauses(), pollFloatingAddresses()] : [];
  const [drains, addresses = []] = [pauses?.data?.drains, floating?.data];
  /** @param {Host} host */
  const isDrained = ({ name }) => Boolean(drains?.has(name));
  /** @param {Host} host */
  const nodeOf = (host) => cluster.nodes.find((node) => runsNode(host, node));

  /** @type {(Column<Host> | false)[]} */
  const columns = [
    { title: "Host", kind: "id", cell(host) {
      const node = nodeOf(host);
      return [text(host.name), node && ownNodeTag(node, cluster.header), note(text(host.address)), note(text(host.roles?.join(", ")))];
    } },
    { title: "State", cell: (host) => hostState(host, drains?.get(host.name), pollHosts().isOld) },
    { title: "Node", cell(host) {
      const node = nodeOf(host);
      if (node) return nodeState(node, cluster.silent);
      if (!hasNode(host)) return dim("–");
      return cluster.nodes.length > 0 ? pill("warn", "not a member") : dim("unknown");
    } },
    { title: "Balancer", cell(host) {
      if (!hasBalancer(host)) return dim("–");
      if (!balancers) return dim("unknown");
      const own = balancers.filter((balancer) => runsBalancer(host, balancer));
      return own.length > 0 ? own.map((balancer) => balancerState(balancer, isDrained(host))) : pill("warn", "not joined");
    } },
    addresses.length > 0 && { title: "Floating address", cell(host) {
      const states = floatingStates(addresses, host.name, isDrained(host));
      return states.length > 0 ? states : dim("–");
    } },
    { title: "Backup", cell(host) {
      const backup = backups.data?.find((one) => one.host === host.name);
      return backup ? backupState(backup, host) : dim("unknown");
    } },
    offersTransfer(cluster) && { title: "Actions", kind: "end", cell(host) {
      const node = nodeOf(host);
      return node && drains && !isDrained(host) && makeLeaderButton(node);
    } },
  ];

  const old = [...sources, backups, pauses, floating].filter((polled) => polled !== undefined).filter((polled) => polled.isOld);
  const { at = 0, error, isOld = false } = old.toSorted((a, b) => a.at - b.at).at(0) ?? {};
  const sorted = hosts.toSorted((a, b) => compareNames(a.name, b.name));
  const otherNodes = cluster.nodes.filter((node) => !hosts.some((host) => runsNode(host, node)));
  const otherBalancers = (balancers ?? []).filter((balancer) => !hosts.some((host) => runsBalancer(host, balancer)));
  return [
    card("Hosts", null,
      whenLoaded({ data: sorted, at, error, isOld }, () => paged(sorted, "host", (page) =>
        h("div", { key: "hosts", class: "hosts" }, table(page, ({ name }) => name, columns.filter((column) => column !== false))))),
      !seesAll && empty("To see floating addresses and the reasons for drains, sign in with a token that has the grant ", code("read"), " for all services.")),
    otherNodes.length > 0 && card("Nodes without a host", null, nodesTable(otherNodes, cluster)),
    otherBalancers.length > 0 && card("Balancers without a host", null, balancersTable(otherBalancers)),
  ];
}
