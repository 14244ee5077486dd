//! Request totals over all series, for the admin API and the status page.

use std::collections::BTreeMap;

use prometheus::proto::{Metric, MetricFamily};
use schemars::JsonSchema;
use serde::Serialize;

/// Requests completed since startup, including those of removed backends.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct Traffic {
    /// The total count.
    pub requests: u64,
    /// Counts by status class, such as `2xx`.
    pub by_class: BTreeMap<String, u64>,
    /// Counts by route name.
    pub by_route: BTreeMap<String, RouteTraffic>,
    /// A cumulative histogram of request durations.
    pub durations: Vec<Bucket>,
}

/// Requests of one route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct RouteTraffic {
    /// The total count.
    pub requests: u64,
    /// Requests with a 5xx status.
    pub errors: u64,
}

/// A bucket of a cumulative histogram.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Bucket {
    /// The inclusive upper bound.
    pub le_seconds: f64,
    /// Requests that took at most that long.
    pub count: u64,
}

impl Traffic {
    /// Adds every series of `families`, which are histograms with the labels `path` and `status`.
    pub(super) fn add_all(&mut self, families: &[MetricFamily]) {
        families.iter().flat_map(MetricFamily::get_metric).for_each(|metric| self.add(metric));
    }

    /// Adds one such series.
    pub(super) fn add(&mut self, metric: &Metric) {
        let label = |name: &str| {
            metric.get_label().iter().find(|l| l.name() == name).map(|l| l.value()).unwrap_or_default()
        };
        let (histogram, status) = (metric.get_histogram(), label("status"));
        let count = histogram.get_sample_count();
        self.requests += count;
        *self.by_class.entry(format!("{}xx", status.get(..1).unwrap_or_default())).or_default() += count;
        let route = self.by_route.entry(label("path").to_owned()).or_default();
        route.requests += count;
        route.errors += if status.starts_with('5') { count } else { 0 };
        for (i, bucket) in histogram.get_bucket().iter().enumerate() {
            match self.durations.get_mut(i) {
                Some(known) => known.count += bucket.cumulative_count(),
                None => self
                    .durations
                    .push(Bucket { le_seconds: bucket.upper_bound(), count: bucket.cumulative_count() }),
            }
        }
    }
}
