//! The leader lease: the time for which a leader may respond from its memory after a quorum has acknowledged it.
//!
//! The lease lasts for the minimum election timeout, counted from when the acknowledged request was sent. No other node
//! is elected meanwhile, because of these rules:
//!
//! - A follower grants no vote before the lease has ended. See `early_election` for the earliest case.
//! - A node that has restarted does not know when it last acknowledged a leader, so it delays its votes.
//! - A leadership transfer lets the followers vote at once, so the leader gives up its lease first.

use std::{sync::atomic::Ordering, time::Duration};

use failpoints::Bug;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Consensus, error::Error, network::quorum_silence, types::LeaderState};

impl Consensus {
    /// Returns this node's term if it is the leader, has applied the first entry of its term, has been acknowledged by
    /// a quorum within the maximum election timeout, and is not handing over.
    ///
    /// Another node may have been elected in the later part of that time. A response that depends on the leader's
    /// memory therefore also needs [`Consensus::leased_term`] or [`Consensus::await_lease`].
    pub fn confirmed_term(&self) -> Option<u64> {
        self.term_acknowledged_within(self.0.timers.election_max)
    }

    /// Returns the confirmed term if the leader lease is valid. No later leader exists then.
    pub fn leased_term(&self) -> Option<u64> {
        self.term_acknowledged_within(self.lease_duration())
    }

    /// Returns once it is certain that no later leader than this one, in `term`, existed when the call began. That
    /// needs no wait unless the quorum is slow to respond. Fails with [`Error::NoLeader`] if `term` is no longer the
    /// confirmed term, which limits the wait to the difference between the two election timeouts, plus one
    /// heartbeat interval.
    pub async fn await_lease(&self, term: u64) -> Result<(), Error> {
        let (began, mut metrics) = (Instant::now(), self.0.raft.metrics());
        loop {
            if self.term_acknowledged_within(self.lease_duration() + began.elapsed()) == Some(term) {
                return Ok(());
            }
            if self.confirmed_term() != Some(term) {
                return Err(Error::NoLeader);
            }
            // An acknowledgement changes the metrics. The confirmed term can also end without any change.
            if let Ok(Err(_stopped)) = timeout(self.0.timers.heartbeat, metrics.changed()).await {
                return Err(Error::NoLeader);
            }
        }
    }

    /// Ends the lease of `term` permanently. Must be called before a leadership transfer begins.
    pub(super) fn give_up_lease(&self, term: u64) {
        self.0.transferred_term.fetch_max(term, Ordering::SeqCst);
    }

    /// Waits until any lease that this node acknowledged before its restart has ended.
    pub(super) async fn outlast_lease_before_restart(&self) {
        let end = self.0.started + self.0.timers.election_min;
        if self.0.restarted && Instant::now() < end {
            sleep_until(end).await;
        }
    }

    fn lease_duration(&self) -> Duration {
        match failpoints::is(Bug::LongLeaderLease) {
            true => self.0.timers.election_max,
            false => self.0.timers.election_min,
        }
    }

    fn term_acknowledged_within(&self, limit: Duration) -> Option<u64> {
        let inner = &self.0;
        let LeaderState::Here { term } = self.leader_state() else { return None };
        if inner.quarantine.is_on() || term <= inner.transferred_term.load(Ordering::SeqCst) {
            return None;
        }
        let applied = (*inner.applied.borrow())?.leader_id;
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        // openraft starts a transfer by itself after the leader has been removed.
        let is_voter = metrics.membership_config.voter_ids().any(|id| id == inner.id);
        let applied_own = applied.term == term && applied.node_id == inner.id;
        (is_voter && applied_own && quorum_silence(&metrics)? < limit).then_some(term)
    }
}
