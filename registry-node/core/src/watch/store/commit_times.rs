//! The times at which this node applied recent revisions, for the latency histograms of deploy barriers.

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
}

impl CommitTimes {
    /// Records that `revision`, and any later ones in the same log entry, were applied at `now`.
    pub(super) fn note(&mut self, revision: u64, now: Instant) {
        if self.starts.back().is_some_and(|(_, at)| now < *at + RESOLUTION) {
            return;
        }
        if self.starts.len() == TIMES_MAX {
            self.starts.pop_front();
        }
        self.starts.push_back((revision, now));
    }

    /// Returns when an applied revision was applied, if that is still known.
    pub(super) fn get(&self, revision: u64) -> Option<Instant> {
        let after = self.starts.partition_point(|(first, _)| *first <= revision);
        after.checked_sub(1).map(|at| self.starts[at].1)
    }
}
