//! What every request counts in: one worker's part of a series, added to the whole when somebody looks.
//!
//! # Why not the series itself
//! It is several atomics in several cache lines, which all workers would take from each other with every request. The lock of
//! a tally is wanted by nobody else between two scrapes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use prometheus::local::LocalHistogram;
use prometheus::{Histogram, IntCounter};

/// See the file's head. What it still holds when it is dropped is added then.
pub struct LocalSeries {
    durations: Mutex<LocalHistogram>,
    total: Option<IntCounter>,
}

impl LocalSeries {
    /// Counts one that `took` so long.
    pub fn observe(&self, took: Duration) {
        self.durations().observe(took.as_secs_f64());
    }

    fn flush(&self) {
        let durations = self.durations();
        if let Some(total) = &self.total {
            total.inc_by(durations.get_sample_count());
        }
        durations.flush();
    }

    fn durations(&self) -> MutexGuard<'_, LocalHistogram> {
        // Nothing but numbers, which a panic does not spoil.
        self.durations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LocalSeries {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Tallies that were handed out, for as long as their workers keep them.
#[derive(Default)]
pub struct LocalSeriesSet(Vec<Weak<LocalSeries>>);

impl LocalSeriesSet {
    /// One more, which counts for `durations`, and how many they are for `total`.
    pub fn add(&mut self, durations: &Histogram, total: Option<IntCounter>) -> Arc<LocalSeries> {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|local| local.strong_count() > 0);
        }
        let local = Arc::new(LocalSeries { durations: Mutex::new(durations.local()), total });
        self.0.push(Arc::downgrade(&local));
        local
    }

    /// Adds what they have counted to their series.
    pub fn flush(&self) {
        self.0.iter().filter_map(Weak::upgrade).for_each(|local| local.flush());
    }
}
