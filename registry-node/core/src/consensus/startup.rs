//! Checks the recovered state, configures and starts Raft, and spawns the background tasks of consensus.

use std::{
    fmt,
    sync::{Arc, OnceLock, atomic::AtomicU64},
    time::Duration,
};

use failpoints::Bug;
use openraft::{Config, Raft, ServerState, SnapshotPolicy, async_runtime::watch::WatchReceiver};
use registry_storage::{Recovered, Store};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::{
    Consensus, Inner,
    bootstrap::{self, Error as BootstrapError, identity_in},
    codec,
    corruption_check::{Alarm, CorruptionCheck},
    dialer::Dial,
    disk_monitor::DiskMonitor,
    early_election::LeaderContact,
    feature_level,
    forwarder::Forwarder,
    heartbeat::DiskWait,
    log_store::LogStore,
    network::Network,
    peer_auth::KnownNodes,
    peer_monitor::Probes,
    peer_server::PeerServer,
    peers::Peers,
    proposer::Proposer,
    quarantine::Quarantine,
    reads::Reads,
    repair::{self, Repair},
    state_machine::StateMachine,
    types::{Address, LeaderState, Types},
};
use crate::{config, ordered_watch, sim_context::scoped, watch::WatchableStore};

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

pub(super) fn settings(config: &config::Config) -> Result<Config, StartError> {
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
