//! Worker-local request histograms, which are added to the shared series on each scrape.
//!
//! # Why not update the shared series directly
//! A shared series is several atomics in several cache lines, and every request would move them between CPUs. The lock
//! of a local series is uncontended between scrapes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use prometheus::local::LocalHistogram;
use prometheus::{Histogram, IntCounter};

/// One worker's part of a histogram and its optional counter. Flushed on drop.
pub struct LocalSeries {
    durations: Mutex<LocalHistogram>,
    total: Option<IntCounter>,
}

impl LocalSeries {
    /// Records one duration.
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
        // The data is plain counters, so a poisoned lock is safe to use.
        self.durations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LocalSeries {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Weak references to the local series that workers hold.
#[derive(Default)]
pub struct LocalSeriesSet(Vec<Weak<LocalSeries>>);

impl LocalSeriesSet {
    /// Creates a local series that flushes its samples to `durations` and their count to `total`.
    pub fn add(&mut self, durations: &Histogram, total: Option<IntCounter>) -> Arc<LocalSeries> {
        let local = Arc::new(LocalSeries { durations: Mutex::new(durations.local()), total });
        self.track(&local);
        local
    }

    /// Refers to `local`, which may also belong to another set.
    pub fn track(&mut self, local: &Arc<LocalSeries>) {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|local| local.strong_count() > 0);
        }
        self.0.push(Arc::downgrade(local));
    }

    /// Takes over the series of `other`, and forgets those that no worker holds.
    pub fn absorb(&mut self, other: LocalSeriesSet) {
        self.0.extend(other.0);
        self.0.retain(|local| local.strong_count() > 0);
    }

    /// Adds the pending samples of every local series to its shared series.
    pub fn flush(&self) {
        self.0.iter().filter_map(Weak::upgrade).for_each(|local| local.flush());
    }
}
