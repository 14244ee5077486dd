//! Consensus: replicates proposals, says who leads, orders reads, changes members. openraft stays in here.
//!
//! Every node takes every call: [`Consensus::propose`] and [`Consensus::wait_for_read_index`] go to the leader, here or
//! over the peers' port, and keep trying until their deadline as long as it is certain that nothing happened.

mod append_stream;
mod bootstrap;
mod codec;
mod corruption_check;
mod disk_monitor;
mod disk_space;
mod error;
mod feature_level;
mod forwarder;
mod hash_checkpoints;
mod log_store;
mod low_disk_transfer;
mod membership;
mod message;
mod metadata;
mod network;
mod offline;
mod peer_port;
mod peer_server;
mod peers;
mod proposer;
mod quarantine;
mod reads;
mod repair;
mod runtime;
mod snapshot_trigger;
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
use registry_catalog::{Effect, InstanceId, Proposal, Provenance};
use registry_storage::{Recovered, Store};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::task::TaskTracker;

pub use self::{
    bootstrap::{Error as BootstrapError, identity_in},
    codec::Identity,
    error::Error,
    offline::{
        Content, EntryId, LastVote, LogEntry, NewCluster, Peer, SnapshotOutline, StoreReport,
        force_new_cluster,
    },
    peer_server::{PeerServer, PeerService, Renew},
    peers::{Dial, NoConnection, Wire, WireError, over_tcp},
    proposer::{Outcome, Reply},
    status::{Header, Member, NodeStatus, Role},
    types::{Address, EncodedProposal, LeaderState},
};
use self::{
    corruption_check::{Alarm, CorruptionCheck},
    disk_monitor::DiskMonitor,
    error::stopped,
    forwarder::Forwarder,
    hash_checkpoints::HashCheckpoints,
    log_store::LogStore,
    membership::MEMBERSHIP_TIMEOUT,
    network::{Network, quorum_silence},
    peers::Peers,
    proposer::Proposer,
    quarantine::Quarantine,
    reads::Reads,
    repair::Repair,
    state_machine::StateMachine,
    types::{LogId, Types},
};
use crate::{
    config::{self, Timers},
    ordered_watch,
    sim_context::scoped,
    watch::WatchableStore,
};

/// Between two attempts when nothing tells that the cluster has changed.
const RETRY: Duration = Duration::from_millis(50);
/// How long consensus may take to stop: what it has acknowledged is on disk already.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's part in its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Consensus(Arc<Inner>);

struct Inner {
    raft: Raft<Types, StateMachine>,
    store: Store,
    quarantine: Quarantine,
    id: u64,
    /// How this node wants to be reached.
    own: Address,
    /// The newest that this program understands.
    feature_level: u32,
    cluster_id: Arc<str>,
    timers: Timers,
    watchable: WatchableStore,
    lead: ordered_watch::Receiver<LeaderState>,
    applied: ordered_watch::Receiver<Option<LogId>>,
    proposer: Proposer,
    forwarder: Forwarder,
    peers: Peers,
    reads: Reads,
    /// What this node's catalog hashed to, to compare.
    checkpoints: HashCheckpoints,
    /// Why no snapshot was taken, each time that one was due and had no room.
    snapshot_disk_full: ordered_watch::Receiver<String>,
    /// What an operator must look at.
    alarm: Alarm,
    /// Why this node takes no part any more.
    halted: OnceLock<String>,
    started: Instant,
    /// Milliseconds from `started` to when a leader was last heard of.
    heard_ms: AtomicU64,
    /// Where tasks run.
    tracker: TaskTracker,
}

/// What a node is started with.
pub struct Parts<'a> {
    /// Its configuration.
    pub config: &'a config::Config,
    /// Its store.
    pub store: Store,
    /// What was found in it.
    pub recovered: Recovered,
    /// Where the catalog lives.
    pub watchable: WatchableStore,
    /// How the other nodes are reached.
    pub dial: Dial,
    /// The peers' port, already open.
    pub server: &'a PeerServer,
    /// Where tasks run.
    pub tracker: &'a TaskTracker,
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// It has no place in the cluster.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// What it kept cannot be read.
    #[error(
        "the store in {} is damaged: {what}. Keep the directory for inspection, and replace this node by a new one \
         with a new id: `registry-node --id NEW --join HOST:PEER_PORT`", .dir.display()
    )]
    Damaged {
        /// The store.
        dir: std::path::PathBuf,
        /// What is wrong with it.
        what: String,
    },
    /// Raft itself.
    #[error("consensus cannot start: {0}")]
    Raft(String),
}

impl Consensus {
    /// Finds or founds the cluster, then runs. Returns before a leader is known.
    pub async fn start(parts: Parts<'_>) -> Result<Self, StartError> {
        let Parts { config, store, recovered, watchable, dial, server, tracker } = parts;
        let damaged = |what: String| StartError::Damaged { dir: config.dir.clone(), what };
        let bootstrapped = bootstrap::bootstrap(config, &recovered, server, &dial).await?;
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
        network.leads_with(raft.clone());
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
            feature_level: config.feature_level,
            cluster_id: bootstrapped.cluster_id,
            timers: config.timers,
            watchable,
            lead: following,
            applied,
            peers,
            reads,
            checkpoints,
            snapshot_disk_full,
            alarm: Alarm::default(),
            halted: OnceLock::new(),
            started: Instant::now(),
            heard_ms: AtomicU64::new(0),
            tracker: tracker.clone(),
        }));
        // Snapshot and log may be a newer program's. No peer is heard before this.
        consensus.halt_if_outdated().await;
        consensus.answer_reads(questions);
        tracker.spawn(scoped(consensus.clone().catch_up()));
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
        server.open(consensus.clone());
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

    /// Who leads.
    pub fn leader_state(&self) -> LeaderState {
        match self.0.halted.get() {
            Some(_) => LeaderState::Nowhere,
            None => self.0.lead.borrow().clone(),
        }
    }

    /// Stops taking part until the process is started again: no vote, no lead, no answer but why. A leader hands over
    /// first; while it does, Raft itself takes no write here and confirms no read.
    async fn halt(&self, why: String) {
        let lead = self.leader_state(); // nobody's once this node has halted
        if self.0.halted.set(why.clone()).is_err() {
            return;
        }
        tracing::error!(node = self.0.id, "this node takes no part any more: {why}");
        if let LeaderState::Here { term } = lead {
            let _ = self.transfer_in(term, None).await; // where nobody can take over, the others elect
        }
        self.stop().await;
    }

    /// Fails if this node takes no part any more.
    pub fn check_not_halted(&self) -> Result<(), Error> {
        self.0.halted.get().map_or(Ok(()), |why| Err(Error::NotReady { why: why.clone() }))
    }

    /// Fails in quarantine as well: whoever asks is better off elsewhere, and has to hear so at once.
    pub fn check_serving(&self) -> Result<(), Error> {
        self.0.quarantine.check()?;
        self.check_not_halted()
    }

    /// Returns when the lead has changed, or after a moment, at the latest at the deadline.
    pub async fn await_change(&self, deadline: Instant) {
        let mut lead = self.0.lead.clone();
        lead.mark_unchanged();
        changed_or(deadline.min(Instant::now() + RETRY), &mut lead).await;
    }

    /// This node's term if it leads, has applied the first entry of its term, and has heard a quorum within the
    /// longest election time-out: then no other node can lead.
    pub fn confirmed_term(&self) -> Option<u64> {
        let inner = &self.0;
        let LeaderState::Here { term } = self.leader_state() else { return None };
        self.0.quarantine.check().ok()?;
        let applied_own = (*inner.applied.borrow())
            .is_some_and(|id| id.leader_id.term == term && id.leader_id.node_id == inner.id);
        (applied_own && self.quorum_age().is_some_and(|age| age < inner.timers.election_max)).then_some(term)
    }

    /// Whether a call that began at `since` waits for a leader in vain: this node leads, and its quorum is silent for so long
    /// that the others may have elected another, whom it would have heard of by now. Whoever asks is better off elsewhere.
    pub fn is_isolated_leader(&self, since: Instant) -> bool {
        let Timers { heartbeat, election_max, .. } = self.0.timers;
        since.elapsed() >= 3 * heartbeat
            && matches!(*self.0.lead.borrow(), LeaderState::Here { .. })
            && self.quorum_age().is_some_and(|age| age >= 2 * election_max)
    }

    /// Replicates a proposal wherever the leader is, and returns what it did. Tries until `deadline` while it is
    /// certain that nothing has happened, unless it is in vain here.
    pub async fn propose(&self, encoded: EncodedProposal, deadline: Instant) -> Result<Effect, Error> {
        let (since, bytes) = (Instant::now(), encoded.bytes.clone());
        let mut next = encoded;
        loop {
            let (reply, outcome) = oneshot::channel();
            self.submit(next, deadline, Reply::One(reply));
            // An entry that was appended may still be committed.
            let late = |_| Err(Error::Unknown { why: "no quorum has confirmed it in time".into() });
            match tokio::time::timeout_at(deadline, answered(outcome)).await.unwrap_or_else(late) {
                Err(Error::NoLeader) if Instant::now() < deadline && !self.is_isolated_leader(since) => {
                    self.await_change(deadline).await;
                }
                done => return done,
            }
            next = EncodedProposal::again(&bytes);
        }
    }

    /// Hands a proposal on to wherever the leader is, once, and returns at once: what became of it comes by
    /// `reply`. [`Error::NoLeader`] means that it had no effect; a reply that is dropped, that the node stopped.
    pub fn submit(&self, encoded: EncodedProposal, deadline: Instant, reply: Reply) {
        let inner = &self.0;
        if let Err(error) = self.check_serving() {
            return reply.send(Err(error));
        }
        match *inner.lead.borrow() {
            // What it took before keeps every place of the proposer until a quorum is heard again: nothing may wait behind it.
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

    /// The same for many at once; one outcome each, in order.
    async fn propose_all_here(&self, proposals: Vec<EncodedProposal>) -> Vec<Result<Effect, Error>> {
        // Outcomes here would be those of a catalog that is wrong. Whoever sent them is not, and can wait for the next leader.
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

    /// Takes heartbeats to the leader if that is another node; false where a lease is lost.
    pub async fn forward_heartbeats(
        &self,
        beats: Vec<(InstanceId, Option<u64>)>,
        deadline: Instant,
    ) -> Result<Vec<bool>, Error> {
        self.0.quarantine.check()?;
        match self.leader_state() {
            LeaderState::Elsewhere { id, address } => {
                // A leader that hangs would keep them until the deadline, and short leases end before it.
                self.until_leader_changes(self.0.peers.heartbeat(id, &address, &beats, deadline)).await
            }
            _ => Err(Error::NoLeader),
        }
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> Arc<str> {
        self.0.cluster_id.clone()
    }

    /// The longest election time-out.
    pub fn election_max(&self) -> Duration {
        self.0.timers.election_max
    }

    /// Since a quorum answered this leader; none if none has yet.
    fn quorum_age(&self) -> Option<Duration> {
        let metrics = self.0.raft.metrics();
        let age = quorum_silence(&metrics.borrow_watched())?;
        // Heartbeats come at intervals: within two of them it is fresh.
        Some(if age <= 2 * self.0.timers.heartbeat { Duration::ZERO } else { age })
    }

    /// Notes that a leader was heard.
    fn record_leader_contact(&self) {
        self.0.heard_ms.store(self.0.started.elapsed().as_millis() as u64, Ordering::Relaxed);
    }

    /// Takes a snapshot and returns the log index it reaches; [`Error::DiskFull`] if there is no room for one.
    pub async fn snapshot(&self) -> Result<u64, Error> {
        let Inner { raft, applied, snapshot_disk_full, .. } = &*self.0;
        let mut snapshot_disk_full = snapshot_disk_full.clone();
        snapshot_disk_full.mark_unchanged();
        let wanted = (*applied.borrow()).map_or(0, |id| id.index);
        let deadline = Instant::now() + MEMBERSHIP_TIMEOUT;
        loop {
            // Raft takes one at a time and forgets who asks meanwhile, and that one may not reach as far.
            raft.trigger().snapshot().await.map_err(|e| Error::NotReady { why: e.to_string() })?;
            let reaches = |m: &RaftMetrics<Types>| m.snapshot.is_some_and(|s| s.index >= wanted);
            let metrics = raft.wait(Some(RETRY));
            let taken = tokio::select! {
                biased;
                taken = metrics.metrics(reaches, "snapshot") => taken,
                // Only whoever takes it can tell: another one may have taken the last room since.
                Ok(()) = snapshot_disk_full.changed() => {
                    return Err(Error::DiskFull { why: snapshot_disk_full.borrow().clone() });
                }
            };
            match taken {
                Ok(taken) => return Ok(taken.snapshot.map_or(0, |id| id.index)),
                Err(_) if Instant::now() < deadline => {}
                Err(_) => return Err(Error::Unknown { why: "the snapshot is still being taken".into() }),
            }
        }
    }

    /// Stops, or gives up waiting for a disk that hangs.
    pub async fn stop(&self) {
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.0.raft.shutdown()).await;
    }

    /// Returns when consensus has stopped by itself: then this node can only end.
    pub async fn failed(&self) {
        // Whoever reports has gone then, even by a panic.
        let mut metrics = self.0.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
        if self.0.halted.get().is_some() {
            // It stopped on purpose and goes on saying why.
            std::future::pending::<()>().await;
        }
    }
}

/// Returns when there is a new value, at the latest at `until`: time, too, is a reason to look again. Once
/// consensus has ended nobody tells any more, and whoever asked again at once would spin.
async fn changed_or<T>(until: Instant, value: &mut ordered_watch::Receiver<T>) {
    let changed = tokio::time::timeout_at(until, value.changed()).await;
    if let Ok(Err(ordered_watch::Closed)) = changed {
        tokio::time::sleep_until(until).await;
    }
}

/// Who wants a proposal and why, stamped with this node's clock: for people, never for decisions.
pub fn provenance(by: String, why: String) -> Arc<Provenance> {
    let at_ms = crate::sim_context::wall_ms();
    Arc::new(Provenance { by: by.into(), why: why.into(), at_ms })
}

/// A proposal's outcome; unknown if nobody is left to tell.
async fn answered(outcome: oneshot::Receiver<Outcome>) -> Outcome {
    outcome.await.unwrap_or_else(|_| Err(stopped()))
}

/// Mirrors what openraft knows of leadership.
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

/// Whether a store holds what consensus has put there: everything can be read, what is committed is there, and what
/// is purged from the log is in the snapshot. Else applied entries are nowhere.
pub fn verify(found: &Recovered) -> Result<(), String> {
    codec::decode_stored("the vote", found.vote.as_deref(), codec::decode_vote)?;
    identity_in(found)?;
    let (purged, snapshot) = (found.purged.as_ref(), found.snapshot.as_ref());
    codec::decode_stored("the purge mark", purged.map(|purged| &*purged.log_id), codec::decode_log_id)?;
    let meta = snapshot.map(|snapshot| &*snapshot.meta);
    codec::decode_stored("the snapshot's description", meta, codec::decode_snapshot_meta)?;
    let reach = snapshot.map_or(0, |snapshot| snapshot.index + 1);
    if let Some(purged) = purged.filter(|purged| reach <= purged.index) {
        return Err(format!(
            "the log is purged up to index {}, and the snapshot ends before {reach}",
            purged.index
        ));
    }
    let committed =
        codec::decode_stored("the commit mark", found.committed.as_deref(), codec::decode_log_id)?;
    let end = found.log.end.max(reach);
    match committed {
        Some(committed) if committed.index >= end => Err(format!(
            "entries up to index {} were committed, and the log ends before {end}",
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
        // About a megabyte of full entries: one append must cross a slow link, and reach a slow disk, in its time.
        max_payload_entries: 16,
        purge_batch_size: 256.min(config.log_keep.max(1)),
        // A leader that hears no quorum must not keep its followers from electing another: it falls silent for as
        // long as the slowest of them takes, and the message that is on its way to it.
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
