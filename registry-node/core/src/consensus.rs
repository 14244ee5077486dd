//! Consensus: replicates proposals, tracks the leader, orders reads and changes the membership. Only this module uses
//! openraft.
//!
//! Any node accepts any call. [`Consensus::propose`] and [`Consensus::wait_for_read_index`] go to the leader, locally
//! or over the peer port, and retry until their deadline as long as the previous attempt certainly had no effect.

mod append_stream;
mod bootstrap;
mod codec;
mod corruption_check;
mod dialer;
mod disk_monitor;
mod disk_space;
mod early_election;
mod error;
mod feature_level;
mod flag_check;
mod forwarder;
mod hash_checkpoints;
mod heartbeat;
mod leader_calls;
mod leader_lease;
mod log_store;
mod low_disk_transfer;
mod membership;
mod message;
mod metadata;
mod network;
mod offline;
mod peer_auth;
mod peer_monitor;
mod peer_port;
mod peer_server;
mod peer_service;
mod peers;
mod proposer;
mod quarantine;
mod readiness;
mod reads;
mod repair;
mod runtime;
mod snapshot_receiver;
mod snapshot_trigger;
mod stale_stream;
mod startup;
mod state_machine;
mod status;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod test_support;
#[cfg(test)]
mod tests;
mod types;
mod writes;

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{Raft, RaftMetrics, async_runtime::watch::WatchReceiver};
use registry_catalog::InstanceId;
use registry_storage::Store;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

pub use self::{
    bootstrap::{Error as BootstrapError, identity_in},
    codec::Identity,
    dialer::{Dial, Wire, WireError, over_tcp},
    error::Error,
    offline::{
        Content, EntryId, LastVote, LogEntry, NewCluster, Peer, SnapshotOutline, StoreReport,
        force_new_cluster,
    },
    peer_server::{PeerServer, Renew, ServeDeploy},
    peer_service::PeerService,
    peers::NoConnection,
    proposer::{Outcome, Reply},
    startup::{Parts, StartError, verify},
    status::{Header, Member, NodeStatus, Role},
    types::{Address, EncodedProposal, LeaderState},
    writes::provenance,
};
use self::{
    corruption_check::Alarm,
    early_election::LeaderContact,
    forwarder::Forwarder,
    hash_checkpoints::HashCheckpoints,
    heartbeat::DiskWait,
    membership::MEMBERSHIP_TIMEOUT,
    network::quorum_silence,
    peer_auth::KnownNodes,
    peer_monitor::Probes,
    peers::Peers,
    proposer::Proposer,
    quarantine::Quarantine,
    reads::Reads,
    state_machine::StateMachine,
    types::{LogId, Types},
};
use crate::{
    config::{Origin, Timers},
    ordered_watch,
    sim_context::scoped,
    watch::WatchableStore,
};

/// Delay between two attempts if the leader does not change.
const RETRY: Duration = Duration::from_millis(50);
/// Maximum wait for shutdown. Giving up is safe, because acknowledged entries are already on disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to this node's Raft instance. Cheap to clone.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>);

struct Inner {
    raft: Raft<Types, StateMachine>,
    store: Store,
    quarantine: Quarantine,
    id: u64,
    /// This node's advertised addresses.
    own: Address,
    /// The value of `--members` or `--join`.
    origin: Origin,
    /// The newest feature level that this binary supports.
    feature_level: u32,
    /// True while a new cluster is raising its feature level for the first time.
    raising_level: ordered_watch::Sender<bool>,
    cluster_id: Arc<str>,
    timers: Timers,
    watchable: WatchableStore,
    lead: ordered_watch::Receiver<LeaderState>,
    applied: ordered_watch::Receiver<Option<LogId>>,
    proposer: Proposer,
    forwarder: Forwarder,
    peers: Peers,
    probes: Probes,
    known: KnownNodes,
    disk_wait: DiskWait,
    reads: Reads,
    /// This node's catalog hashes, for the corruption check.
    checkpoints: HashCheckpoints,
    /// Receives the reason each time a snapshot is skipped for lack of disk space.
    snapshot_disk_full: ordered_watch::Receiver<String>,
    /// An unresolved hash mismatch.
    alarm: Alarm,
    /// The reason why this node has halted, if it has.
    halted: OnceLock<String>,
    started: Instant,
    /// Milliseconds from `started` to the last contact with a leader.
    heard_ms: AtomicU64,
    contact: LeaderContact,
    /// Whether this node had voted before this process started.
    restarted: bool,
    /// The last term in which this node began a leadership transfer.
    transferred_term: AtomicU64,
    /// Tracks the background tasks.
    tracker: TaskTracker,
}

impl Consensus {
    /// Whether this node has ever voted or held a log.
    fn is_initialised(&self) -> bool {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_term > 0 || metrics.last_log_index.is_some()
    }

    fn stopped(&self) -> bool {
        self.0.raft.metrics().borrow_watched().running_state.is_err()
    }

    /// Returns the current leader. A halted node reports none.
    pub fn leader_state(&self) -> LeaderState {
        match self.0.halted.get() {
            Some(_) => LeaderState::Nowhere,
            None => self.0.lead.borrow().clone(),
        }
    }

    /// Stops participating until the process restarts: the node does not vote or lead, and fails requests with `why`. A
    /// leader transfers leadership first. During the transfer, Raft accepts no writes and confirms no reads on this
    /// node.
    async fn halt(&self, why: String) {
        let lead = self.leader_state(); // always `Nowhere` after the halt
        if self.0.halted.set(why.clone()).is_err() {
            return;
        }
        tracing::error!(node = self.0.id, "this node has halted: {why}");
        if let LeaderState::Here { term } = lead {
            let _ = self.transfer_in(term, None).await; // on failure, the other nodes hold an election
        }
        self.stop().await;
    }

    /// Fails if this node has halted.
    pub fn check_not_halted(&self) -> Result<(), Error> {
        self.0.halted.get().map_or(Ok(()), |why| Err(Error::NotReady { why: why.clone() }))
    }

    /// Fails if this node has halted, is in quarantine or has not been added to the cluster, so that the client can try
    /// another node immediately.
    pub fn check_serving(&self) -> Result<(), Error> {
        self.0.quarantine.check()?;
        self.check_not_halted()?;
        self.check_added()
    }

    /// Waits until the leader changes, a new leader's first entry is applied, a short retry delay passes or `deadline`
    /// is reached.
    pub async fn await_change(&self, deadline: Instant) {
        let (mut lead, mut applied) = (self.0.lead.clone(), self.0.applied.clone());
        lead.mark_unchanged();
        let leader_of = |applied: &Option<LogId>| applied.map(|id| id.leader_id);
        let before = leader_of(&applied.borrow());
        tokio::select! {
            biased;
            () = changed_or(deadline.min(Instant::now() + RETRY), &mut lead) => {}
            Ok(()) = applied.wait_for(|applied| leader_of(applied) != before) => {}
        }
    }

    /// Returns whether a call that began at `since` should stop waiting for a leader. That is the case if this node is
    /// the leader, but has had no quorum for so long that the others may have elected a new leader that cannot reach
    /// it. The client should try another node.
    pub fn is_isolated_leader(&self, since: Instant) -> bool {
        let Timers { heartbeat, election_max, .. } = self.0.timers;
        since.elapsed() >= 3 * heartbeat
            && matches!(*self.0.lead.borrow(), LeaderState::Here { .. })
            && self.quorum_age().is_some_and(|age| age >= 2 * election_max)
    }

    /// Forwards heartbeats to the leader, if that is another node. Returns false for each lost lease.
    pub async fn forward_heartbeats(
        &self,
        beats: Vec<(InstanceId, Option<u64>)>,
        deadline: Instant,
    ) -> Result<Vec<bool>, Error> {
        self.0.quarantine.check()?;
        match self.leader_state() {
            LeaderState::Elsewhere { id, address } => {
                // A hung leader would block the call until the deadline, and short leases would expire first.
                self.until_leader_changes(self.0.peers.heartbeat(id, &address, &beats, deadline)).await
            }
            _ => Err(Error::NoLeader),
        }
    }

    /// Spawns a background task that the node waits for at shutdown.
    pub(crate) fn spawn(&self, task: impl Future<Output: Send + 'static> + Send + 'static) {
        self.0.tracker.spawn(scoped(task));
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> Arc<str> {
        self.0.cluster_id.clone()
    }

    /// The maximum election timeout.
    pub fn election_max(&self) -> Duration {
        self.0.timers.election_max
    }

    /// Returns the time since a quorum last acknowledged this leader, or `None` if none has yet.
    fn quorum_age(&self) -> Option<Duration> {
        let metrics = self.0.raft.metrics();
        let age = quorum_silence(&metrics.borrow_watched())?;
        // Heartbeats are periodic, so an age of up to two intervals counts as zero.
        Some(if age <= 2 * self.0.timers.heartbeat { Duration::ZERO } else { age })
    }

    /// Records that a message from a leader has just arrived.
    fn record_leader_contact(&self) {
        self.0.heard_ms.store(self.0.started.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Takes a snapshot and returns its last log index. Fails with [`Error::DiskFull`] if there is no space for it.
    pub async fn snapshot(&self) -> Result<u64, Error> {
        let Inner { raft, applied, snapshot_disk_full, .. } = &*self.0;
        let mut snapshot_disk_full = snapshot_disk_full.clone();
        snapshot_disk_full.mark_unchanged();
        let wanted = (*applied.borrow()).map_or(0, |id| id.index);
        let deadline = Instant::now() + MEMBERSHIP_TIMEOUT;
        loop {
            // Raft ignores the trigger while it builds a snapshot, and that snapshot may end before `wanted`.
            raft.trigger().snapshot().await.map_err(|e| Error::NotReady { why: e.to_string() })?;
            let reaches = |m: &RaftMetrics<Types>| m.snapshot.is_some_and(|s| s.index >= wanted);
            let metrics = raft.wait(Some(RETRY));
            let taken = tokio::select! {
                biased;
                taken = metrics.metrics(reaches, "snapshot") => taken,
                // Only the state machine can check the space: another snapshot may have used it up in the meantime.
                Ok(()) = snapshot_disk_full.changed() => {
                    return Err(Error::DiskFull { why: snapshot_disk_full.borrow().clone() });
                }
            };
            match taken {
                Ok(taken) => return Ok(taken.snapshot.map_or(0, |id| id.index)),
                Err(_) if Instant::now() < deadline => {}
                Err(_) => {
                    return Err(Error::Unknown {
                        why: "timed out waiting for the snapshot to complete".into(),
                    });
                }
            }
        }
    }

    /// Stops Raft. Gives up after a timeout, in case the disk hangs.
    pub async fn stop(&self) {
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.0.raft.shutdown()).await;
    }

    /// Returns when Raft has stopped unexpectedly. The process must then exit.
    pub async fn failed(&self) {
        // The metrics sender is dropped when Raft stops, even after a panic.
        let mut metrics = self.0.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
        if self.0.halted.get().is_some() {
            // A halted node keeps running in order to report the reason.
            std::future::pending::<()>().await;
        }
    }
}

/// Waits until `value` changes or `until` is reached. If the channel is closed, sleeps until `until` so that a retry
/// loop does not spin.
async fn changed_or<T>(until: Instant, value: &mut ordered_watch::Receiver<T>) {
    let changed = tokio::time::timeout_at(until, value.changed()).await;
    if let Ok(Err(ordered_watch::Closed)) = changed {
        tokio::time::sleep_until(until).await;
    }
}
