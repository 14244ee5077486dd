//! The times at which this node applied recent revisions, for the latency histograms of deploy barriers and for the
//! list of recent changes.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// Revisions that are applied within this interval share one time.
const RESOLUTION: Duration = Duration::from_millis(1);
/// The maximum number of times kept, which covers at least a minute.
const TIMES_MAX: usize = 1 << 16;

/// A bounded map from revisions to times.
#[derive(Debug, Default)]
pub(super) struct CommitTimes {
    /// The first revision of each interval, and its time.
    starts: VecDeque<(u64, Instant)>,
    /// Revisions that were applied up to this time may be missing from `starts`.
    incomplete_until: Option<Instant>,
}

impl CommitTimes {
    /// Creates the map of a catalog that a snapshot has brought to `revision` at `now`.
    pub(super) fn after_snapshot(revision: u64, now: Instant) -> Self {
        Self { starts: VecDeque::new(), incomplete_until: (revision > 0).then_some(now) }
    }

    /// Records that `revision`, and any later ones in the same log entry, were applied at `now`.
    pub(super) fn note(&mut self, revision: u64, now: Instant) {
        if self.starts.back().is_some_and(|(_, at)| now < *at + RESOLUTION) {
            return;
        }
        if self.starts.len() == TIMES_MAX {
            self.incomplete_until = self.starts.pop_front().map(|(_, at)| at + RESOLUTION);
        }
        self.starts.push_back((revision, now));
    }

    /// Returns a revision that precedes all those applied `within` the time before `now`, or `None` if that is not
    /// known. `latest` is the catalog's revision.
    pub(super) fn revision_before(&self, within: Duration, now: Instant, latest: u64) -> Option<u64> {
        let is_older = |at: Instant| now.saturating_duration_since(at) > within;
        let first_recent = self.starts.partition_point(|(_, at)| is_older(*at + RESOLUTION));
        let revision = self.starts.get(first_recent).map_or(latest, |(first, _)| first - 1);
        self.incomplete_until.is_none_or(is_older).then_some(revision)
    }

    /// Returns when an applied revision was applied, if that is still known.
    pub(super) fn get(&self, revision: u64) -> Option<Instant> {
        let after = self.starts.partition_point(|(first, _)| *first <= revision);
        after.checked_sub(1).map(|at| self.starts[at].1)
    }
}
