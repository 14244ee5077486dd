//! Tracks how long recent batches of writes took to become durable, and how long the current one has taken so far.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use tokio::time::Instant;

/// Receives fsync latencies, so that this crate needs no metrics library.
pub trait FsyncObserver: Send + Sync {
    /// Records how long a batch of writes took to become durable.
    fn observe_fsync(&self, took: Duration);
}

/// An [`FsyncObserver`] that discards its observations.
#[derive(Debug)]
pub struct NoMetrics;

impl FsyncObserver for NoMetrics {
    fn observe_fsync(&self, _: Duration) {}
}

/// Samples older than this are discarded.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of samples. A fast disk produces more within the window, and the newest are kept.
const SAMPLES_MAX: usize = 1_000;
/// The reported latency must be reached by at least this many fsyncs, so that an outlier such as a snapshot write is
/// ignored.
const SAMPLES_MIN: usize = 3;

/// The latencies of recent fsyncs. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct FsyncLatency(Arc<Mutex<Fsyncs>>);

#[derive(Debug, Default)]
struct Fsyncs {
    /// When each recent fsync finished, and how long it took.
    finished: VecDeque<(Instant, Duration)>,
    /// When the batch in progress began.
    pending: Option<Instant>,
}

impl FsyncLatency {
    fn fsyncs(&self) -> MutexGuard<'_, Fsyncs> {
        self.0.lock().expect("lock is not poisoned")
    }

    /// Records when the batch in progress began, or that none is in progress.
    pub(super) fn set_pending(&self, since: Option<Instant>) {
        self.fsyncs().pending = since;
    }

    /// For how long the batch in progress has waited for the disk. Zero if the disk is idle.
    pub fn pending(&self, now: Instant) -> Duration {
        self.fsyncs().pending.map_or(Duration::ZERO, |since| now.duration_since(since))
    }

    /// The latency of the last fsync, or the age of the pending one if that is greater.
    pub fn latest(&self, now: Instant) -> Duration {
        let last = self.fsyncs().finished.back().map_or(Duration::ZERO, |(_, took)| *took);
        last.max(self.pending(now))
    }

    /// Records an fsync that finished at `now`.
    pub(super) fn note(&self, now: Instant, took: Duration) {
        let fsyncs = &mut self.fsyncs().finished;
        if fsyncs.len() == SAMPLES_MAX {
            fsyncs.pop_front();
        }
        fsyncs.push_back((now, took));
    }

    /// The 99th percentile of the last minute's fsync latencies, capped at the third-slowest sample. Returns `None`
    /// with fewer than three samples.
    pub fn p99(&self, now: Instant) -> Option<Duration> {
        let mut took: Vec<Duration> = {
            let fsyncs = &mut self.fsyncs().finished;
            while fsyncs.front().is_some_and(|(at, _)| now.duration_since(*at) > WINDOW) {
                fsyncs.pop_front();
            }
            fsyncs.iter().map(|(_, took)| *took).collect()
        };
        let rank = took.len().div_ceil(100).max(SAMPLES_MIN);
        let index = took.len().checked_sub(rank)?;
        Some(*took.select_nth_unstable(index).1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn fsync_latency(start: Instant, took: impl IntoIterator<Item = u32>) -> FsyncLatency {
        let fsync_latency = FsyncLatency::default();
        took.into_iter().for_each(|took| fsync_latency.note(start, took * MS));
        fsync_latency
    }

    #[test]
    fn p99_ignores_up_to_two_outliers() {
        let start = Instant::now();
        assert_eq!(fsync_latency(start, []).p99(start), None);
        assert_eq!(fsync_latency(start, [900, 900]).p99(start), None);
        assert_eq!(fsync_latency(start, [2, 900, 2, 900, 2]).p99(start), Some(2 * MS));
        assert_eq!(fsync_latency(start, [2, 900, 700, 900, 2]).p99(start), Some(700 * MS));
        // With 1,000 samples, the result is the tenth slowest.
        assert_eq!(fsync_latency(start, (1..=1_000).rev()).p99(start), Some(991 * MS));
    }

    #[test]
    fn old_samples_are_discarded() {
        let start = Instant::now();
        let old = fsync_latency(start, [900; 20]);
        assert_eq!(old.p99(start + WINDOW), Some(900 * MS));
        assert_eq!(old.p99(start + WINDOW + MS), None);
        let busy = fsync_latency(start, [900; 20]);
        (0..SAMPLES_MAX).for_each(|_| busy.note(start, 2 * MS));
        assert_eq!(busy.p99(start), Some(2 * MS));
    }
}
