//! Chooses the barriers whose duration enters the histogram. Each counts once, however many calls wait for it. A barrier
//! that no call was waiting for does not count, because it may have begun to hold long ago.

use std::{collections::BTreeMap, time::Duration};

use registry_deploys::barriers::{BarrierKind, Goal};
use tokio::time::Instant;

/// A barrier that holds at the first look counts if its commit is at most this old.
const RECENT: Duration = Duration::from_secs(1);
/// The maximum number of barriers remembered. The lowest revision is evicted first.
const BARRIERS_MAX: usize = 16 << 10;

/// When each barrier was last seen pending, or `None` once it has been counted.
#[derive(Default)]
pub struct Observed(BTreeMap<(u64, BarrierKind), Option<Instant>>);

impl Observed {
    /// Records that a barrier does not hold yet.
    pub fn pending(&mut self, goal: &Goal, now: Instant) {
        if let Some(seen) = self.entry(goal, now) {
            *seen = now;
        }
    }

    /// Records that a barrier holds, and returns whether to count it.
    pub fn confirmed(&mut self, goal: &Goal, committed: Instant, now: Instant) -> bool {
        match self.entry(goal, committed).take() {
            Some(seen) if seen == committed => now <= committed + RECENT,
            Some(seen) => now <= seen + super::HOLD_MAX + RECENT,
            None => false,
        }
    }

    fn entry(&mut self, goal: &Goal, default: Instant) -> &mut Option<Instant> {
        if self.0.len() > BARRIERS_MAX {
            self.0.pop_first();
        }
        self.0.entry((goal.revision, goal.kind)).or_insert(Some(default))
    }
}
