//! The background task that checks the disk once a second. It warns of slow fsyncs and runs the [`SnapshotTrigger`].
//!
//! An election needs two fsyncs in sequence, the candidate's and the voters', and a follower needs one before it acknowledges
//! entries. When an fsync takes about a third of the minimum election timeout, elections fail and busy leaders are deposed
//! needlessly. The timeouts must suit all nodes, so the monitor only recommends new values to the operator.

use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior};

use super::{Consensus, snapshot_trigger::SnapshotTrigger};
use crate::config::Timers;

/// Between two looks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The log tells of it this often at most, while it lasts and if it comes back.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What is wrong with a disk of this pace, and what to do, if anything is.
fn too_slow(p99: Option<Duration>, timers: &Timers) -> Option<String> {
    let p99 = p99.filter(|p99| *p99 >= timers.election_min / 3)?;
    // Four barriers, in steps that people would choose.
    let fit = (4 * p99.as_millis()).div_ceil(100) * 100;
    Some(format!(
        "one in a hundred writes takes the disk {} ms or longer, too slow for election time-outs from {} ms on: leaders will be \
         voted out for nothing. Find out what keeps the disk busy, or start every node with --election-min-ms {fit} \
         --election-max-ms {}",
        p99.as_millis(),
        timers.election_min.as_millis(),
        2 * fit
    ))
}

/// What to say, and when it was last said.
#[derive(Debug, Default)]
struct WarningLimiter {
    warned: Option<Instant>,
    /// Whether the last that was said is that it is slow.
    open: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Notice {
    Slow,
    Over,
}

impl WarningLimiter {
    fn update(&mut self, now: Instant, slow: bool) -> Option<Notice> {
        let due = self.warned.is_none_or(|warned| now.duration_since(warned) >= WARNING_INTERVAL);
        let notice = match (slow, self.open) {
            (true, _) if due => Notice::Slow,
            (false, true) => Notice::Over,
            _ => return None,
        };
        self.open = notice == Notice::Slow;
        if self.open {
            self.warned = Some(now);
        }
        Some(notice)
    }
}

impl Consensus {
    /// Why the disk is too slow for the election time-outs; none if it is not.
    pub fn disk_slow(&self) -> Option<String> {
        too_slow(self.0.store.fsync_latency().p99(Instant::now()), &self.0.timers)
    }
}

pub(super) struct DiskMonitor {
    consensus: Consensus,
    warnings: WarningLimiter,
    snapshots: SnapshotTrigger,
}

impl DiskMonitor {
    pub fn new(consensus: Consensus) -> Self {
        Self { consensus, warnings: WarningLimiter::default(), snapshots: SnapshotTrigger::new() }
    }

    /// Checks the disk every [`CHECK_INTERVAL`] until the node stops.
    pub async fn run(mut self) {
        let node = &self.consensus.0;
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.consensus.stopped() {
            let now = ticks.tick().await;
            if self.snapshots.is_due(now, &node.store) {
                let _ = node.raft.trigger().snapshot().await; // fails only during shutdown
            }
            let slow = self.consensus.disk_slow();
            match (self.warnings.update(now, slow.is_some()), slow) {
                (Some(Notice::Slow), Some(why)) => tracing::warn!(node = node.id, "{why}"),
                (Some(Notice::Over), _) => tracing::info!(node = node.id, "the disk is fast enough again"),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const TIMERS: Timers =
        Timers { heartbeat: MS, election_min: Duration::from_millis(300), election_max: MS };

    #[test]
    fn a_third_of_the_shortest_time_out_is_too_slow() {
        assert_eq!(too_slow(None, &TIMERS), None);
        assert_eq!(too_slow(Some(99 * MS), &TIMERS), None);
        let why = too_slow(Some(130 * MS), &TIMERS).expect("it is");
        for part in ["130 ms", "from 300 ms on", "--election-min-ms 600", "--election-max-ms 1200"] {
            assert!(why.contains(part), "{part}: {why}");
        }
        // With what it advises it is no longer too slow.
        let advised = Timers { election_min: 600 * MS, ..TIMERS };
        assert_eq!(too_slow(Some(130 * MS), &advised), None);
    }

    #[test]
    fn the_log_is_told_once_a_minute_at_most() {
        let (start, mut limiter) = (Instant::now(), WarningLimiter::default());
        let mut said = Vec::new();
        let script = [(0, false), (1, true), (2, true), (60, true), (61, true), (62, false), (63, false)];
        // It comes and goes: no more often for that.
        let flapping =
            [(64, true), (65, false), (66, true), (120, true), (121, true), (122, false), (300, true)];
        for (second, slow) in script.into_iter().chain(flapping) {
            let now = start + Duration::from_secs(second);
            said.extend(limiter.update(now, slow).map(|notice| (second, notice)));
        }
        let expected = [
            (1, Notice::Slow),
            (61, Notice::Slow),
            (62, Notice::Over),
            (121, Notice::Slow),
            (122, Notice::Over),
            (300, Notice::Slow),
        ];
        assert_eq!(said, expected);
    }
}
