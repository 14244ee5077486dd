//! The destinations of one worker's request measurements, with a cache of the metric series in use.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use foldhash::fast::RandomState;

use super::request_info::RequestEnd;
use crate::attempts::LocalCounters;
use crate::grpc::Code;
use crate::pool::{Endpoint, hash};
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
    /// Indexed by a hash of the service and the version, and by the statuses.
    version_series: SeriesCache<(u64, u16, Option<Code>)>,
    /// The number of removals that `version_series` reflects.
    version_removals: Cell<u64>,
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
            version_series: RefCell::default(),
            version_removals: Cell::new(0),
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

    /// Records a finished request under its service and version.
    pub fn observe_version(&self, end: &RequestEnd<'_>, duration: Duration) {
        let (versions, service) = (&self.metrics.versions, end.service.unwrap_or_default());
        let (mut cache, removals) = (self.version_series.borrow_mut(), versions.removals());
        if self.version_removals.replace(removals) != removals || cache.len() > CACHED_SERIES_MAX {
            cache.clear();
        }
        let key = end.endpoint.map_or_else(|| hash(service.as_bytes()), Endpoint::version_key);
        let series = cache.entry((key, end.status, end.grpc_status)).or_insert_with(|| {
            let version = end.endpoint.map(Endpoint::version).unwrap_or_default();
            versions.requests(service, &version, end.status, end.grpc_status)
        });
        if let Some(series) = series {
            series.observe(duration);
        }
    }

    /// Records a finished request under its route and backend.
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
