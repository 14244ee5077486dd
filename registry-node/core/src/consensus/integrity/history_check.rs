//! Detects that this node and a peer have committed different histories, which means that a majority of the nodes was
//! rolled back. The nodes exchange their positions with each corruption check, and a lagging node is never affected,
//! because its position is part of its peer's history.
//!
//! A node whose history differs from that of a majority may have the only copy of acknowledged writes. It halts, so that
//! no leader overwrites them. The leader records the rollback, which raises the alarm on the others.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use failpoints::Bug;
use registry_catalog::lineage::{Lineage, Position, Relation};
use tonic::Status;

use crate::consensus::{leadership::Leadership, node::Node, types::Payload};

/// What this node knows about the histories of its peers.
pub struct HistoryCheck {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    /// The positions of the peers that had another history in the last round.
    diverged: Mutex<BTreeMap<u64, Position>>,
    holds_lost_writes: AtomicBool,
}

impl HistoryCheck {
    pub fn new(node: Arc<Node>, leadership: Arc<Leadership>) -> Self {
        Self { node, leadership, diverged: Mutex::default(), holds_lost_writes: AtomicBool::new(false) }
    }

    /// Returns this node's position.
    pub fn position(&self) -> Option<Position> {
        self.lineage().and_then(|own| own.position())
    }

    /// Returns whether this node's history has taken another way than that of a peer at `position`. Of two such nodes, at
    /// least the one with the later leadership can tell.
    pub fn excludes(&self, position: Option<Position>) -> bool {
        self.lineage().is_some_and(|own| excludes(&own, position))
    }

    /// Returns the peers that had another history in the last round, with their positions.
    pub fn diverged_peers(&self) -> BTreeMap<u64, Position> {
        self.diverged().clone()
    }

    /// Returns whether this node has halted in order to keep writes that the cluster has lost.
    pub fn holds_lost_writes(&self) -> bool {
        self.holds_lost_writes.load(Ordering::Relaxed)
    }

    /// Records the peers that have another history, and halts if they are a majority of the voters.
    pub async fn note_round(&self, diverged: BTreeMap<u64, Position>) {
        let voters = self.node.voters();
        let others: Vec<u64> = diverged.keys().copied().filter(|id| voters.contains(id)).collect();
        *self.diverged() = diverged;
        if others.len() > voters.len() / 2 {
            self.halt(&format!("nodes {others:?} were")).await;
        }
    }

    /// Halts and fails if installing a leader's `snapshot` would discard committed entries.
    pub async fn admit_snapshot(&self, snapshot: &Payload) -> Result<(), Status> {
        let (Payload::Received(catalog), Some(own)) = (snapshot, self.lineage()) else { return Ok(()) };
        if !excludes(catalog.lineage(), own.position()) && !excludes(&own, catalog.lineage().position()) {
            return Ok(());
        }
        self.halt("the leader was").await;
        Err(Status::failed_precondition("this node has committed entries that the snapshot lacks"))
    }

    async fn halt(&self, subject: &str) {
        self.holds_lost_writes.store(true, Ordering::Relaxed);
        let why = format!(
            "{subject} rolled back to older data, and this node has acknowledged writes that the cluster has lost. It \
             has stopped serving in order to keep them. Copy its data directory, and then choose which history to keep: \
             see \"Restoring a VM snapshot\" in the manual"
        );
        self.leadership.halt(why).await;
    }

    fn lineage(&self) -> Option<Lineage> {
        let own = self.node.watchable().read(|catalog| catalog.lineage().clone());
        (!failpoints::is(Bug::HistoriesNotCompared)).then_some(own)
    }

    fn diverged(&self) -> MutexGuard<'_, BTreeMap<u64, Position>> {
        self.diverged.lock().expect("the lock is not poisoned")
    }
}

fn excludes(lineage: &Lineage, position: Option<Position>) -> bool {
    position.is_some_and(|position| lineage.relation(position) == Relation::Lost)
}
