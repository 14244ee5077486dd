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
mod state_machine;
mod status;
#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod test_support;
#[cfg(test)]
mod tests;
mod types;

use std::{
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use failpoints::Bug;
use openraft::{Config, Raft, RaftMetrics, ServerState, SnapshotPolicy, async_runtime::watch::WatchReceiver};
use registry_catalog::{Effect, InstanceId, NAME_BYTES_MAX, Proposal, Provenance};
use registry_storage::{Recovered, Store};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::task::TaskTracker;

pub use self::{
    bootstrap::{Error as BootstrapError, identity_in},
    codec::Identity,
    dialer::over_tcp,
    error::Error,
    leader_calls::{PeerService, ServeDeploy},
    offline::{
        Content, EntryId, LastVote, LogEntry, NewCluster, Peer, SnapshotOutline, StoreReport,
        force_new_cluster,
    },
    peer_server::{PeerServer, Renew},
    peers::{Dial, NoConnection, Wire, WireError},
    proposer::{Outcome, Reply},
    status::{Header, Member, NodeStatus, Role},
    types::{Address, EncodedProposal, LeaderState},
};
use self::{
    corruption_check::{Alarm, CorruptionCheck},
    disk_monitor::DiskMonitor,
    early_election::LeaderContact,
    error::stopped,
    forwarder::Forwarder,
    hash_checkpoints::HashCheckpoints,
    heartbeat::DiskWait,
    log_store::LogStore,
    membership::MEMBERSHIP_TIMEOUT,
    network::{Network, quorum_silence},
    peer_auth::KnownNodes,
    peer_monitor::Probes,
    peers::Peers,
    proposer::Proposer,
    quarantine::Quarantine,
    reads::Reads,
    repair::Repair,
    state_machine::StateMachine,
    types::{LogId, Types},
};
use crate::{
    config::{self, Origin, Timers},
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

/// The inputs of [`Consensus::start`].
pub struct Parts<'a> {
    /// The node's configuration.
    pub config: &'a config::Config,
    /// The node's store.
    pub store: Store,
    /// The state recovered from the store.
    pub recovered: Recovered,
    /// The catalog that entries are applied to.
    pub watchable: WatchableStore,
    /// Opens plain connections to peers.
    pub dial: Dial,
    /// The peer server, already listening.
    pub server: &'a PeerServer,
    /// Tracks the background tasks.
    pub tracker: &'a TaskTracker,
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node could not create or join a cluster.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// The stored state cannot be decoded.
    #[error(
        "the store in {} is damaged: {what}. Keep the directory for inspection, and replace this node by a new one \
         with a new id: `registry-node --id NEW --join HOST:PEER_PORT`", .dir.display()
    )]
    Damaged {
        /// The data directory.
        dir: std::path::PathBuf,
        /// A description of the corruption.
        what: String,
    },
    /// openraft failed to start.
    #[error("consensus cannot start: {0}")]
    Raft(String),
}

impl Consensus {
    /// Creates, joins or resumes the cluster and starts Raft. Returns before a leader is known.
    pub async fn start(parts: Parts<'_>) -> Result<Self, StartError> {
        let Parts { config, store, recovered, watchable, dial, server, tracker } = parts;
        let damaged = |what: String| StartError::Damaged { dir: config.dir.clone(), what };
        let is_new = feature_level::is_new_cluster(config, &recovered);
        let bootstrapped = bootstrap::bootstrap(config, &recovered, server, &dial).await?;
        server.set_startup_phase("loading the snapshot and replaying the log".into());
        let log = LogStore::open(store.clone(), &recovered).await.map_err(damaged)?;
        let mut machine =
            StateMachine::open(watchable.clone(), store.clone(), recovered.snapshot).map_err(damaged)?;
        if failpoints::is(Bug::AppliedIndexApart) {
            machine.skip_entries_through(log.committed());
        }
        let (applied, checkpoints, snapshot_disk_full) =
            (machine.applied(), machine.checkpoints(), machine.snapshot_disk_full());
        let peers = Peers::new(config, bootstrapped.cluster_id.clone(), dial);
        let network = Network::new(config, peers.clone());
        let settings = Config { enable_elect: recovered.quarantine.is_none(), ..settings(config)? };
        let raft = Raft::new(config.id, Arc::new(settings), network.clone(), log, machine).await;
        let raft = raft.map_err(cannot_start)?;
        network.set_raft(raft.clone());
        if let Some(members) = bootstrapped.found_with
            && !raft.is_initialized().await.map_err(cannot_start)?
        {
            raft.initialize(members).await.map_err(cannot_start)?;
        }
        let (lead, following) = ordered_watch::channel(LeaderState::Nowhere);
        tracker.spawn(scoped(track_leader(raft.clone(), config.id, lead)));
        let (reads, questions) = Reads::new();
        let consensus = Self(Arc::new(Inner {
            proposer: Proposer::start(raft.clone(), store.space().clone(), network, tracker),
            forwarder: Forwarder::start(peers.clone(), following.clone(), tracker),
            raft,
            store,
            quarantine: Quarantine::found(recovered.quarantine.as_ref()),
            id: config.id,
            own: Address::of(config),
            origin: config.origin.clone(),
            feature_level: config.feature_level,
            raising_level: ordered_watch::channel(is_new).0,
            cluster_id: bootstrapped.cluster_id,
            timers: config.timers,
            watchable,
            lead: following,
            applied,
            peers,
            probes: Probes::default(),
            known: KnownNodes::new(config),
            disk_wait: DiskWait::default(),
            reads,
            checkpoints,
            snapshot_disk_full,
            alarm: Alarm::default(),
            halted: OnceLock::new(),
            started: Instant::now(),
            heard_ms: AtomicU64::new(0),
            contact: LeaderContact::default(),
            restarted: recovered.vote.is_some(),
            transferred_term: AtomicU64::new(0),
            tracker: tracker.clone(),
        }));
        // A newer binary may have written the snapshot and log. Check this before serving any peer.
        consensus.halt_if_outdated().await;
        consensus.answer_reads(questions);
        tracker.spawn(scoped(consensus.clone().catch_up()));
        tracker.spawn(scoped(consensus.clone().raise_initial_level()));
        tracker.spawn(scoped(repair::track_other_voters(
            consensus.0.raft.clone(),
            consensus.0.store.clone(),
            config.id,
        )));
        tracker.spawn(scoped(consensus.clone().complete_changes()));
        if let Some(quarantine) = recovered.quarantine {
            tracker.spawn(scoped(Repair::new(consensus.clone(), &quarantine).leave_quarantine()));
        }
        tracker.spawn(scoped(CorruptionCheck::new(consensus.clone()).run()));
        tracker.spawn(scoped(DiskMonitor::new(consensus.clone()).run()));
        if config.tls.as_ref().is_some_and(|tls| tls.peer_mode.is_some()) {
            tracker.spawn(scoped(consensus.clone().learn_members()));
        }
        server.open(consensus.clone());
        tracker.spawn(scoped(consensus.clone().monitor_peers()));
        tracker.spawn(scoped(consensus.clone().watch_leader()));
        Ok(consensus)
    }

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

    /// Replicates a proposal through the leader and returns its effect. Retries until `deadline` while the proposal
    /// certainly had no effect, unless this node is an isolated leader.
    pub async fn propose(&self, encoded: EncodedProposal, deadline: Instant) -> Result<Effect, Error> {
        let (since, bytes) = (Instant::now(), encoded.bytes.clone());
        let mut next = encoded;
        loop {
            let (reply, outcome) = oneshot::channel();
            self.submit(next, deadline, Reply::One(reply));
            // An entry that was appended may still be committed.
            let late =
                |_| Err(Error::Unknown { why: "timed out waiting for a quorum to commit the write".into() });
            match tokio::time::timeout_at(deadline, answered(outcome)).await.unwrap_or_else(late) {
                Err(Error::NoLeader) if Instant::now() < deadline && !self.is_isolated_leader(since) => {
                    self.await_change(deadline).await;
                }
                done => return done,
            }
            next = EncodedProposal::for_retry(&bytes);
        }
    }

    /// Submits a proposal to the leader once, without waiting. The outcome is sent to `reply`. [`Error::NoLeader`]
    /// means that the proposal had no effect. A dropped reply means that the node stopped.
    pub fn submit(&self, encoded: EncodedProposal, deadline: Instant, reply: Reply) {
        let inner = &self.0;
        if let Err(error) = self.check_serving() {
            return reply.send(Err(error));
        }
        match *inner.lead.borrow() {
            // Earlier proposals occupy every proposer slot until the quorum is back, so do not queue behind them.
            LeaderState::Here { .. }
                if self.quorum_age().is_some_and(|age| age >= inner.timers.election_max) =>
            {
                reply.send(Err(Error::NoLeader));
            }
            LeaderState::Here { .. } => inner.proposer.submit(encoded, reply),
            LeaderState::Elsewhere { .. } => inner.forwarder.submit(encoded.bytes, deadline, reply),
            LeaderState::Nowhere => reply.send(Err(Error::NoLeader)),
        }
    }

    /// Replicates a proposal if this node leads; [`Error::NoLeader`] if it does not.
    pub async fn propose_here(&self, proposal: Proposal) -> Result<Effect, Error> {
        self.0.quarantine.check()?;
        let (reply, outcome) = oneshot::channel();
        self.0.proposer.submit(EncodedProposal::new(proposal), Reply::One(reply));
        answered(outcome).await
    }

    /// Replicates several proposals if this node leads. Returns one outcome for each, in order.
    async fn propose_all_here(&self, proposals: Vec<EncodedProposal>) -> Vec<Result<Effect, Error>> {
        // A corrupt catalog would give wrong outcomes. The forwarding node is healthy and can wait for the next leader.
        if self.0.quarantine.is_on() {
            return vec![Err(Error::NoLeader); proposals.len()];
        }
        let (replies, mut outcomes) = mpsc::unbounded_channel();
        let mut results = vec![Err(stopped()); proposals.len()];
        for (number, encoded) in (0..).zip(proposals) {
            self.0.proposer.submit(encoded, Reply::Many(number, replies.clone()));
        }
        drop(replies);
        while let Some((number, outcome)) = outcomes.recv().await {
            results[number as usize] = outcome;
        }
        results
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

/// Builds a proposal's provenance: its author, reason and this node's wall-clock time. It is informational only.
/// Both texts are cut to the length that a restore accepts.
pub fn provenance(mut by: String, mut why: String) -> Arc<Provenance> {
    for text in [&mut by, &mut why] {
        text.truncate(text.floor_char_boundary(NAME_BYTES_MAX));
    }
    let at_ms = crate::sim_context::wall_ms();
    Arc::new(Provenance { by: by.into(), why: why.into(), at_ms, identity: "".into() })
}

/// Waits for a proposal's outcome, which is unknown if the sender was dropped.
async fn answered(outcome: oneshot::Receiver<Outcome>) -> Outcome {
    outcome.await.unwrap_or_else(|_| Err(stopped()))
}

/// Publishes openraft's leader changes on `lead`.
async fn track_leader(raft: Raft<Types, StateMachine>, id: u64, lead: ordered_watch::Sender<LeaderState>) {
    let mut metrics = raft.server_metrics();
    loop {
        let now = {
            let metrics = metrics.borrow_watched();
            let address = |id| metrics.membership_config.get_node(&id).cloned();
            match metrics.current_leader {
                Some(leader) if leader == id && metrics.state == ServerState::Leader => {
                    LeaderState::Here { term: metrics.vote.leader_id.term }
                }
                Some(leader) if leader != id => address(leader)
                    .map_or(LeaderState::Nowhere, |address| LeaderState::Elsewhere { id: leader, address }),
                _ => LeaderState::Nowhere,
            }
        };
        lead.send_if_modified(|current| {
            let changed = *current != now;
            if changed {
                tracing::info!(node = id, lead = ?now, "leadership");
                *current = now;
            }
            changed
        });
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Checks a recovered store: the metadata decodes, all committed entries are present, and the snapshot covers all
/// purged entries. A failure means that applied entries may be lost.
pub fn verify(found: &Recovered) -> Result<(), String> {
    codec::decode_stored("the vote", found.vote.as_deref(), codec::decode_vote)?;
    identity_in(found)?;
    let (purged, snapshot) = (found.purged.as_ref(), found.snapshot.as_ref());
    codec::decode_stored("the purged log id", purged.map(|purged| &*purged.log_id), codec::decode_log_id)?;
    let meta = snapshot.map(|snapshot| &*snapshot.meta);
    codec::decode_stored("the snapshot metadata", meta, codec::decode_snapshot_meta)?;
    let reach = snapshot.map_or(0, |snapshot| snapshot.index + 1);
    if let Some(purged) = purged.filter(|purged| reach <= purged.index) {
        return Err(format!(
            "the log is purged up to index {}, but the snapshot ends before {reach}",
            purged.index
        ));
    }
    let committed =
        codec::decode_stored("the committed log id", found.committed.as_deref(), codec::decode_log_id)?;
    let end = found.log.end.max(reach);
    match committed {
        Some(committed) if committed.index >= end => Err(format!(
            "entries up to index {} were committed, but the log ends before {end}",
            committed.index
        )),
        _ => Ok(()),
    }
}

fn settings(config: &config::Config) -> Result<Config, StartError> {
    let ms = |d: Duration| d.as_millis() as u64;
    let timers = config.timers;
    let settings = Config {
        cluster_name: "registry".into(),
        heartbeat_interval: ms(timers.heartbeat),
        election_timeout_min: ms(timers.election_min),
        election_timeout_max: ms(timers.election_max),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        max_in_snapshot_log_to_keep: config.log_keep,
        // About 1 MB of full entries. An append must cross a slow link and reach a slow disk within its timeout.
        max_payload_entries: 16,
        purge_batch_size: 256.min(config.log_keep.max(1)),
        // A leader without a quorum must not keep its followers from electing another. It stops sending for long enough
        // to cover the slowest follower's election timeout and any message still in flight.
        quorum_loss_probe_interval: Some(3 * ms(timers.election_max)),
        enable_pre_vote: Some(true),
        // A restarted leader must win an election first: its state may be behind.
        enable_leader_restore: Some(false),
        // A follower whose log got shorter has lost acknowledged entries.
        allow_log_reversion: None,
        ..Config::default()
    };
    settings.validate().map_err(cannot_start)
}

fn cannot_start(error: impl fmt::Display) -> StartError {
    StartError::Raft(error.to_string())
}
