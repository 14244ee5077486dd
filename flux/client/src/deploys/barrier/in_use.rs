//! Tracks since when each participant has been finishing its requests in a drain. Does no I/O.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::BarrierReport;

/// The time of the first report in which each participant had applied the drain and still had requests.
#[derive(Default)]
pub(super) struct InUseSince(HashMap<String, Instant>);

impl InUseSince {
    /// Records a report, and returns how much of `deadline` its open requests have left, rounded down to seconds.
    pub(super) fn time_left(&mut self, report: &BarrierReport, deadline: Duration, now: Instant) -> Duration {
        let in_use = report.unconfirmed.iter().filter(|it| !it.id.is_empty() && !it.cause.is_lag());
        let latest = in_use.map(|it| *self.0.entry(it.id.clone()).or_insert(now)).max();
        let left = latest.map_or(Duration::ZERO, |since| deadline.saturating_sub(now - since));
        Duration::from_secs(left.as_secs())
    }
}
