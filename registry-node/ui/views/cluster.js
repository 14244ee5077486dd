// The registry's nodes, the balancers, the hosts' backups and the changes of leader.

/** @import { Child } from "../dom.js" */
/** @import { Polled } from "../data/polls.js" */
/** @import { ClusterNode, Header, Participant } from "../data/types.js" */
/** @import { Column, Page } from "./parts.js" */
import { transferLeadership } from "../actions/leader.js";
import { administersCluster, monitorsCluster } from "../data/grants.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { bytes, compareNames, duration, integer, nodeName, toNumber } from "../format.js";
import { backupsCard } from "./backups.js";
import { paged } from "./list.js";
import { card, clock, empty, heading, joined, messagePage, note, pill, statePill, table, text, tiles, whenLoaded } from "./parts.js";

/** @returns {Page} */
export function clusterPage() {
  if (!monitorsCluster(session.identity)) {
    return messagePage("Cluster", "Your token may not read the state of the cluster. Sign in with a token that has the read grant.");
  }
  const { watch, polls } = session;
  /** @type {Polled<{ header: Header, nodes?: ClusterNode[] }>} */
  const cluster = polls.get("cluster", { everyMs: 500 });
  /** @type {Polled<{ participants?: Participant[] }>} */
  const roster = polls.get("balancers");
  const header = cluster.data?.header ?? watch.header ?? {};
  const silent = cluster.error?.code === "UNREACHABLE";
  // The last response still describes the page's own node as running.
  const nodes = (cluster.data?.nodes ?? []).map((node) =>
    silent && node.member.id === header.nodeId ? { member: node.member, error: "does not respond to this page" } : node);
  return {
    title: "Cluster",
    content: [
      heading("Cluster", { facts: header.clusterId && `cluster id ${header.clusterId}` }),
      cluster.data && summary(header, nodes, silent, roster.data?.participants ?? (roster.data && [])),
      card("Nodes", null, whenLoaded(cluster, () => nodesTable(nodes, header, silent))),
      card("Balancers", null, whenLoaded(roster, ({ participants = [] }) => balancersTable(participants))),
      backupsCard(),
      watch.leaders.length > 0 && card("Leaders since this page was opened", null, h("ol", { class: "log" }, watch.leaders.map(({ at, header: { leader, term } }) =>
        h("li", { key: at },
          clock(at),
          h("span", { class: "state" }, leader ? pill("good", "leader") : pill("bad", "no leader")),
          h("span", { class: "what" }, leader ? [h("b", {}, text(nodeName(leader))), ` leads in term ${term}`] : "Writes wait for an election."))))),
    ],
  };
}

/**
 * @param {Header} header
 * @param {ClusterNode[]} nodes
 * @param {boolean} silent Whether the page's own node is unreachable, so that the other nodes' states are old.
 * @param {Participant[] | undefined} balancers
 */
function summary({ leader, term, revision }, nodes, silent, balancers) {
  const voters = nodes.filter(({ member }) => member.role !== "LEARNER");
  const spare = voters.filter(({ status }) => status).length - (Math.floor(voters.length / 2) + 1);
  const responding = nodes.filter(({ status }) => status).length;
  const leads = nodes.some(({ member, status }) => member.id === leader?.id && status?.role === "LEADER");
  const alarms = nodes.flatMap(alarmsOf).length;
  const connected = balancers?.filter(({ state }) => state === "CONNECTED").length;
  const tolerance = spare < 0 ? "no quorum" : spare === 0 ? "none may fail" : `${spare} may fail`;
  return tiles([
    { label: "Leader", value: silent ? "unknown" : leader && leads ? nodeName(leader) : "none", tone: !leads && !silent && "bad", detail: leads || silent ? "accepts writes" : "writes are waiting" },
    { label: "Nodes", value: silent ? "unknown" : `${responding} of ${nodes.length}`, tone: !silent && responding < nodes.length && (spare < 0 ? "bad" : "warn"), detail: silent ? "responding" : tolerance },
    { label: "Balancers", value: balancers ? `${connected} of ${balancers.length}` : "–", tone: connected !== balancers?.length && "warn", detail: "connected" },
    { label: "Alarms", value: integer(alarms), tone: alarms > 0 && "bad", detail: alarms > 0 ? "see the nodes below" : "on responding nodes" },
    { label: "Term", value: integer(term), detail: "Raft elections" },
    { label: "Revision", value: integer(revision), detail: "catalog changes" },
  ]);
}

/** @param {ClusterNode} node */
function alarmsOf({ status }) {
  return [...new Set([status?.alarm, status?.diskFull, status?.diskSlow])].filter((alarm) => alarm !== undefined);
}

/**
 * @param {ClusterNode[]} nodes
 * @param {Header} header
 * @param {boolean} silent
 */
function nodesTable(nodes, header, silent) {
  /** @type {Column<ClusterNode>[]} */
  const columns = [
    { title: "Node", kind: "id", cell: ({ member, status }) => [
      text(nodeName(member)),
      member.id === header.nodeId && [" ", h("span", { class: "tag" }, "serves this page")],
      note(joined(text(member.rest), status?.version && text(status.version))),
    ] },
    { title: "Role", kind: "wide", cell: ({ status, error }) => status
      ? [statePill(status.role ?? "UNKNOWN"), silent ? note("last known") : !status.ready && note("not ready: ", text(status.notReadyReason))]
      : [pill("bad", "unreachable"), note(text(error))] },
    { title: "Revision", kind: "n", cell: ({ status }) => (status ? integer(status.revision) : "–") },
    { title: "Lag", kind: "n", cell: ({ status }) => (status ? integer(status.lag) : "–") },
    { title: "Disk free", kind: "n", cell: ({ status }) => (status?.diskFreeBytes ? bytes(toNumber(status.diskFreeBytes)) : "–") },
    { title: "Alarms", cell: (node) => alarmsOf(node).length > 0
      ? alarmsOf(node).map((alarm) => h("span", { class: "alarm is-bad" }, text(alarm)))
      : h("span", { class: "dim" }, node.status ? "none" : "–") },
  ];
  if (administersCluster(session.identity) && nodes.length > 1) {
    columns.push({ title: "Actions", kind: "end", cell: ({ member, status }) => status?.role === "FOLLOWER" && h("button", {
      type: "button", "aria-label": `Make leader: ${nodeName(member)}`, onclick: () => transferLeadership(member),
    }, "Make leader") });
  }
  return table(nodes, ({ member }) => member.id, columns);
}

/**
 * @param {Participant[]} balancers
 * @returns {Child}
 */
function balancersTable(balancers) {
  if (balancers.length === 0) return empty("No balancer has joined. Start one with this registry's address, and it appears here.");
  const sorted = balancers.toSorted((a, b) => compareNames(a.name || a.id, b.name || b.id));
  return paged(sorted, "balancer", (page) => table(page, ({ id }) => id, [
    { title: "Balancer", kind: "id", cell: ({ id, name }) => [text(name || id), name && note(text(id))] },
    { title: "State", kind: "wide", cell: ({ state, silentMs }) => [
      statePill(state),
      state !== "CONNECTED" && note(`silent for ${duration(toNumber(silentMs))}; barriers ${state === "LOST" ? "no longer" : "still"} wait for it`),
    ] },
    { title: "Services", cell: ({ service }) => (service ? text(service) : "any") },
    // A new leader knows no revision until the balancer reports.
    { title: "Revision", kind: "n", cell: ({ revision, lag }) => (!revision && lag ? "–" : integer(revision)) },
    { title: "Lag", kind: "n", cell: ({ revision, lag }) => (!revision && lag ? "–" : integer(lag)) },
  ]));
}
