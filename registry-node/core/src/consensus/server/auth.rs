//! Decides whether a peer that has authenticated with TLS may make a call. Plain connections prove nothing, and are not
//! checked.
//!
//! The node id in the certificate must be the one that the message claims, and must belong to a member. A node that lags
//! or has no data may not know all members yet, and the leader may be one of the unknown ones. It therefore also accepts
//! the nodes in its own flags, and those that a node that it knows reports as members.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
    time::Duration,
};

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use proto::raft::v1 as pb;
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tonic::{Request, Status};
use tracing::warn;

use crate::{
    config::{Config, Origin},
    consensus::{node::Node, peer::metadata, types::Vote},
    protocol_detect::is_new_warning,
};

/// Timeout for asking one node for its members.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between two rounds of such questions, which any holder of a node certificate can trigger.
const ASK_INTERVAL: Duration = Duration::from_millis(200);

/// The node id in the certificate of a connection, or `None` for plain text.
#[derive(Debug, Clone, Copy)]
pub struct Sender(pub Option<u64>);

impl Sender {
    pub fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get().copied().unwrap_or(Self(None))
    }

    /// Fails if the sender has the certificate of another node than `claimed`.
    pub fn must_be(self, claimed: u64) -> Result<(), Status> {
        let Some(id) = self.0.filter(|id| *id != claimed) else { return Ok(()) };
        let why = format!("the sender claims to be node {claimed}, but its certificate is that of node {id}");
        if is_new_warning(format!("node {id} claims another id")) {
            warn!("refused a peer: {why}");
        }
        Err(Status::unauthenticated(why))
    }

    /// Fails if the sender speaks for another leader or candidate.
    pub fn must_own(self, vote: &Vote) -> Result<(), Status> {
        self.must_be(vote.leader_id.node_id)
    }
}

/// The nodes that count as members although this node's membership may not list them.
pub struct KnownNodes {
    /// The addresses in `--members` and `--peer-override`.
    listed: BTreeMap<u64, String>,
    /// Members according to other nodes. Removed ones stay, and are refused as removed.
    reported: Mutex<BTreeSet<u64>>,
    /// Notified when an unknown node has called.
    refused: Notify,
}

impl KnownNodes {
    pub fn new(config: &Config) -> Self {
        let mut listed = match &config.origin {
            Origin::Bootstrap(members) => members.clone(),
            Origin::Join(_) => BTreeMap::new(),
        };
        listed.extend(config.peer_override.clone());
        Self { listed, reported: Mutex::default(), refused: Notify::new() }
    }

    fn contains(&self, id: u64) -> bool {
        self.listed.contains_key(&id) || self.reported.lock().expect("the lock is not poisoned").contains(&id)
    }

    /// Fails if `sender` has the certificate of a node that is not a member. The error is one that a sender retries,
    /// because this node may only be lagging.
    pub fn check_is_member(&self, node: &Node, sender: Sender) -> Result<(), Status> {
        let Some(id) = sender.0 else { return Ok(()) };
        let is_current = {
            let metrics = node.raft().server_metrics();
            let metrics = metrics.borrow_watched();
            // A leader that removes itself must still commit that change.
            let is_leader = metrics.vote.committed && metrics.vote.leader_id.node_id == id;
            is_leader || metrics.membership_config.get_node(&id).is_some()
        };
        if is_current || (self.contains(id) && node.retired_at(id).is_none()) {
            return Ok(());
        }
        self.refused.notify_one();
        let why = format!("node {} does not know node {id} as a member", node.id());
        if is_new_warning(why.clone()) {
            warn!(
                "refused a peer: {why}. If it has become one, and no node that this one knows is running, restart this \
                 node with --peer-override {id}=HOST:PEER_PORT"
            );
        }
        Err(Status::failed_precondition(why))
    }

    /// Asks the known nodes for their members at startup, and again whenever an unknown node has called.
    pub async fn learn_members(&self, node: &Node) {
        while !node.stopped() {
            let mut nodes: Vec<(Option<u64>, String)> =
                node.members().into_iter().map(|member| (Some(member.id), member.peer)).collect();
            nodes.extend(self.listed.iter().map(|(id, at)| (Some(*id), format!("http://{at}"))));
            if let Origin::Join(at) = &node.settings().origin {
                nodes.push((None, format!("http://{at}")));
            }
            let others = nodes.into_iter().filter(|(id, _)| *id != Some(node.id()));
            join_all(others.map(|(id, url)| self.ask_for_members(node, id, url))).await;
            sleep(ASK_INTERVAL).await;
            while timeout(ASK_TIMEOUT, self.refused.notified()).await.is_err() && !node.stopped() {}
        }
    }

    async fn ask_for_members(&self, node: &Node, id: Option<u64>, url: String) {
        let url = id.map(|id| node.peers().url(id, &url)).unwrap_or(url);
        let mut client = node.peers().client_at(id, &url);
        let request = pb::IdentifyRequest { from: node.id(), joining: false };
        let Ok(Ok(response)) = timeout(ASK_TIMEOUT, client.identify(request)).await else { return };
        if response.get_ref().cluster_id == *node.settings().cluster_id {
            let members = metadata::members(response.metadata());
            self.reported.lock().expect("the lock is not poisoned").extend(members);
        }
    }
}
