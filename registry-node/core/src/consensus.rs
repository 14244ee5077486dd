//! Consensus: replicates proposals, tracks the leader, orders reads and changes the membership. Only this module uses
//! openraft.
//!
//! Any node accepts any call. [`Consensus::propose`] and [`Consensus::wait_for_read_index`] go to the leader, locally
//! or over the peer port, and retry until their deadline as long as the previous attempt certainly had no effect.
//!
//! [`Consensus`] only joins the parts. Each part owns its state and uses only the parts above it in this table.
//!
//! | Module | Job |
//! |---|---|
//! | `store` | openraft's log and state machine |
//! | `peer` | Calls to other nodes |
//! | `node` | The Raft instance and its view of the cluster |
//! | `leadership` | Elections, the leader lease and transfers |
//! | `reads`, `writes` | Linearizable reads, and proposals |
//! | `membership` | The members, their addresses and the feature level |
//! | `disk` | Disk space and speed |
//! | `health` | Bad links and stalls, and moving the leadership away from them |
//! | `integrity` | Finding wrong state, and its repair |
//! | `server` | Calls from other nodes |

mod bootstrap;
mod codec;
mod disk;
mod error;
mod health;
mod integrity;
mod leadership;
mod member;
mod membership;
mod node;
mod offline;
mod peer;
mod reads;
mod runtime;
mod server;
mod startup;
mod status;
mod store;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod test_support;
#[cfg(test)]
mod tests;
mod types;
mod writes;

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use bytes::Bytes;
use registry_catalog::{InstanceId, Proposal, lineage::Position};
use tokio::time::Instant;

pub use self::{
    bootstrap::{Error as BootstrapError, identity_in},
    codec::Identity,
    error::Error,
    member::{Member, Role},
    offline::{
        Content, EntryId, LastVote, LogEntry, NewCluster, Peer, SnapshotOutline, StoreReport,
        force_new_cluster,
    },
    peer::{
        clients::NoConnection,
        dialer::{Dial, Tuning, Wire, WireError, over_tcp},
        links::LinkState,
    },
    server::{PeerServer, PeerService, Renew, ServeDeploy},
    startup::{Parts, StartError, verify},
    status::{Header, NodePosition, NodeStatus},
    types::{Address, EncodedProposal, LeaderState},
    writes::{
        proposer::{Outcome, Reply},
        provenance,
    },
};
use self::{
    disk::Disk, health::Health, integrity::Integrity, leadership::Leadership, membership::Members,
    node::Node, peer::deploy_calls, reads::Reads, writes::Writes,
};

/// A handle to this node's Raft instance. Cheap to clone.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>);

struct Inner {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    members: Arc<Members>,
    disk: Disk,
    health: Arc<Health>,
    integrity: Arc<Integrity>,
}

impl Consensus {
    /// The cluster's id.
    pub fn cluster_id(&self) -> Arc<str> {
        self.0.node.settings().cluster_id.clone()
    }

    /// The maximum election timeout.
    pub fn election_max(&self) -> Duration {
        self.0.node.timers().election_max
    }

    /// Sleeps for at most `interval`. The periodic jobs of a node use this, so that they wake it at the same times.
    pub fn tick(&self, interval: Duration) -> tokio::time::Sleep {
        self.0.node.tick(interval)
    }

    /// Returns the last time up to `time` at which a [`Consensus::tick`] of `interval` ends.
    pub(crate) fn last_tick(&self, time: Instant, interval: Duration) -> Instant {
        self.0.node.round_down(time, interval)
    }

    /// Spawns a background task that the node waits for at shutdown.
    pub(crate) fn spawn(&self, task: impl Future<Output: Send + 'static> + Send + 'static) {
        self.0.node.spawn(task);
    }

    /// Returns the current leader. A halted node reports none.
    pub fn leader_state(&self) -> LeaderState {
        self.0.node.leader_state()
    }

    /// Returns the id of this node.
    pub fn node_id(&self) -> u64 {
        self.0.node.id()
    }

    /// The members, in order of their ids.
    pub fn members(&self) -> Vec<Member> {
        self.0.node.members()
    }

    /// Fails if this node has halted.
    pub fn check_not_halted(&self) -> Result<(), Error> {
        self.0.node.check_not_halted()
    }

    /// Fails if this node has halted, is in quarantine or has not been added to the cluster.
    pub fn check_serving(&self) -> Result<(), Error> {
        self.0.node.check_serving()
    }

    /// Waits until a failed call to the leader is worth retrying, or until `deadline`.
    pub async fn await_change(&self, deadline: Instant) {
        self.0.node.await_change(deadline).await;
    }

    /// Waits until another node has replaced `leader` and the responses of `leader` are overdue. Returns the successor.
    pub(crate) async fn await_replacement(&self, leader: u64) -> u64 {
        self.0.node.await_replacement(leader).await
    }

    /// Returns whether a call that began at `since` should give up, because this node leads without a quorum.
    pub fn is_isolated_leader(&self, since: Instant) -> bool {
        self.0.node.is_isolated_leader(since)
    }

    /// Stops Raft. Gives up after a timeout, in case the disk hangs.
    pub async fn stop(&self) {
        self.0.node.stop().await;
    }

    /// Returns when Raft has stopped unexpectedly. The process must then exit.
    pub async fn failed(&self) {
        self.0.node.failed().await;
    }

    /// Returns this node's term if it is an established leader that a quorum has recently acknowledged. A response that
    /// depends on the leader's memory also needs [`Consensus::leased_term`] or [`Consensus::await_lease`].
    pub fn confirmed_term(&self) -> Option<u64> {
        self.0.leadership.lease().confirmed_term()
    }

    /// Returns the confirmed term if the leader lease is valid. No later leader exists then.
    pub fn leased_term(&self) -> Option<u64> {
        self.0.leadership.lease().leased_term()
    }

    /// Returns once it is certain that no later leader than this one, in `term`, existed when the call began. Fails with
    /// [`Error::NoLeader`] if `term` is no longer the confirmed term.
    pub async fn await_lease(&self, term: u64) -> Result<(), Error> {
        self.0.leadership.lease().await_lease(term).await
    }

    /// Returns whether this node has not heard from a leader or a quorum, or has been stuck behind the leader, for longer
    /// than an election takes.
    pub fn is_out_of_contact(&self) -> bool {
        self.age(&self.leader_state()) > 2 * self.election_max()
    }

    /// Transfers leadership to a reachable voter and waits until this node has stepped down. Leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<(), Error> {
        self.0.leadership.transfer(to).await
    }

    /// Transfers leadership if this node is the leader and another voter is reachable.
    pub async fn try_transfer_leadership(&self) {
        self.0.leadership.try_transfer_leadership().await;
    }

    /// Returns once this node has applied everything that was committed when the call began, proven by a quorum.
    pub async fn wait_for_read_index(&self, deadline: Instant) -> Result<(), Error> {
        self.0.reads.wait_for_read_index(deadline).await
    }

    /// Fails unless this node is in service and has caught up at least once since it started.
    pub fn caught_up(&self) -> Result<(), Error> {
        self.0.reads.caught_up()
    }

    /// Replicates a proposal through the leader and returns its effect. Retries until `deadline` while the proposal
    /// certainly had no effect.
    pub async fn propose(&self, encoded: EncodedProposal, deadline: Instant) -> Outcome {
        self.0.writes.propose(encoded, deadline).await
    }

    /// Submits a proposal to the leader once, without waiting. The outcome is sent to `reply`. [`Error::NoLeader`]
    /// means that the proposal had no effect. A dropped reply means that the node stopped.
    pub fn submit(&self, encoded: EncodedProposal, deadline: Instant, reply: Reply) {
        self.0.writes.submit(encoded, deadline, reply);
    }

    /// Replicates a proposal if this node leads; [`Error::NoLeader`] if it does not.
    pub async fn propose_here(&self, proposal: Proposal) -> Outcome {
        self.0.writes.propose_here(proposal).await
    }

    /// Adds a learner, whose address must already be validated. Leader only.
    pub async fn add_learner(&self, member: Member) -> Result<(), Error> {
        self.0.members.add_learner(member).await
    }

    /// Promotes a learner that has nearly caught up to voter. Leader only.
    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        self.0.members.promote(&[id]).await
    }

    /// Promotes several learners in one change. Leader only.
    pub(crate) async fn promote_all(&self, ids: &[u64]) -> Result<(), Error> {
        self.0.members.promote(ids).await
    }

    /// Returns whether this node is the leader, and node `id` responds and has nearly all of the log.
    pub(crate) fn has_caught_up(&self, id: u64) -> bool {
        leadership::followers::has_caught_up(&self.0.node, id).is_ok()
    }

    /// On the leader, returns the time since each node last responded, by id.
    pub(crate) fn silences(&self) -> BTreeMap<u64, Duration> {
        leadership::followers::silences(&self.0.node)
    }

    /// Sets the peer URLs, by node id, at which members are sought if their recorded addresses do not respond.
    pub(crate) fn set_host_urls(&self, urls: impl Iterator<Item = (u64, String)>) {
        self.0.members.monitor().set_host_urls(urls.collect());
    }

    /// Returns node `id`, if it responds at the URL `peer` and has stored the id of this cluster.
    pub(crate) async fn find_new_node(&self, id: u64, peer: &str) -> Option<Member> {
        let address = self.0.members.monitor().identify_at(id, peer).await.ok()?;
        address.validate().is_ok().then(|| Member::new(id, address, Role::Learner))
    }

    /// Removes a member permanently. Leader only. Fails if the remaining voters would have no reachable quorum.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        self.0.members.remove(id).await
    }

    /// Waits until a new cluster has raised its feature level as far as it can. Returns at once in any other cluster.
    pub async fn await_initial_level(&self, deadline: Instant) -> Result<(), Error> {
        self.0.members.level().await_initial_level(deadline).await
    }

    /// Takes a snapshot and returns its last log index. Fails with [`Error::DiskFull`] if there is no space for it.
    pub async fn snapshot(&self) -> Result<u64, Error> {
        self.0.disk.snapshot().await
    }

    /// Returns a warning if the disk hangs, or is too slow for the election timeouts.
    pub fn disk_slow(&self) -> Option<String> {
        self.0.health.hung_disk().or_else(|| self.0.disk.slow())
    }

    /// Fails if this node's disk hangs, or if entries wait and none is committed or applied.
    pub fn check_progress(&self) -> Result<(), Error> {
        self.0.health.stall().map_or(Ok(()), |why| Err(Error::NotReady { why }))
    }

    /// Durably takes this node out of service because its state is corrupt. Its peers repair it after a restart.
    pub async fn quarantine(&self, why: &str) -> io::Result<()> {
        self.0.integrity.quarantine(why).await
    }

    /// Returns the reason if this node is in quarantine.
    pub fn quarantined(&self) -> Option<String> {
        self.0.node.quarantine().reason()
    }

    /// Returns the peers that have committed another history than this node, with their positions.
    pub(crate) fn diverged_peers(&self) -> BTreeMap<u64, Position> {
        self.0.integrity.history.diverged_peers()
    }

    /// Forwards heartbeats to the leader, if that is another node. Returns false for each lost lease.
    pub async fn forward_heartbeats(
        &self,
        beats: Vec<(InstanceId, Option<u64>)>,
        deadline: Instant,
    ) -> Result<Vec<bool>, Error> {
        let node = &self.0.node;
        node.quarantine().check()?;
        match node.leader_state() {
            LeaderState::Elsewhere { id, address } => {
                // A hung leader would block the call until the deadline, and short leases would expire first.
                node.until_leader_changes(id, node.peers().heartbeat(id, &address, &beats, deadline)).await
            }
            _ => Err(Error::NoLeader),
        }
    }

    /// Sends an encoded call to `member`, whatever its role. The caller sets the deadline.
    pub async fn call_member(&self, member: &Member, call: Bytes) -> Result<Bytes, Error> {
        deploy_calls::call_member(self.0.node.peers(), member, call).await
    }

    /// Sends an encoded deploy call to the leader, if that is another node. Returns [`Error::NoLeader`] as soon as the
    /// leader changes, even though the call may have had an effect.
    pub async fn forward_deploy(&self, call: Bytes, deadline: Instant) -> Result<Bytes, Error> {
        let node = &self.0.node;
        let LeaderState::Elsewhere { id, address } = node.leader_state() else { return Err(Error::NoLeader) };
        node.until_leader_changes(id, deploy_calls::call_leader(node.peers(), id, &address, call, deadline))
            .await
    }
}
