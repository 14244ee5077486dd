//! Queries the status of each process. The types define the output of `status -o json`, which scripts rely on.

use std::{collections::BTreeSet, fmt, time::Duration};

use futures_util::future::join_all;
use proto::registry::v1::{StatusResponse, member};
use serde::{Deserialize, Serialize};

use crate::launcher::{
    access::Access,
    http,
    spec::Kind,
    state::{Process, State},
};

#[cfg(test)]
mod tests;

/// A process that does not respond within this time counts as down.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The status of all processes of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The registry nodes, ordered by id.
    pub nodes: Vec<NodeStatus>,
    /// The balancers, ordered by name.
    pub balancers: Vec<BalancerStatus>,
    /// The sample backends, ordered by name.
    pub backends: Vec<BackendStatus>,
}

/// A registry node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The process name, such as `node-1`.
    pub name: String,
    /// The Raft node id.
    pub id: u64,
    /// The URL of the REST API.
    pub rest: String,
    /// The URL of the gRPC API.
    pub grpc: String,
    /// The URL for traffic between nodes.
    pub peer: String,
    /// The process id, or `None` if the process is not running.
    pub pid: Option<i32>,
    /// The role that the node reports, or [`Role::Down`] if it does not respond.
    pub role: Role,
    /// The catalog revision that the node has applied, or 0 if it does not respond.
    pub revision: u64,
}

/// The Raft role of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// The node is the leader.
    Leader,
    /// The node follows a leader or is waiting for one.
    Follower,
    /// The node replicates the log but does not vote.
    Learner,
    /// The node is campaigning in an election.
    Candidate,
    /// The node does not respond, because it is stopped, paused or still starting.
    #[default]
    Down,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Learner => "learner",
            Role::Candidate => "candidate",
            Role::Down => "down",
        })
    }
}

/// A balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerStatus {
    /// The process name, such as `lb-1`.
    pub name: String,
    /// The URL for proxied requests.
    pub http: String,
    /// The URL of the admin API.
    pub admin: String,
    /// The process id, or `None` if the process is not running.
    pub pid: Option<i32>,
    /// The number of endpoints that can receive requests, or 0 if the balancer does not respond.
    pub ready_endpoints: u64,
}

/// A sample backend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendStatus {
    /// The process name, such as `backend-1`.
    pub name: String,
    /// The service name.
    pub service: String,
    /// The URL for requests.
    pub url: String,
    /// The process id, or `None` if the process is not running.
    pub pid: Option<i32>,
}

impl Status {
    /// Returns the nodes that claim leadership. During a partition there may be two; the real leader has the higher
    /// term.
    pub fn leaders(&self) -> impl Iterator<Item = &NodeStatus> {
        self.nodes.iter().filter(|node| node.role == Role::Leader)
    }
}

/// Queries all processes concurrently, with the credentials for the nodes and for the balancers' admin API.
pub(crate) async fn gather(state: &State, nodes: &Access, balancers: &Access) -> Status {
    let mut status = Status::default();
    for one in join_all(state.processes.iter().map(|process| query(process, nodes, balancers))).await {
        match one {
            ProcessStatus::Node(node) => status.nodes.push(node),
            ProcessStatus::Balancer(balancer) => status.balancers.push(balancer),
            ProcessStatus::Backend(backend) => status.backends.push(backend),
        }
    }
    status
}

enum ProcessStatus {
    Node(NodeStatus),
    Balancer(BalancerStatus),
    Backend(BackendStatus),
}

async fn query(process: &Process, nodes: &Access, balancers: &Access) -> ProcessStatus {
    let name = process.spec.name.clone();
    let pid = process.running().map(|pid| pid.pid);
    match process.spec.kind.clone() {
        Kind::Node { id, rest, grpc, peer } => {
            let report =
                if pid.is_some() { query_node(nodes, &rest).await } else { None }.unwrap_or_default();
            ProcessStatus::Node(NodeStatus {
                name,
                id,
                rest,
                grpc,
                peer,
                pid,
                role: report.role,
                revision: report.revision,
            })
        }
        Kind::Balancer { http, admin } => {
            let ready_endpoints = if pid.is_some() { query_balancer(balancers, &admin).await } else { 0 };
            ProcessStatus::Balancer(BalancerStatus { name, http, admin, pid, ready_endpoints })
        }
        Kind::Backend { service, url, .. } => {
            ProcessStatus::Backend(BackendStatus { name, service, url, pid })
        }
    }
}

/// The parts of a node's `/v1/status` response that are used here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeReport {
    pub role: Role,
    pub term: u64,
    pub revision: u64,
}

/// Queries the node at the URL `rest`. Returns `None` if it does not respond with a valid status.
pub(crate) async fn query_node(access: &Access, rest: &str) -> Option<NodeReport> {
    let answer = http::get_with(access, &format!("{rest}/v1/status"), REQUEST_TIMEOUT).await.ok()?;
    answer.is_ok().then(|| parse_node(&answer.body))?
}

fn parse_node(json: &[u8]) -> Option<NodeReport> {
    let status: StatusResponse = serde_json::from_slice(json).ok()?;
    let role = match status.role() {
        member::Role::Leader => Role::Leader,
        member::Role::Learner => Role::Learner,
        member::Role::Candidate => Role::Candidate,
        member::Role::Follower | member::Role::Unspecified => Role::Follower,
    };
    let header = status.header?;
    Some(NodeReport { role, term: header.term, revision: header.revision })
}

async fn query_balancer(access: &Access, admin: &str) -> u64 {
    let answer = http::get_with(access, &format!("{admin}/v1/endpoints"), REQUEST_TIMEOUT).await;
    answer.ok().and_then(|answer| answer.json()).map_or(0, |json| ready_endpoints(&json))
}

/// Returns the number of ready endpoints from a balancer's `/v1/endpoints` response.
fn ready_endpoints(json: &serde_json::Value) -> u64 {
    json.get("ready").and_then(serde_json::Value::as_u64).unwrap_or(0)
}

/// Describes each of `backends` that is not up and in rotation, according to a balancer's `/v1/endpoints` response.
/// That includes endpoints before their first health check, which receive requests only until another endpoint is up.
pub(crate) fn not_in_rotation(json: &serde_json::Value, backends: &BTreeSet<String>) -> Vec<String> {
    let endpoints = json["endpoints"].as_array().map(Vec::as_slice).unwrap_or_default();
    let reason = |id: &String| {
        let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint["id"] == id.as_str()) else {
            return Some(format!("{id} is unknown to the balancer"));
        };
        let [state, why] = ["state", "why"].map(|key| endpoint[key].as_str().unwrap_or_default());
        let is_in = state == "up" && endpoint["in_rotation"] == true;
        (!is_in).then(|| format!("{id} receives no requests yet ({state}: {why})"))
    };
    backends.iter().filter_map(reason).collect()
}
