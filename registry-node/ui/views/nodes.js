// The registry's nodes, as a table of their own or as cells in the table of hosts.

/** @import { Child } from "../dom.js" */
/** @import { ClusterNode, Header } from "../data/types.js" */
/** @import { Column } from "./parts.js" */
import { transferLeadership } from "../actions/leader.js";
import { administersCluster } from "../data/grants.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { bytes, integer, nodeName, toNumber } from "../format.js";
import { joined, note, pill, statePill, table, text } from "./parts.js";

/**
 * @typedef {object} Nodes
 * @property {ClusterNode[]} nodes All nodes of the cluster.
 * @property {Header} header
 * @property {boolean} silent Whether the page's own node is unreachable, so that the other nodes' states are old.
 */

/** @param {ClusterNode} node */
export function alarmsOf({ status }) {
  return [...new Set([status?.alarm, status?.diskFull, status?.diskSlow])].filter((alarm) => alarm !== undefined);
}

/** @param {ClusterNode} node */
const alarms = (node) => alarmsOf(node).map((alarm) => h("span", { class: "alarm is-bad" }, text(alarm)));

/**
 * @param {ClusterNode} node
 * @param {Header} header
 */
export const ownNodeTag = ({ member }, header) => member.id === header.nodeId && [" ", h("span", { class: "tag" }, "serves this page")];

/**
 * @param {ClusterNode} node
 * @param {boolean} silent
 */
function role({ status, error }, silent) {
  return status
    ? [statePill(status.role ?? "UNKNOWN"), silent ? note("last known") : !status.ready && note("not ready: ", text(status.notReadyReason))]
    : [pill("bad", "unreachable"), note(text(error))];
}

/**
 * Describes a node in one cell.
 * @param {ClusterNode} node
 * @param {boolean} silent
 * @returns {Child}
 */
export function nodeState(node, silent) {
  const { status } = node;
  return [
    role(node, silent),
    status && note(`lag ${integer(status.lag)}`),
    status?.diskFreeBytes && note(`${bytes(toNumber(status.diskFreeBytes))} free`),
    status?.version && note("version ", text(status.version)),
    alarms(node),
  ];
}

/** @param {Nodes} cluster */
export const offersTransfer = ({ nodes, silent }) =>
  administersCluster(session.identity) && nodes.length > 1 && !silent && nodes.some(({ status }) => status?.role === "LEADER" && status.ready);

/** @param {ClusterNode} node */
export function makeLeaderButton({ member, status }) {
  return status?.role === "FOLLOWER" && h("button", {
    type: "button", "aria-label": `Make leader: ${nodeName(member)}`, onclick: () => transferLeadership(member),
  }, "Make leader");
}

/**
 * @param {ClusterNode[]} shown
 * @param {Nodes} cluster
 */
export function nodesTable(shown, cluster) {
  /** @type {Column<ClusterNode>[]} */
  const columns = [
    { title: "Node", kind: "id", cell: (node) => [
      text(nodeName(node.member)),
      ownNodeTag(node, cluster.header),
      note(joined(text(node.member.rest), node.status?.version && text(node.status.version))),
    ] },
    { title: "Role", kind: "wide", cell: (node) => role(node, cluster.silent) },
    { title: "Revision", kind: "n", cell: ({ status }) => (status ? integer(status.revision) : "–") },
    { title: "Lag", kind: "n", cell: ({ status }) => (status ? integer(status.lag) : "–") },
    { title: "Disk free", kind: "n", cell: ({ status }) => (status?.diskFreeBytes ? bytes(toNumber(status.diskFreeBytes)) : "–") },
    { title: "Alarms", cell: (node) => (alarmsOf(node).length > 0 ? alarms(node) : h("span", { class: "dim" }, node.status ? "none" : "–")) },
  ];
  if (offersTransfer(cluster)) columns.push({ title: "Actions", kind: "end", cell: makeLeaderButton });
  return table(shown, ({ member }) => member.id, columns);
}
