//! The background task that ends a quarantine once a leader has repaired this node.
//!
//! # When the repair is complete
//! A leader that a quorum confirms was elected without this node, or before the corruption. In both cases its log holds every
//! committed entry that this node had acknowledged, so this node waits until it has applied such a leader's commit index. Its
//! log must also be, in Raft's order of logs, past everything that its manifest recorded as durable: at least as long as
//! before, or ending in a later term than any in which it had voted.

use std::sync::Arc;

use openraft::{Raft, async_runtime::watch::WatchReceiver};
use registry_storage::{self as storage, Store};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::consensus::{
    codec,
    node::Node,
    reads::{READ_INDEX_TIMEOUT, Reads},
    store::state_machine::StateMachine,
    types::Types,
};

/// The background task of a node in quarantine.
pub(super) struct Repair {
    node: Arc<Node>,
    reads: Arc<Reads>,
    store: Store,
    /// The term of this node's last vote before the corruption.
    term_before: u64,
    /// The log must again hold all entries below this index.
    floor: u64,
}

impl Repair {
    pub fn new(node: Arc<Node>, reads: Arc<Reads>, store: Store, quarantine: &storage::Quarantine) -> Self {
        let vote = quarantine.vote_before.as_deref().and_then(|vote| codec::decode_vote(vote).ok());
        Self {
            node,
            reads,
            store,
            term_before: vote.map_or(0, |vote| vote.leader_id.term),
            floor: quarantine.floor,
        }
    }

    /// Waits until nothing can be missing from the log, then ends the quarantine.
    pub async fn leave_quarantine(self) {
        let Self { node, reads, store, term_before, floor } = self;
        loop {
            if node.stopped() {
                return;
            }
            let deadline = Instant::now() + READ_INDEX_TIMEOUT;
            if reads.read_point(deadline).await.is_ok() {
                let later = (*node.applied().borrow()).is_some_and(|id| id.leader_id.term > term_before);
                match store.rejoin(later).await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => return warn!(%error, "failed to leave quarantine"),
                }
            }
            node.await_change(deadline).await;
        }
        node.raft().runtime_config().elect(true);
        node.quarantine().end();
        info!(floor, "repaired by its peers: this node has left quarantine");
    }
}

/// Records in the store whether node `id` is the only voter, in which case no peer could repair it.
pub async fn track_other_voters(raft: Raft<Types, StateMachine>, store: Store, id: u64) {
    let mut metrics = raft.server_metrics();
    let mut recorded = None;
    loop {
        let alone = {
            let metrics = metrics.borrow_watched();
            let mut voters = metrics.membership_config.voter_ids();
            let known = metrics.membership_config.voter_ids().next().is_some();
            known.then(|| voters.all(|voter| voter == id))
        };
        if let Some(alone) = alone.filter(|alone| recorded != Some(*alone)) {
            recorded = Some(alone);
            if store.alone(alone).await.is_err() {
                return;
            }
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
