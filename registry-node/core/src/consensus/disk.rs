//! The health of the node's disk, and snapshots on demand.

pub mod low_disk_transfer;
mod monitor;
mod snapshot_trigger;

use std::{sync::Arc, time::Duration};

use openraft::RaftMetrics;
use registry_storage::{Space, Store};
use tokio::time::Instant;

use self::monitor::{DiskMonitor, disk_slow};
use super::{
    error::Error,
    node::{Node, RETRY},
    store::snapshot_spacing::SnapshotSpacing,
    types::Types,
};
use crate::ordered_watch;

/// How long a caller waits for a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);

/// The disk of the data directory.
pub struct Disk {
    node: Arc<Node>,
    store: Store,
    spacing: SnapshotSpacing,
    /// Receives the reason each time a snapshot is skipped for lack of disk space.
    snapshot_disk_full: ordered_watch::Receiver<String>,
}

impl Disk {
    pub fn new(
        node: Arc<Node>,
        store: Store,
        spacing: SnapshotSpacing,
        snapshot_disk_full: ordered_watch::Receiver<String>,
    ) -> Self {
        Self { node, store, spacing, snapshot_disk_full }
    }

    /// Spawns the task that checks the disk until the node stops.
    pub fn start_monitor(&self) {
        self.node.spawn(DiskMonitor::new(self.node.clone(), self.store.clone()).run());
    }

    pub fn space(&self) -> &Space {
        self.store.space()
    }

    /// Returns a warning if the disk is too slow for the election timeouts.
    pub fn slow(&self) -> Option<String> {
        disk_slow(&self.node, &self.store)
    }

    /// Returns whether this node could accept writes for a while as the leader.
    pub fn has_space_to_lead(&self) -> bool {
        !self.node.quarantine().is_on() && self.store.space().for_leadership().is_ok()
    }

    /// Takes a snapshot and returns its last log index. Fails with [`Error::DiskFull`] if there is no space for it.
    pub async fn snapshot(&self) -> Result<u64, Error> {
        let (raft, applied) = (self.node.raft(), self.node.applied());
        let mut snapshot_disk_full = self.snapshot_disk_full.clone();
        snapshot_disk_full.mark_unchanged();
        let wanted = (*applied.borrow()).map_or(0, |id| id.index);
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        loop {
            self.spacing.demand();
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
}
