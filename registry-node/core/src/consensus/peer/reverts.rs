//! Decides when the leader resends entries that a peer had acknowledged and no longer has.
//!
//! openraft treats such a loss as a protocol violation, unless it has been told to allow the peer's log to revert.
//!
//! A peer whose database was damaged has kept its vote and says so, and it is repaired at once. Any other peer was
//! restored from an old copy of its disk, and may have forgotten that it helped to elect a later leader. With that peer,
//! a deposed leader could commit again. The leader therefore ignores the peer's responses until the other voters have
//! confirmed that no later leader exists.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
};

use openraft::{Raft, RaftMetrics, async_runtime::watch::WatchReceiver, raft::AppendEntriesRequest};
use tokio::time::Instant;
use tracing::warn;

use crate::consensus::{store::state_machine::StateMachine, types::Types};

/// The peers that have lost entries.
#[derive(Default)]
pub struct Reverts(Mutex<Peers>);

#[derive(Default)]
struct Peers {
    /// Peers whose matched index may decrease.
    allowed: BTreeSet<u64>,
    /// Peers that were rolled back, each with the time at which this leader noticed.
    rolled_back: BTreeMap<u64, Instant>,
}

impl Reverts {
    /// Handles the conflict with which peer `id` has responded to `request`, and returns whether openraft may see it.
    /// `is_damaged` says whether the peer reported a lost database.
    pub async fn accepts_conflict(
        &self,
        raft: &Raft<Types, StateMachine>,
        id: u64,
        request: &AppendEntriesRequest<Types>,
        is_damaged: bool,
    ) -> bool {
        if !is_damaged {
            let metrics = raft.metrics().borrow_watched().clone();
            if !request.entries.is_empty() {
                // A loss is handled at the next heartbeat, from which the peer also learns of it.
                let matched = metrics.replication.and_then(|all| all.get(&id).copied()).flatten();
                return request.prev_log_id > matched;
            }
            // A request without entries always follows an entry that the peer has acknowledged.
            if !self.is_confirmed_despite(id, &metrics) {
                return false;
            }
        }
        if matches!(raft.trigger().allow_next_revert(&id, true).await, Ok(Ok(())))
            && self.peers().allowed.insert(id)
        {
            warn!(peer = id, "the peer has lost its log: repairing it");
        }
        true
    }

    /// Records that peer `id` has accepted a request. If that had entries, its log may not revert again.
    pub async fn note_success(&self, raft: &Raft<Types, StateMachine>, id: u64, had_entries: bool) {
        let ended = {
            let mut peers = self.peers();
            peers.rolled_back.remove(&id);
            had_entries && peers.allowed.remove(&id)
        };
        if ended {
            let _ = raft.trigger().allow_next_revert(&id, false).await; // fails only on a former leader
        }
    }

    /// Forgets a rollback of peer `id` that was noticed in an earlier term.
    pub fn forget(&self, id: u64) {
        self.peers().rolled_back.remove(&id);
    }

    /// Records that peer `id` was rolled back. Returns whether the responses since then rule out a later leader.
    fn is_confirmed_despite(&self, id: u64, metrics: &RaftMetrics<Types>) -> bool {
        let mut peers = self.peers();
        let noticed = peers.rolled_back.entry(id).or_insert_with(|| {
            warn!(
                peer = id,
                "the peer's data directory was rolled back: it will be repaired once the other voters have responded. If \
                 they are permanently lost, see `registryctl recover --help`, or `registry-node recover --help` for a \
                 node that was set up by hand"
            );
            Instant::now()
        });
        let age = noticed.elapsed();
        let acknowledged = metrics.heartbeat.iter().flatten().filter_map(|(id, sent)| Some((*id, (*sent)?)));
        let since = acknowledged.filter(|(_, sent)| openraft::Instant::elapsed(&sent.into_inner()) < age);
        let confirmed = since.map(|(id, _)| id).chain([metrics.id]).collect();
        let rolled_back = peers.rolled_back.keys().copied().collect();
        let voter_sets = metrics.membership_config.get_joint_config();
        voter_sets.iter().all(|voters| excludes_later_leader(voters, &confirmed, &rolled_back))
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

/// A later leader would be a voter that has not responded, elected by such voters and those that were rolled back.
fn excludes_later_leader(
    voters: &BTreeSet<u64>,
    confirmed: &BTreeSet<u64>,
    rolled_back: &BTreeSet<u64>,
) -> bool {
    let silent = voters.iter().filter(|id| !confirmed.contains(id) && !rolled_back.contains(id)).count();
    silent == 0 || silent + voters.intersection(rolled_back).count() <= voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_leader_needs_a_silent_voter_and_a_majority() {
        // The number of voters, those that have confirmed, those that were rolled back, and the result.
        let cases: [(u64, &[u64], &[u64], bool); 8] = [
            (2, &[1], &[2], true),
            (3, &[1], &[2], false),
            (3, &[1, 3], &[2], true),
            (3, &[1], &[2, 3], true),
            (3, &[1, 2], &[4], true),
            (5, &[1, 3], &[2], false),
            (5, &[1, 3, 4], &[2], true),
            (5, &[1, 4], &[2, 3], false),
        ];
        for (voters, confirmed, rolled_back, expected) in cases {
            let set = |ids: &[u64]| ids.iter().copied().collect();
            let found = excludes_later_leader(&(1..=voters).collect(), &set(confirmed), &set(rolled_back));
            assert_eq!(found, expected, "{voters} voters, {confirmed:?}, {rolled_back:?}");
        }
    }
}
