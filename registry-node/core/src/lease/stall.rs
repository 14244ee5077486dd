//! Measures how long the leader was unable to accept heartbeats and check reports. Leases and checks both extend their
//! deadlines by that time.

use std::time::Duration;

use tokio::time::Instant;

/// The interval between expiry checks. Well below the shortest TTL.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// If a tick is later than this, heartbeats were delayed too, so all deadlines are extended by the delay.
pub(crate) const STALL: Duration = Duration::from_millis(200);

/// Measures the delay of a loop that runs every [`TICK`].
pub(crate) struct StallDetector {
    last_confirmed_tick: Instant,
}

impl StallDetector {
    pub fn new(now: Instant) -> Self {
        Self { last_confirmed_tick: now }
    }

    /// Records a tick. On a confirmed leader, returns the term and how late the tick is. Otherwise calls `is_deposed`,
    /// because time spent as an unconfirmed leader counts as a stall, and time spent in another role does not.
    pub fn tick(
        &mut self,
        now: Instant,
        confirmed_term: Option<u64>,
        is_deposed: impl FnOnce() -> bool,
    ) -> Option<(u64, Duration)> {
        let late = now.saturating_duration_since(self.last_confirmed_tick + TICK);
        if confirmed_term.is_some() || is_deposed() {
            self.last_confirmed_tick = now;
        }
        Some((confirmed_term?, late))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_time_as_leader_counts_as_a_stall() {
        let start = Instant::now();
        let mut stalls = StallDetector::new(start);
        // The time, the confirmed term, whether the node is deposed, and the expected delay. Times are in ticks.
        for (at, term, deposed, late) in [
            (1, Some(7), false, Some(0)),
            (5, Some(7), false, Some(3)),
            (6, None, false, None),
            (7, None, false, None),
            (8, Some(7), false, Some(2)),
            (20, None, true, None),
            (21, Some(9), false, Some(0)),
        ] {
            let expected = term.zip(late.map(|ticks: u32| TICK * ticks));
            assert_eq!(stalls.tick(start + TICK * at, term, || deposed), expected, "at tick {at}");
        }
    }
}
