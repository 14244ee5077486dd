//! Checks the recovered state, configures and starts Raft, and spawns the background tasks of consensus.

use std::{fmt, sync::Arc, time::Duration};

use failpoints::Bug;
use futures_util::future::BoxFuture;
use openraft::{Config, Raft, SnapshotPolicy};
use registry_storage::{Recovered, Store};
use tokio_util::task::TaskTracker;

use super::{
    Consensus, Inner,
    bootstrap::{self, Error as BootstrapError, identity_in},
    codec,
    disk::{Disk, low_disk_transfer::LowDiskTransfer},
    health::Health,
    integrity::{Integrity, corruption_check::CorruptionCheck, repair},
    leadership::Leadership,
    membership::{
        Members,
        feature_level::{self, FeatureLevel},
    },
    node::{Node, Quarantine, Settings},
    peer::{clients::Peers, dialer::Dial, network::Network},
    reads::Reads,
    server::PeerServer,
    store::{log_store::LogStore, state_machine::StateMachine},
    writes::{Writes, forwarder::Forwarder, proposer::Proposer},
};
use crate::{config, watch::WatchableStore};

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
    // An `async fn` is compiled in each package that polls it, and this one contains most of openraft.
    #[inline(never)]
    pub fn start(parts: Parts<'_>) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(Self::start_raft(parts))
    }

    async fn start_raft(parts: Parts<'_>) -> Result<Self, StartError> {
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
        let (applied, checkpoints, spacing, snapshot_disk_full) =
            (machine.applied(), machine.checkpoints(), machine.spacing(), machine.snapshot_disk_full());
        let peers = Peers::new(config, bootstrapped.cluster_id.clone(), dial);
        let network = Network::new(config, peers.clone(), spacing.clone());
        let settings = Config { enable_elect: recovered.quarantine.is_none(), ..settings(config)? };
        let raft = Raft::new(config.id, Arc::new(settings), network.clone(), log, machine).await;
        let raft = raft.map_err(cannot_start)?;
        network.set_raft(raft.clone());
        if let Some(members) = bootstrapped.found_with
            && !raft.is_initialized().await.map_err(cannot_start)?
        {
            raft.initialize(members).await.map_err(cannot_start)?;
        }

        let settings = Settings::new(config, bootstrapped.cluster_id);
        let quarantine = Quarantine::found(recovered.quarantine.as_ref());
        let node =
            Node::start(settings, raft.clone(), peers, watchable, applied, quarantine, tracker.clone());
        let leadership = Leadership::new(node.clone());
        let proposer = Proposer::start(raft.clone(), store.space().clone(), network.clone(), tracker);
        let writes = Writes::new(node.clone(), proposer, Forwarder::start(node.clone()));
        let level = FeatureLevel::new(node.clone(), leadership.clone(), writes.clone(), is_new);
        // A newer binary may have written the snapshot and log. Check this before serving any peer.
        level.halt_if_outdated().await;
        let reads = Reads::start(node.clone(), leadership.clone());
        let members = Members::new(node.clone(), leadership.clone(), reads.clone(), level.clone());
        let disk = Disk::new(node.clone(), store.clone(), spacing, snapshot_disk_full);
        let health = Health::new(node.clone(), leadership.clone(), network, store.clone());
        let integrity =
            Integrity::new(node.clone(), leadership.clone(), reads.clone(), store.clone(), checkpoints);

        node.spawn(reads.clone().catch_up());
        node.spawn(level.clone().raise_initial_level());
        node.spawn(repair::track_other_voters(raft, store, config.id));
        node.spawn(members.clone().complete_changes());
        if let Some(quarantine) = recovered.quarantine {
            integrity.start_repair(&quarantine);
        }
        let low_disk = LowDiskTransfer::new(node.clone(), leadership.clone(), disk.space().clone());
        node.spawn(CorruptionCheck::new(integrity.clone(), level, low_disk).run());
        disk.start_monitor();
        node.spawn(health.clone().run());
        node.spawn(members.monitor().clone().run());
        node.spawn(leadership.elections().clone().watch_leader());

        let consensus =
            Self(Arc::new(Inner { node, leadership, reads, writes, members, disk, health, integrity }));
        server.open(consensus.clone());
        Ok(consensus)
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
        // About 1 MB of full entries. `peer::batch_size` sends fewer over a slow link.
        max_payload_entries: 16,
        purge_batch_size: 256.min(config.log_keep.max(1)),
        // A leader without a quorum must not keep its followers from electing another. It stops sending for long enough
        // to cover the slowest follower's election timeout and any message still in flight.
        quorum_loss_probe_interval: Some(3 * ms(timers.election_max)),
        enable_pre_vote: Some(true),
        // A restarted leader must win an election first: its state may be behind.
        enable_leader_restore: Some(false),
        // A follower whose log got shorter has lost acknowledged entries. `peer::reverts` decides about each case.
        allow_log_reversion: None,
        ..Config::default()
    };
    settings.validate().map_err(cannot_start)
}

fn cannot_start(error: impl fmt::Display) -> StartError {
    StartError::Raft(error.to_string())
}
