//! A metric with labels whose series can be added and removed during a scrape.
//!
//! The vectors of the `prometheus` crate stay locked while a scrape copies all of their series, so a request with new labels
//! would stall its worker. A scrape of a [`Family`] reads a snapshot instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use prometheus::Opts;
use prometheus::core::{Collector, Desc, Metric};
use prometheus::proto::MetricFamily;
use rpds::HashTrieMapSync;

/// The series of one metric with `N` labels.
#[derive(Clone)]
pub struct Family<M, const N: usize> {
    options: Opts,
    labels: [&'static str; N],
    create: fn(Opts) -> prometheus::Result<M>,
    /// A series without labels, which supplies the name, type and help text.
    template: M,
    series: Arc<Mutex<HashTrieMapSync<Vec<u8>, M>>>,
}

impl<M: Metric, const N: usize> Family<M, N> {
    pub fn new(
        options: Opts,
        labels: [&'static str; N],
        create: fn(Opts) -> prometheus::Result<M>,
    ) -> prometheus::Result<Self> {
        Ok(Family { template: create(options.clone())?, options, labels, create, series: Arc::default() })
    }

    /// Returns the series with these label values, and creates it if necessary.
    pub fn get(&self, values: [&str; N]) -> M {
        let (key, mut series) = (key(values), self.series());
        if let Some(known) = series.get(&key) {
            return known.clone();
        }
        let labels = self.labels.into_iter().zip(values).map(|(name, value)| (name.into(), value.into()));
        let options = self.options.clone().const_labels(labels.collect());
        let new = (self.create)(options).expect("label names are valid constants");
        series.insert_mut(key, new.clone());
        new
    }

    /// Removes and returns the series with these label values.
    pub fn remove(&self, values: [&str; N]) -> Option<M> {
        let (key, mut series) = (key(values), self.series());
        let removed = series.get(&key)?.clone();
        series.remove_mut(&key);
        Some(removed)
    }

    fn series(&self) -> MutexGuard<'_, HashTrieMapSync<Vec<u8>, M>> {
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Joins label values with a byte that UTF-8 does not use.
fn key<const N: usize>(values: [&str; N]) -> Vec<u8> {
    values.map(str::as_bytes).join(&0xff)
}

impl<M: Metric + Collector, const N: usize> Collector for Family<M, N> {
    fn desc(&self) -> Vec<&Desc> {
        self.template.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let snapshot = self.series().clone();
        let mut families = self.template.collect();
        families[0].set_metric(snapshot.values().map(Metric::metric).collect());
        families
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use super::*;

    static FAMILY: LazyLock<Family<Replacing, 1>> =
        LazyLock::new(|| Family::new(Opts::new("a", "b"), ["id"], |_| Ok(Replacing)).unwrap());

    /// Replaces a series of `FAMILY` with two others while a scrape reads it.
    #[derive(Clone)]
    struct Replacing;

    impl Metric for Replacing {
        fn metric(&self) -> prometheus::proto::Metric {
            assert!(FAMILY.series.try_lock().is_ok(), "the scrape holds the lock");
            FAMILY.remove(["old"]);
            FAMILY.get(["first"]);
            FAMILY.get(["second"]);
            prometheus::proto::Metric::default()
        }
    }

    impl Collector for Replacing {
        fn desc(&self) -> Vec<&Desc> {
            Vec::new()
        }

        fn collect(&self) -> Vec<MetricFamily> {
            vec![MetricFamily::default()]
        }
    }

    #[test]
    fn series_change_during_a_scrape_and_the_next_one_has_the_changes() {
        FAMILY.get(["old"]);
        for count in [1, 2] {
            assert_eq!(FAMILY.collect()[0].get_metric().len(), count);
        }
    }
}
