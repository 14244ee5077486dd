//! Transfers leadership away from a node whose disk is nearly full, because such a leader rejects every write.
//!
//! Each node reports in its response to the corruption check, once a second, whether it has enough space to lead. A node that
//! reports nothing counts as full. The leader transfers only if a majority of the voters has space. A single node with space
//! would accept writes until the other disks were full. No later leader could then commit anything, so reads and heartbeats
//! would fail too.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use registry_storage::Space;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::consensus::{
    leadership::{Leadership, followers::has_caught_up},
    node::Node,
};

/// Minimum interval between two transfers by one node. Each transfer delays heartbeats briefly and restarts the grace period
/// of every lease.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(60);

/// Decides when to transfer leadership because of low disk space.
pub struct LowDiskTransfer {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    space: Space,
    not_before: Instant,
}

impl LowDiskTransfer {
    pub fn new(node: Arc<Node>, leadership: Arc<Leadership>, space: Space) -> Self {
        Self { node, leadership, space, not_before: Instant::now() }
    }

    /// Transfers leadership to a voter in `with_space`, if this node is a leader that rejects writes for lack of space and
    /// `with_space` holds a majority of the voters.
    pub async fn check(&mut self, with_space: &BTreeSet<u64>) {
        if self.space.for_proposals().is_ok() || Instant::now() < self.not_before {
            return;
        }
        let voters = self.node.voters();
        if voters.intersection(with_space).count() <= voters.len() / 2 {
            return;
        }
        let caught_up = |id: &&u64| has_caught_up(&self.node, **id).is_ok();
        let Some(&target) = voters.intersection(with_space).find(caught_up) else { return };
        self.not_before = Instant::now() + TRANSFER_INTERVAL;
        info!(
            node = self.node.id(),
            heir = target,
            "the disk is nearly full: transferring leadership to a node with free space"
        );
        if let Err(error) = self.leadership.transfer(Some(target)).await {
            warn!(%error, heir = target, "leadership transfer failed: writes are rejected because the disk is nearly full");
        }
    }
}
