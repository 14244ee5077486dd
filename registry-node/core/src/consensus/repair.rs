//! Entering quarantine, and the background task that leaves it once a leader has repaired this node.
//!
//! # When the repair is complete
//! A leader that a quorum confirms was elected without this node, or before the corruption. In both cases its log holds every
//! committed entry that this node had acknowledged, so this node waits until it has applied such a leader's commit index. Its
//! log must also be, in Raft's order of logs, past everything that its manifest recorded as durable: at least as long as
//! before, or ending in a later term than any in which it had voted.

use openraft::{Raft, async_runtime::watch::WatchReceiver};
use registry_storage::{self as storage, Store};
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{Consensus, codec, reads::READ_INDEX_TIMEOUT, state_machine::StateMachine, types::Types};

impl Consensus {
    /// Returns the reason if this node is in quarantine.
    pub fn quarantined(&self) -> Option<String> {
        self.0.quarantine.check().err().map(|error| error.to_string())
    }

    /// Durably takes this node out of service because its state is corrupt. The node transfers leadership, grants no
    /// votes and serves no requests. At the next start, its database is moved aside and its peers repair it.
    pub async fn quarantine(&self, why: &str) -> std::io::Result<()> {
        error!(why, "this node is entering quarantine: restart it, and its peers will repair it");
        self.0.raft.runtime_config().elect(false);
        self.0.quarantine.begin(format!("{why}; restart this node so that its peers can repair it"));
        // Run both concurrently: a hung disk must not delay the transfer, because this leader rejects every write.
        let (condemned, ()) = tokio::join!(self.0.store.mark_corrupt(why), self.try_transfer_leadership());
        condemned
    }
}

/// The background task of a node that started in quarantine.
pub(super) struct Repair {
    consensus: Consensus,
    /// The term of this node's last vote before the corruption.
    term_before: u64,
    /// The log must again hold all entries below this index.
    floor: u64,
}

impl Repair {
    pub fn new(consensus: Consensus, quarantine: &storage::Quarantine) -> Self {
        let vote = quarantine.vote_before.as_deref().and_then(|vote| codec::decode_vote(vote).ok());
        Self { consensus, term_before: vote.map_or(0, |vote| vote.leader_id.term), floor: quarantine.floor }
    }

    /// Waits until nothing can be missing from the log, then ends the quarantine.
    pub async fn leave_quarantine(self) {
        let Self { consensus, term_before, floor } = self;
        loop {
            if consensus.stopped() {
                return;
            }
            let deadline = Instant::now() + READ_INDEX_TIMEOUT;
            if consensus.read_point(deadline).await.is_ok() {
                let later = (*consensus.0.applied.borrow()).is_some_and(|id| id.leader_id.term > term_before);
                match consensus.0.store.rejoin(later).await {
                    Ok(true) => break,
                    Ok(false) => {}
                    Err(error) => return warn!(%error, "failed to leave quarantine"),
                }
            }
            consensus.await_change(deadline).await;
        }
        consensus.0.raft.runtime_config().elect(true);
        consensus.0.quarantine.end();
        info!(floor, "repaired by its peers: this node has left quarantine");
    }
}

/// Records in the store whether node `id` is the only voter, in which case no peer could repair it.
pub(super) async fn track_other_voters(raft: Raft<Types, StateMachine>, store: Store, id: u64) {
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
