//! The destinations of one worker's request measurements, with a cache of the metric series in use.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;

use crate::attempts::LocalCounters;
use crate::pool::Endpoint;
use crate::report::Reporter;
use crate::route::Route;
use crate::telemetry::metrics::{LocalSeries, Metrics};

/// A cache that grows beyond this size is cleared. It holds the combinations of endpoint, method and status of
/// several thousand busy routes.
const CACHED_SERIES_MAX: usize = 32_768;

/// The cache key of a series: route, endpoint, method and status.
type RequestSeriesKey = (u64, u64, usize, u16);

type SeriesCache<K> = RefCell<HashMap<K, Option<Arc<LocalSeries>>, RandomState>>;

/// Shared by all requests of one worker.
pub struct WorkerMetrics {
    metrics: Arc<Metrics>,
    /// Sends endpoint failures to the control plane.
    pub reporter: Reporter,
    /// The counts for the registry.
    pub attempts: LocalCounters,
    /// Whether a 502, 503 or 504 response counts as a failure of its endpoint.
    pub gateway_failures: bool,
    request_series: SeriesCache<RequestSeriesKey>,
    /// Indexed by endpoint key.
    upstream_series: SeriesCache<u64>,
}

impl WorkerMetrics {
    /// Creates an instance with empty caches.
    pub fn new(metrics: Arc<Metrics>, reporter: Reporter, gateway_failures: bool) -> WorkerMetrics {
        WorkerMetrics {
            metrics,
            attempts: reporter.attempts.local(),
            reporter,
            gateway_failures,
            request_series: RefCell::default(),
            upstream_series: RefCell::default(),
        }
    }

    /// Records how long `endpoint` took to send a response head.
    pub fn observe_upstream(&self, endpoint: &Endpoint, latency: Duration) {
        let mut cache = self.upstream_series.borrow_mut();
        if cache.len() > CACHED_SERIES_MAX {
            cache.clear();
        }
        let series = cache.entry(endpoint.key).or_insert_with(|| self.metrics.upstream(&endpoint.service));
        if let Some(series) = series {
            series.observe(latency);
        }
    }

    /// Records a finished request.
    pub fn observe_request(
        &self,
        route: &Route,
        method: usize,
        status: u16,
        (endpoint_key, endpoint_id): (u64, &str),
        duration: Duration,
    ) {
        let mut cache = self.request_series.borrow_mut();
        if cache.len() > CACHED_SERIES_MAX {
            cache.clear();
        }
        let series = cache
            .entry((route.key, endpoint_key, method, status))
            .or_insert_with(|| self.metrics.request(route, method, status, endpoint_id));
        if let Some(series) = series {
            series.observe(duration);
        }
    }
}
