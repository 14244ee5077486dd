//! The leader lease: the time for which a leader may respond from its memory after a quorum has acknowledged it.
//!
//! The lease lasts for the minimum election timeout, counted from when the acknowledged request was sent. No other node
//! is elected meanwhile, because of these rules:
//!
//! - A follower grants no vote before the lease has ended. See `early_election` for the earliest case.
//! - A node that has restarted does not know when it last acknowledged a leader, so openraft lets it vote for no
//!   other node for the maximum election timeout.
//! - A leadership transfer lets the followers vote at once, so the leader gives up its lease first.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use failpoints::Bug;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout};

use crate::consensus::{
    error::Error,
    node::Node,
    types::{LeaderState, quorum_silence},
};

/// Tells whether this node holds the lease.
pub struct LeaderLease {
    node: Arc<Node>,
    /// The last term in which this node began a leadership transfer.
    transferred_term: AtomicU64,
}

impl LeaderLease {
    pub fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, transferred_term: AtomicU64::new(0) })
    }

    /// Returns this node's term if it is the leader, has applied the first entry of its term and the lowest feature
    /// level, has been acknowledged by a quorum within the maximum election timeout, and is not handing over.
    ///
    /// Another node may have been elected in the later part of that time. A response that depends on the leader's
    /// memory therefore also needs [`LeaderLease::leased_term`] or [`LeaderLease::await_lease`].
    pub fn confirmed_term(&self) -> Option<u64> {
        self.term_acknowledged_within(self.node.timers().election_max)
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
        // Every renewal calls this, and almost none has to wait for the metrics.
        if self.leased_term() == Some(term) {
            return Ok(());
        }
        let (began, mut metrics) = (Instant::now(), self.node.raft().metrics());
        loop {
            if self.term_acknowledged_within(self.lease_duration() + began.elapsed()) == Some(term) {
                return Ok(());
            }
            if self.confirmed_term() != Some(term) {
                return Err(Error::NoLeader);
            }
            // An acknowledgement changes the metrics. The confirmed term can also end without any change.
            if let Ok(Err(_stopped)) = timeout(self.node.timers().heartbeat, metrics.changed()).await {
                return Err(Error::NoLeader);
            }
        }
    }

    /// Ends the lease of `term` permanently. Must be called before a leadership transfer begins.
    pub fn give_up(&self, term: u64) {
        self.transferred_term.fetch_max(term, Ordering::SeqCst);
    }

    fn lease_duration(&self) -> Duration {
        match failpoints::is(Bug::LongLeaderLease) {
            true => self.node.timers().election_max,
            false => self.node.timers().election_min,
        }
    }

    fn term_acknowledged_within(&self, limit: Duration) -> Option<u64> {
        let LeaderState::Here { term } = self.node.leader_state() else { return None };
        if self.node.quarantine().is_on() || term <= self.transferred_term.load(Ordering::SeqCst) {
            return None;
        }
        let is_established = self.node.has_applied_own_entry(term) && self.node.has_min_level();
        let metrics = self.node.raft().metrics();
        let metrics = metrics.borrow_watched();
        // openraft starts a transfer by itself after the leader has been removed.
        let is_voter = metrics.membership_config.voter_ids().any(|id| id == self.node.id());
        (is_voter && is_established && quorum_silence(&metrics)? < limit).then_some(term)
    }
}
