//! What this node knows about its links to the other nodes, and what those nodes report about themselves. `health` makes
//! the probes.
//!
//! The nodes notice a change at different times. A link therefore counts as *good* or as *bad* only while the last probe
//! agrees with the state that has lasted, and as neither in between. A peer that stops or starts then never seems to have
//! a bad link to one node and a good link to another.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// How often a call that is under way looks at the state of its link.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What crosses the link to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkState {
    /// Packets of every size.
    Good,
    /// Only small packets, as with a wrong MTU.
    SmallPackets,
    /// Nothing. The peer may be down.
    Lost,
}

/// What a node reports about itself in its response to a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The peers that its probes reach.
    pub reaches: BTreeSet<u64>,
    /// The peers that its probes do not reach, or only with small packets.
    pub misses: BTreeSet<u64>,
    /// The peers that it reaches and that reach it, so that they could use it as their leader.
    pub serves: BTreeSet<u64>,
    /// Whether its disk is quick enough to commit entries.
    pub has_fast_disk: bool,
    /// Whether its disk hangs, so that it stores no entries.
    pub has_hung_disk: bool,
    /// Whether it is in service and has the disk space for writes.
    pub may_lead: bool,
    /// Its applied index, if it is a leader that has ceased to commit entries.
    pub stalled_at: Option<u64>,
}

/// The link to one peer.
#[derive(Debug, Clone)]
pub struct PeerLink {
    /// The last state that has lasted.
    pub state: LinkState,
    /// The result of the last probe.
    latest: LinkState,
    /// When the first of the consecutive probes with that result began.
    pub since: Instant,
    /// Whether an append has timed out since the last probe began.
    is_suspect: bool,
    /// The peer's report, if it has responded to the last probe with one.
    pub report: Option<Report>,
}

impl PeerLink {
    /// Returns whether this node's probes reach the peer.
    pub fn reaches(&self) -> bool {
        self.state == LinkState::Good && self.latest == LinkState::Good
    }

    /// Returns whether this node's probes fail, or succeed only with small packets.
    pub fn misses(&self) -> bool {
        self.state != LinkState::Good && self.latest != LinkState::Good
    }

    /// Returns whether calls succeed in both directions between the peer and this node, which has the id `own`.
    pub fn is_good(&self, own: u64) -> bool {
        self.reaches() && self.report.as_ref().is_none_or(|report| report.reaches.contains(&own))
    }

    /// Returns whether calls fail in either direction.
    pub fn is_bad(&self, own: u64) -> bool {
        self.misses() || self.report.as_ref().is_some_and(|report| report.misses.contains(&own))
    }
}

/// The links to the peers that have been probed.
#[derive(Default)]
pub struct Links(Mutex<BTreeMap<u64, PeerLink>>);

impl Links {
    /// Returns a copy of all links, by the id of the peer.
    pub fn all(&self) -> BTreeMap<u64, PeerLink> {
        self.links().clone()
    }

    /// Forgets the nodes that are no longer members.
    pub fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.links().retain(|id, _| is_member(*id));
    }

    pub fn needs_small_packets(&self, id: u64) -> bool {
        self.links().get(&id).is_some_and(|link| link.state == LinkState::SmallPackets)
    }

    /// Waits until the link to node `id` needs small packets. A large message that is under way will never arrive then.
    pub async fn await_small_packets(&self, id: u64) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.needs_small_packets(id) {
                return;
            }
        }
    }

    /// Records that an append to node `id` has timed out.
    pub fn suspect(&self, id: u64) {
        self.links().entry(id).and_modify(|link| link.is_suspect = true);
    }

    /// Returns whether an append to node `id` has timed out since the last call, or the last probe has failed.
    pub fn take_suspicion(&self, id: u64) -> bool {
        let is_suspect =
            |link: &mut PeerLink| std::mem::take(&mut link.is_suspect) || link.latest != LinkState::Good;
        self.links().get_mut(&id).is_some_and(is_suspect)
    }

    /// Replaces the report of node `id`.
    pub fn set_report(&self, id: u64, report: Option<Report>) {
        self.links().entry(id).or_insert_with(new_link).report = report;
    }

    /// Records the result of a probe that `began` at that time. It becomes the state of the link once it has lasted for
    /// `settle_time`. Returns the states before and after.
    pub fn record(
        &self,
        id: u64,
        result: LinkState,
        began: Instant,
        settle_time: Duration,
    ) -> [LinkState; 2] {
        let mut links = self.links();
        let link = links.entry(id).or_insert_with(new_link);
        let before = link.state;
        if link.latest != result {
            link.latest = result;
            link.since = began;
        } else if link.since.elapsed() >= settle_time {
            link.state = result;
        }
        [before, link.state]
    }

    fn links(&self) -> MutexGuard<'_, BTreeMap<u64, PeerLink>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

fn new_link() -> PeerLink {
    let good = LinkState::Good;
    PeerLink { state: good, latest: good, since: Instant::now(), is_suspect: false, report: None }
}
