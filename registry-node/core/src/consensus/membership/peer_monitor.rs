//! The background task that checks who responds at each member's address, and follows members that have moved.
//!
//! A member is sought at its `--peer-override` address, or else at its recorded address, its `--members` address and its
//! host's. The leader records the addresses that a member advertises there. A node never announces a new address by
//! itself: a copy of its data directory could otherwise take over its votes.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use futures_util::future::join_all;
use openraft::{ChangeMembers, Precondition, async_runtime::watch::WatchReceiver};
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use tokio::time::{Instant, timeout};
use tracing::{error, info, warn};

use super::{
    MEMBERSHIP_TIMEOUT,
    flag_check::{SETTLE_TIME, flag_mismatch},
};
use crate::{
    config::Origin,
    consensus::{
        leadership::Leadership,
        node::{Node, changed_or},
        peer::{
            clients::Purpose,
            dialer::{Wire, tls_failure},
        },
        reads::Reads,
        types::{Address, LeaderState, LogId},
    },
};

/// Timeout of one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between rounds while a member is unreachable or has moved.
const INTERVAL_UNSETTLED: Duration = Duration::from_secs(1);
/// Interval between rounds otherwise. A change of leader also starts a round.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a node with peers probes its `--join` address, which may be that of a node that was removed long ago.
const JOIN_PROBE_TIME: Duration = Duration::from_secs(60);

/// Probes the members, and keeps the results.
pub struct PeerMonitor {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    reads: Arc<Reads>,
    /// Describes each member that the last round did not reach.
    unreachable: Mutex<Vec<String>>,
    /// The cluster id of the node at the `--join` address, once it has responded.
    join_cluster: OnceLock<String>,
    /// The peer URLs according to the hosts' records, which only an administrator can change.
    host_urls: Mutex<BTreeMap<u64, String>>,
}

impl PeerMonitor {
    pub fn new(node: Arc<Node>, leadership: Arc<Leadership>, reads: Arc<Reads>) -> Arc<Self> {
        Arc::new(Self {
            node,
            leadership,
            reads,
            unreachable: Mutex::default(),
            join_cluster: OnceLock::new(),
            host_urls: Mutex::default(),
        })
    }

    pub fn set_host_urls(&self, urls: BTreeMap<u64, String>) {
        *self.host_urls.lock().expect("the lock is not poisoned") = urls;
    }

    /// Describes the flags that disagree with the stored membership, if any do.
    pub fn flag_mismatch(&self) -> Option<String> {
        flag_mismatch(&self.node, self.reads.caught_up().is_ok(), self.join_cluster.get().map(String::as_str))
    }

    /// Describes the members that this node cannot reach, if there are any.
    pub fn unreachable_members(&self) -> Option<String> {
        let unreachable = self.unreachable();
        let remedy = if self.is_of_host() {
            "Start flux-registry there, or run `registryctl hosts address` on a host that has moved. If a majority is \
             permanently lost, run `registryctl recover` on a surviving node"
        } else {
            "Start these nodes, or give every node their new peer addresses in --members or --peer-override. If a \
             majority is permanently lost, see `registry-node recover --help`"
        };
        (!unreachable.is_empty()).then(|| format!("{}. {remedy}", unreachable.join("; ")))
    }

    /// Returns whether `registryctl init` or `join` has set this node up.
    fn is_of_host(&self) -> bool {
        self.host_urls.lock().expect("the lock is not poisoned").contains_key(&self.node.id())
    }

    fn unreachable(&self) -> Vec<String> {
        self.unreachable.lock().expect("the lock is not poisoned").clone()
    }

    /// Probes the members and logs mismatched flags, until the node stops.
    pub async fn run(self: Arc<Self>) {
        let mut lead = self.node.lead().clone();
        let (mut logged_mismatch, mut logged_unreachable) = (None, Vec::new());
        while !self.node.stopped() {
            lead.mark_unchanged();
            let (settled, ()) = tokio::join!(self.probe_members(), self.probe_join_address());
            let mismatch = self.flag_mismatch();
            match &mismatch {
                _ if mismatch == logged_mismatch => {}
                Some(why) => error!(node = self.node.id(), "{why}"),
                None => info!(node = self.node.id(), "the flags agree with the membership again"),
            }
            logged_mismatch = mismatch;
            let unreachable =
                if self.leadership.is_out_of_contact() { self.unreachable() } else { Vec::new() };
            if unreachable != logged_unreachable
                && let Some(why) = self.unreachable_members()
                && !unreachable.is_empty()
            {
                warn!(node = self.node.id(), "no contact with a leader or a quorum: {why}");
            }
            logged_unreachable = unreachable;
            let starting = self.node.uptime() < SETTLE_TIME;
            let interval = if settled && !starting { INTERVAL } else { INTERVAL_UNSETTLED };
            changed_or(Instant::now() + interval, &mut lead).await;
        }
    }

    /// Runs one round. Returns whether all members responded and advertise their recorded addresses.
    async fn probe_members(&self) -> bool {
        let membership = self.node.raft().server_metrics().borrow_watched().membership_config.clone();
        let probes = membership
            .nodes()
            .map(async |(id, recorded)| (*id, recorded.clone(), self.find_member(*id, &recorded.peer).await));
        let (mut unreachable, mut moved) = (Vec::new(), Vec::new());
        for (id, recorded, found) in join_all(probes.collect::<Vec<_>>()).await {
            match found {
                Ok(advertised) if advertised == recorded => {}
                Ok(advertised) => moved.push((id, recorded, advertised)),
                Err(why) => unreachable.push(why),
            }
        }
        let settled = unreachable.is_empty() && moved.is_empty();
        *self.unreachable.lock().expect("the lock is not poisoned") = unreachable;
        if matches!(self.node.leader_state(), LeaderState::Here { .. })
            && self.node.joint_config_log_id().is_none()
        {
            self.record_addresses(moved, *membership.log_id()).await;
        }
        settled
    }

    /// Returns the addresses that member `id` advertises, and directs calls to the URL where it responded.
    async fn find_member(&self, id: u64, recorded: &str) -> Result<Address, String> {
        let peers = self.node.peers();
        if id == self.node.id() {
            return Ok(self.node.settings().own.clone());
        }
        let current = peers.url(id, recorded);
        let why = match self.identify_member(id, &current, peers.client(id, recorded, Purpose::Forward)).await
        {
            Ok(advertised) if current == recorded || peers.has_override(id) => return Ok(advertised),
            Ok(advertised) => {
                if advertised.peer == recorded && self.identify_at(id, recorded).await.is_ok() {
                    peers.redirect(id, None);
                }
                return Ok(advertised);
            }
            Err(why) => why,
        };
        let listed = match &self.node.settings().origin {
            Origin::Bootstrap(members) => members.get(&id).map(|address| format!("http://{address}")),
            Origin::Join(_) => None,
        };
        let of_host = self.host_urls.lock().expect("the lock is not poisoned").get(&id).cloned();
        // The scheme does not decide whether a call uses TLS.
        let of_host = of_host.filter(|url| url.rsplit("://").next() != recorded.rsplit("://").next());
        for url in [Some(recorded.to_owned()), listed, of_host].into_iter().flatten() {
            if url != current
                && !peers.has_override(id)
                && let Ok(advertised) = self.identify_at(id, &url).await
            {
                info!(peer = id, from = current, to = url, "the peer responds at another address");
                peers.redirect(id, (url != recorded).then_some(url));
                return Ok(advertised);
            }
        }
        Err(why)
    }

    /// Records the addresses of the `moved` members, given as id, recorded and advertised addresses. Does nothing if
    /// the membership has changed since `membership`, because that could add a removed node again.
    async fn record_addresses(&self, moved: Vec<(u64, Address, Address)>, membership: Option<LogId>) {
        let mut changes = BTreeMap::new();
        for (id, recorded, mut advertised) in moved {
            if advertised.peer != recorded.peer && !self.is_usable(id, &advertised.peer, &recorded.peer).await
            {
                advertised.peer.clone_from(&recorded.peer);
            }
            if advertised != recorded && advertised.validate().is_ok() {
                changes.insert(id, advertised);
            }
        }
        if changes.is_empty() {
            return;
        }
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: membership };
        let change = ChangeMembers::SetNodes(changes.clone());
        // After a failure, the next round tries again.
        let recorded =
            timeout(MEMBERSHIP_TIMEOUT, self.node.raft().change_membership_if(change, false, [unchanged]));
        if let Ok(Ok(_)) = recorded.await {
            for (id, Address { name, peer, grpc, rest }) in changes {
                info!(member = id, name, peer, grpc, rest, "recorded the member's new addresses");
            }
        }
    }

    /// Returns whether the other members can be expected to reach member `id` at the peer URL `new`.
    async fn is_usable(&self, id: u64, new: &str, old: &str) -> bool {
        self.node.members().len() == 1
            || ((is_local(old) || !is_local(new)) && self.identify_at(id, new).await.is_ok())
    }

    async fn probe_join_address(&self) {
        let Origin::Join(peer) = &self.node.settings().origin else { return };
        let is_due = self.node.uptime() < JOIN_PROBE_TIME || self.node.members().len() <= 1;
        if is_due
            && self.join_cluster.get().is_none()
            && let Ok(response) =
                self.identify(self.node.peers().client_at(None, &format!("http://{peer}"))).await
            && !response.cluster_id.is_empty()
        {
            self.join_cluster.get_or_init(|| response.cluster_id);
        }
    }

    /// Returns the advertised addresses of the node at `url`, if it is node `id` of this cluster.
    pub async fn identify_at(&self, id: u64, url: &str) -> Result<Address, String> {
        self.identify_member(id, url, self.node.peers().client_at(Some(id), url)).await
    }

    /// Returns the advertised addresses of the node behind `client`, if it is member `id` of this cluster.
    async fn identify_member(&self, id: u64, url: &str, client: RaftClient<Wire>) -> Result<Address, String> {
        let response = self.identify(client).await.map_err(|tls| match tls {
            Some(why) => format!("TLS with node {id} at {url} fails: {why}"),
            None => format!("node {id} does not respond at {url}"),
        })?;
        let pb::IdentifyResponse { node_id, cluster_id, name, peer, grpc, rest, .. } = response;
        if cluster_id.is_empty() {
            Err(format!("node {id} is expected at {url}, but the node there has an empty data directory"))
        } else if cluster_id != *self.node.settings().cluster_id {
            Err(format!("node {id} is expected at {url}, but the node there belongs to cluster {cluster_id}"))
        } else if node_id != id {
            Err(format!("node {id} is expected at {url}, but node {node_id} responds there"))
        } else {
            Ok(Address { name, peer, grpc, rest })
        }
    }

    /// On failure, returns the cause if that is TLS.
    async fn identify(&self, mut client: RaftClient<Wire>) -> Result<pb::IdentifyResponse, Option<String>> {
        let request = pb::IdentifyRequest { from: self.node.id(), joining: false };
        let response = timeout(PROBE_TIMEOUT, client.identify(request)).await.map_err(|_| None)?;
        response.map(tonic::Response::into_inner).map_err(|status| tls_failure(&status))
    }
}

/// Returns whether `url` leads to the machine that uses it.
fn is_local(url: &str) -> bool {
    let uri = url.parse::<http::Uri>().ok();
    let host = uri.as_ref().and_then(http::Uri::host).unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}
