//! The background task that checks the disk once a second. It warns of slow fsyncs, runs the [`SnapshotTrigger`], and
//! defragments the store on a nearly full disk.
//!
//! An election needs two fsyncs in sequence, the candidate's and the voters', and a follower needs one before it acknowledges
//! entries. When an fsync takes about a third of the minimum election timeout, elections fail and busy leaders are deposed
//! needlessly. The timeouts must suit all nodes, so the monitor only recommends new values to the operator.

use std::{sync::Arc, time::Duration};

use registry_storage::Store;
use tokio::time::{Instant, MissedTickBehavior};

use super::snapshot_trigger::SnapshotTrigger;
use crate::{config::Timers, consensus::node::Node};

/// Interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two warnings, whether the disk stays slow or becomes slow again.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Returns a warning with recommended timeouts if the p99 fsync latency is too high.
fn too_slow(p99: Option<Duration>, timers: &Timers) -> Option<String> {
    let p99 = p99.filter(|p99| *p99 >= timers.election_min / 3)?;
    // Allow for four fsyncs, rounded up to a multiple of 100 ms.
    let fit = (4 * p99.as_millis()).div_ceil(100) * 100;
    Some(format!(
        "the disk is too slow: the p99 write latency is {} ms and the minimum election timeout is {} ms, which causes \
         needless elections. Find out what keeps the disk busy, or start every node with --election-min-ms {fit} \
         --election-max-ms {}",
        p99.as_millis(),
        timers.election_min.as_millis(),
        2 * fit
    ))
}

/// Limits the rate of slow disk warnings.
#[derive(Debug, Default)]
struct WarningLimiter {
    warned: Option<Instant>,
    /// Whether the last notice was `Slow`.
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

/// Returns a warning if the disk is too slow for the election timeouts.
pub(super) fn disk_slow(node: &Node, store: &Store) -> Option<String> {
    too_slow(store.fsync_latency().p99(Instant::now()), &node.timers())
}

pub(super) struct DiskMonitor {
    node: Arc<Node>,
    store: Store,
    warnings: WarningLimiter,
    snapshots: SnapshotTrigger,
}

impl DiskMonitor {
    pub fn new(node: Arc<Node>, store: Store) -> Self {
        Self { node, store, warnings: WarningLimiter::default(), snapshots: SnapshotTrigger::new() }
    }

    /// Checks the disk every [`CHECK_INTERVAL`] until the node stops.
    pub async fn run(mut self) {
        let node = &self.node;
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !node.stopped() {
            let now = ticks.tick().await;
            if self.snapshots.is_due(now, &self.store) {
                let _ = node.raft().trigger().snapshot().await; // fails only during shutdown
            }
            let _ = self.store.defragment_if_full().await; // the store reports its own failure
            let slow = disk_slow(node, &self.store);
            match (self.warnings.update(now, slow.is_some()), slow) {
                (Some(Notice::Slow), Some(why)) => tracing::warn!(node = node.id(), "{why}"),
                (Some(Notice::Over), _) => tracing::info!(node = node.id(), "the disk is fast enough again"),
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
    fn third_of_election_timeout_is_too_slow() {
        assert_eq!(too_slow(None, &TIMERS), None);
        assert_eq!(too_slow(Some(99 * MS), &TIMERS), None);
        let why = too_slow(Some(130 * MS), &TIMERS).expect("130 ms is too slow");
        for part in ["130 ms", "timeout is 300 ms", "--election-min-ms 600", "--election-max-ms 1200"] {
            assert!(why.contains(part), "{part}: {why}");
        }
        // The recommended timeout clears the warning.
        let advised = Timers { election_min: 600 * MS, ..TIMERS };
        assert_eq!(too_slow(Some(130 * MS), &advised), None);
    }

    #[test]
    fn warns_at_most_once_a_minute() {
        let (start, mut limiter) = (Instant::now(), WarningLimiter::default());
        let mut said = Vec::new();
        let script = [(0, false), (1, true), (2, true), (60, true), (61, true), (62, false), (63, false)];
        // Flapping does not cause more warnings.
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
