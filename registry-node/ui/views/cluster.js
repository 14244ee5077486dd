// The cluster's summary, its hosts or else its nodes and balancers, and the changes of leader.

/** @import { Polled } from "../data/polls.js" */
/** @import { ClusterNode, Header, Participant } from "../data/types.js" */
/** @import { Page } from "./parts.js" */
import { monitorsCluster } from "../data/grants.js";
import { pollHosts, pollStoppedBalancers } from "../data/hosts.js";
import { session } from "../data/session.js";
import { h } from "../dom.js";
import { integer, nodeName } from "../format.js";
import { balancersTable, withStopped } from "./balancers.js";
import { hostsCards } from "./hosts.js";
import { alarmsOf, nodesTable } from "./nodes.js";
import { card, clock, empty, heading, messagePage, pill, text, tiles, whenLoaded } from "./parts.js";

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
  const hosts = pollHosts();
  const stopped = hosts.data?.length ? pollStoppedBalancers().data : [];
  const balancers = roster.data && !roster.isOld ? withStopped(roster.data.participants ?? [], stopped ?? []) : undefined;
  const tables = () => {
    if (hosts.data?.length) return hostsCards(hosts.data, { nodes, header, silent }, stopped && balancers, [cluster, roster, hosts]);
    // Only a cluster with a leader can list its hosts, and the nodes matter most when it has none.
    if (!hosts.data && !hosts.error && (header.leader || !cluster.data)) return empty("Loading…");
    return [
      card("Nodes", null, whenLoaded(cluster, () => nodesTable(nodes, { nodes, header, silent }))),
      card("Balancers", null, whenLoaded(roster, ({ participants = [] }) => balancersTable(participants))),
    ];
  };
  return {
    title: "Cluster",
    content: [
      heading("Cluster", { facts: header.clusterId && `cluster id ${header.clusterId}` }),
      cluster.data && summary(header, nodes, silent, balancers),
      tables(),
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
