//! Detects that this node's state is wrong, and takes the node out of service until its peers have repaired it.

pub mod corruption_check;
mod history_check;
pub mod repair;

use std::sync::{Arc, Mutex};

use registry_storage::{self as storage, Store};
use tracing::error;

use self::{history_check::HistoryCheck, repair::Repair};
use super::{
    codec,
    leadership::Leadership,
    node::Node,
    reads::Reads,
    store::hash_checkpoints::{HashCheckpoint, HashCheckpoints},
    types::{LogId, Vote},
};

/// The evidence about this node's state, and the way into quarantine.
pub struct Integrity {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    reads: Arc<Reads>,
    store: Store,
    /// This node's catalog hashes, for the corruption check.
    checkpoints: HashCheckpoints,
    alarm: Alarm,
    pub history: HistoryCheck,
}

impl Integrity {
    pub fn new(
        node: Arc<Node>,
        leadership: Arc<Leadership>,
        reads: Arc<Reads>,
        store: Store,
        checkpoints: HashCheckpoints,
    ) -> Arc<Self> {
        let history = HistoryCheck::new(node.clone(), leadership.clone());
        Arc::new(Self { node, leadership, reads, store, checkpoints, alarm: Alarm::default(), history })
    }

    /// Describes an unresolved hash mismatch or a rollback of the cluster, if there is one.
    pub fn alarm(&self) -> Option<String> {
        self.alarm.get().or_else(|| {
            let witness = self.node.watchable().read(|it| Some(it.lineage().alarm()?.witness.clone()))?;
            Some(format!(
                "the registry was rolled back to older data: {witness} has seen writes that it no longer has. Repeat \
                 the lost changes, including revocations of tokens, and then run `registryctl cluster clear-alarm`"
            ))
        })
    }

    /// Returns whether the cluster's rollback alarm is raised, or this node keeps writes that the cluster has lost.
    pub fn is_rolled_back(&self) -> bool {
        self.history.holds_lost_writes() || self.node.watchable().read(|it| it.lineage().alarm().is_some())
    }

    /// Returns this node's hash checkpoints. A quarantined node has none: its catalog is known to be wrong or incomplete.
    pub fn checkpoints(&self) -> Vec<HashCheckpoint> {
        if self.node.quarantine().is_on() { Vec::new() } else { self.checkpoints.all() }
    }

    /// Records a hash that the catalog does not have.
    #[cfg(all(test, feature = "system-tests"))]
    pub fn falsify_checkpoint(&self, index: u64, hash: u64) {
        self.checkpoints.note(index, hash);
    }

    /// Spawns the task that ends `quarantine` once a leader has repaired this node.
    pub fn start_repair(&self, quarantine: &storage::Quarantine) {
        self.node.spawn(self.repair(quarantine).leave_quarantine());
    }

    /// Takes this node out of service until it is repaired, because it lacks the entry `lost`, which it had acknowledged
    /// to the leader with `vote`. The database is intact, so it is kept. Does nothing in quarantine.
    pub fn note_rollback(&self, vote: &Vote, lost: LogId) {
        let quarantine = storage::Quarantine::rolled_back(lost.index, codec::encode_vote(vote));
        if !self.node.quarantine().begin_rollback(&quarantine) {
            return;
        }
        self.node.raft().runtime_config().elect(false);
        error!(leader = vote.leader_id.node_id, "{}", self.node.quarantine().reason().unwrap_or_default());
        let (store, repair) = (self.store.clone(), self.repair(&quarantine));
        self.node.spawn(async move {
            // The store reports its own failure.
            if store.begin_quarantine(quarantine).await.is_ok() {
                repair.leave_quarantine().await;
            }
        });
    }

    fn repair(&self, quarantine: &storage::Quarantine) -> Repair {
        Repair::new(self.node.clone(), self.reads.clone(), self.store.clone(), quarantine)
    }

    /// Durably takes this node out of service because its state is corrupt. The node transfers leadership, grants no
    /// votes and serves no requests. At the next start, its database is moved aside and its peers repair it.
    pub async fn quarantine(&self, why: &str) -> std::io::Result<()> {
        error!(why, "this node is entering quarantine: restart it, and its peers will repair it");
        self.node.raft().runtime_config().elect(false);
        self.node.quarantine().begin(format!("{why}; restart this node so that its peers can repair it"));
        // Run both concurrently: a hung disk must not delay the transfer, because this leader rejects every write.
        let (condemned, ()) =
            tokio::join!(self.store.mark_corrupt(why), self.leadership.try_transfer_leadership());
        condemned
    }
}

/// Describes an unresolved hash mismatch, which needs an operator.
#[derive(Default)]
struct Alarm(Mutex<Option<String>>);

impl Alarm {
    fn get(&self) -> Option<String> {
        self.0.lock().expect("the lock is not poisoned").clone()
    }

    /// Sets or clears the alarm. Logs only those two transitions, because the text changes with the log index.
    fn set(&self, node: u64, alarm: Option<String>) {
        let mut current = self.0.lock().expect("the lock is not poisoned");
        match (&alarm, current.is_some()) {
            (Some(alarm), false) => error!(node, "{alarm}"),
            (None, true) => tracing::info!(node, "nodes agree about the catalog again"),
            _ => {}
        }
        *current = alarm;
    }
}
