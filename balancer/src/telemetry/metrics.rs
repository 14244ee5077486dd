//! Defines all metrics of the process in one struct.
//!
//! Existing dashboards query the `loadbalancer_` metrics, so their names, labels and buckets must not change. Label
//! values are bounded: `path` is the matched route, `method` comes from a fixed set, and a backend's series are removed
//! with the backend.

use std::sync::Mutex;

use prometheus::core::Collector;
use prometheus::{
    Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

mod backends;
mod family;
mod local;
mod series;
mod traffic;
mod versions;

#[cfg(test)]
mod tests;

use family::Family;
pub use local::LocalSeries;
pub use series::method_index;
use series::{Scrape, Series};
pub use traffic::{Bucket, RouteTraffic, Traffic};
pub use versions::Versions;

/// The `backend_id` of requests that reached no backend.
pub const NO_BACKEND: &str = "none";

/// The `reason` labels of `balancer_retries_total`.
pub const RETRY_REASONS: [&str; 7] =
    ["connect", "unsent", "stale", "broke", "endpoint_down", "server_error", "hung"];

/// The `reason` labels of `balancer_refused_total`.
pub const REFUSAL_REASONS: [&str; 16] = [
    "malformed",
    "method",
    "misdirected",
    "no_endpoint",
    "full",
    "waited",
    "handshake",
    "no_route",
    "path",
    "rate_limit",
    "denied",
    "unauthenticated",
    "auth_failed",
    "too_large",
    "paused",
    "stopped",
];

/// The `result` labels of `balancer_config_reloads_total`.
const RELOAD_RESULTS: [&str; 3] = ["done", "unchanged", "failed"];

/// The outcome of mirroring a request.
#[derive(Clone, Copy, Debug)]
pub enum MirrorResult {
    /// The mirror responded with a status below 500.
    Answered,
    /// The mirror responded with a 5xx status.
    ServerError,
    /// The mirror's response was missing or incomplete.
    Failed,
    /// Not sent: the body was too large, or the primary response arrived before the body ended.
    Incomplete,
    /// Not sent: the mirror had no endpoint.
    NoEndpoint,
    /// Not sent: all mirror endpoints were at their request limit.
    Full,
}

/// The label of each [`MirrorResult`], in declaration order.
const MIRROR_RESULTS: [&str; 6] = ["answered", "server_error", "failed", "incomplete", "no_endpoint", "full"];

const REQUEST_LABELS: [&str; 5] = ["path", "method", "status", "backend_id", "strategy"];
const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The metrics of response compression.
#[derive(Clone)]
pub struct CompressionMetrics {
    /// Responses that were chosen for compression, by coding or `busy`.
    pub responses: IntCounterVec,
    /// Body bytes before compression.
    pub input_bytes: IntCounter,
    /// Body bytes after compression.
    pub output_bytes: IntCounter,
}

/// The metrics of connections that are forwarded as TCP.
pub struct TcpMetrics {
    /// Connections that have reached an endpoint and are open.
    pub connections: IntGauge,
    /// Bytes from clients.
    pub received_bytes: IntCounter,
    /// Bytes from endpoints.
    pub sent_bytes: IntCounter,
}

/// All metrics. Fields that need more than `inc` or `set` are private behind a method.
pub struct Metrics {
    registry: Registry,
    request_duration: Family<Histogram, 5>,
    requests: Family<IntCounter, 5>,
    upstream: Family<Histogram, 1>,
    endpoints: IntGaugeVec,
    healthy_endpoints: IntGaugeVec,
    pool_revision: IntGauge,
    pool_age: Gauge,
    mirrored: IntCounterVec,
    /// Requests by service and version.
    pub versions: Versions,
    /// Retries, by the reason that the previous attempt failed.
    pub retries: IntCounterVec,
    /// Requests that were not retried because the retry budget was exhausted, or retries were
    /// suspended.
    pub retries_unaffordable: IntCounter,
    /// Requests that were repeated on the old version of a deploy.
    pub repeats: IntCounter,
    /// Requests that the balancer itself rejected, by reason.
    pub refused: IntCounterVec,
    /// Authentications, by result.
    pub authentications: IntCounterVec,
    /// Response compression.
    pub compression: CompressionMetrics,
    /// Connections that are forwarded as TCP.
    pub tcp: TcpMetrics,
    /// Services that are paused or stopped.
    pub paused_services: IntGauge,
    /// Endpoints that are kept under `keepExpired`.
    pub expired_endpoints: IntGauge,
    /// Whether this host holds its floating address, by address.
    pub floating_address_held: IntGaugeVec,
    /// Whether the host needs a repair before it can take its floating address.
    pub floating_address_broken: IntGaugeVec,
    /// Requests that wait for their service to resume.
    pub held: IntGauge,
    /// The size of all buffered request bodies.
    pub buffered_bytes: IntGauge,
    /// Errors that were sent as a page.
    pub error_pages: IntCounter,
    /// Certificate reloads, by result.
    pub tls_reloads: IntCounterVec,
    /// The expiry time of each certificate in use, by file.
    pub certificate_expiry: IntGaugeVec,
    /// Configuration reloads, by result.
    pub config_reloads: IntCounterVec,
    /// The number of configurations loaded since startup.
    pub config_generation: IntGauge,
    /// Ejections by outlier detection.
    pub ejections: IntCounter,
    /// Failed connection attempts to endpoints.
    pub connect_failures: IntCounter,
    /// Failure reports dropped because their channel was full.
    pub reports_dropped: IntCounter,
    /// Lines of the access log that could not be written.
    pub access_log_dropped: IntCounter,
    /// Requests waiting in the pending queue.
    pub waiting: IntGauge,
    /// Spans that could not be exported.
    pub spans_dropped: IntCounter,
    /// Open client connections, including upgraded ones.
    pub connections: IntGauge,
    series: Mutex<Series>,
    /// Locked before `series`, and never by a request.
    scrape: Mutex<Scrape>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// Creates all metrics in a new registry.
    pub fn new() -> Metrics {
        let registry = Registry::new();
        let r = &registry;
        let requests = Opts::new("loadbalancer_total_requests", "Completed requests");
        let metrics = Metrics {
            request_duration: histograms(
                r,
                "loadbalancer_request_duration_seconds",
                "Time from the request head to the end of the response",
                REQUEST_LABELS,
            ),
            requests: registered(r, Family::new(requests, REQUEST_LABELS, IntCounter::with_opts)),
            upstream: histograms(
                r,
                "balancer_upstream_seconds",
                "Time from the start of an attempt to the response head",
                ["service"],
            ),
            endpoints: gauges(r, "balancer_endpoints", "Endpoints by health state", &["state"]),
            healthy_endpoints: gauges(r, "balancer_healthy_endpoints", "Endpoints that are up", &["service"]),
            pool_revision: gauge(
                r,
                "balancer_pool_revision",
                "Catalog revision of the current routing table",
            ),
            pool_age: registered(
                r,
                Gauge::new(
                    "balancer_pool_age_seconds",
                    "Time since the last contact with the registry; infinite if there has been none",
                ),
            ),
            versions: Versions::new(r),
            mirrored: counters(r, "balancer_mirrored_total", "Requests selected for mirroring", &["result"]),
            retries: counters(r, "balancer_retries_total", "Retried attempts", &["reason"]),
            retries_unaffordable: counter(
                r,
                "balancer_retries_unaffordable_total",
                "Requests not retried because the retry budget was exhausted, or retries were suspended",
            ),
            repeats: counter(
                r,
                "balancer_deploy_repeats_total",
                "Requests that a deploy's new version failed, and that were repeated on its old version",
            ),
            refused: counters(r, "balancer_refused_total", "Requests rejected by the balancer", &["reason"]),
            authentications: counters(
                r,
                "balancer_authentications_total",
                "Authentications that policies required",
                &["result"],
            ),
            compression: CompressionMetrics {
                responses: counters(
                    r,
                    "balancer_compressed_responses_total",
                    "Responses chosen for compression, by coding, or `busy` if no encoder was free",
                    &["result"],
                ),
                input_bytes: counter(
                    r,
                    "balancer_compression_input_bytes_total",
                    "Body bytes before compression",
                ),
                output_bytes: counter(
                    r,
                    "balancer_compression_output_bytes_total",
                    "Body bytes after compression",
                ),
            },
            tcp: TcpMetrics {
                connections: gauge(
                    r,
                    "balancer_tcp_connections",
                    "Open connections that are forwarded as TCP",
                ),
                received_bytes: counter(
                    r,
                    "balancer_tcp_received_bytes_total",
                    "Bytes from the clients of TCP connections",
                ),
                sent_bytes: counter(
                    r,
                    "balancer_tcp_sent_bytes_total",
                    "Bytes to the clients of TCP connections",
                ),
            },
            paused_services: gauge(r, "balancer_paused_services", "Services that are paused or stopped"),
            expired_endpoints: gauge(
                r,
                "balancer_expired_endpoints",
                "Endpoints that are served although their lease has expired",
            ),
            floating_address_held: gauges(
                r,
                "balancer_floating_address_held",
                "1 if this host holds the floating address and its --on-takeover has not failed",
                &["address"],
            ),
            floating_address_broken: gauges(
                r,
                "balancer_floating_address_broken",
                "1 if keepalived, its guard or --on-takeover has failed on this host",
                &["address"],
            ),
            held: gauge(r, "balancer_requests_held", "Requests waiting for their service to resume"),
            buffered_bytes: gauge(r, "balancer_request_buffer_bytes", "Size of all buffered request bodies"),
            error_pages: counter(r, "balancer_error_pages_total", "Errors that were sent as an HTML page"),
            tls_reloads: counters(
                r,
                "balancer_tls_reloads_total",
                "Reloads of changed certificate files",
                &["result"],
            ),
            certificate_expiry: gauges(
                r,
                "balancer_tls_certificate_expiry_timestamp_seconds",
                "Unix time at which a certificate in use expires",
                &["certificate"],
            ),
            config_reloads: counters(
                r,
                "balancer_config_reloads_total",
                "Configuration reloads",
                &["result"],
            ),
            config_generation: gauge(
                r,
                "balancer_config_generation",
                "Number of configurations loaded since startup",
            ),
            ejections: counter(r, "balancer_ejections_total", "Endpoints ejected for failing requests"),
            connect_failures: counter(
                r,
                "balancer_upstream_connect_failures_total",
                "Failed connection attempts to endpoints",
            ),
            reports_dropped: counter(
                r,
                "balancer_reports_dropped_total",
                "Failure reports dropped because the queue to the control task was full",
            ),
            access_log_dropped: counter(
                r,
                "balancer_access_log_dropped_total",
                "Lines of the access log that could not be written",
            ),
            waiting: gauge(r, "balancer_requests_waiting", "Requests waiting for a free slot at a backend"),
            spans_dropped: counter(r, "balancer_spans_dropped_total", "Spans that could not be exported"),
            connections: gauge(r, "balancer_downstream_connections", "Open client connections"),
            series: Mutex::new(Series::new()),
            scrape: Mutex::default(),
            registry: registry.clone(),
        };
        metrics.preset();
        metrics
    }

    /// Returns the registry, so that libraries can add their own metrics.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Counts the outcome of mirroring one request.
    pub fn count_mirror(&self, result: MirrorResult) {
        self.mirrored.with_label_values(&[MIRROR_RESULTS[result as usize]]).inc();
    }

    /// Creates the labelled series at zero, so that dashboards find them before the first event.
    fn preset(&self) {
        for reason in RETRY_REASONS {
            self.retries.with_label_values(&[reason]);
        }
        for result in ["done", "failed"] {
            self.tls_reloads.with_label_values(&[result]);
        }
        for result in ["admitted", "rejected", "failed"] {
            self.authentications.with_label_values(&[result]);
        }
        for result in ["zstd", "gzip", "busy"] {
            self.compression.responses.with_label_values(&[result]);
        }
        for result in RELOAD_RESULTS {
            self.config_reloads.with_label_values(&[result]);
        }
        for result in MIRROR_RESULTS {
            self.mirrored.with_label_values(&[result]);
        }
        for reason in REFUSAL_REASONS {
            self.refused.with_label_values(&[reason]);
        }
    }
}

fn registered<C: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<C>) -> C {
    let metric = metric.expect("metric names and labels are valid constants");
    registry.register(Box::new(metric.clone())).expect("every name is registered once");
    metric
}

pub(crate) fn counters(r: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    registered(r, IntCounterVec::new(Opts::new(name, help), labels))
}

pub(crate) fn gauges(r: &Registry, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    registered(r, IntGaugeVec::new(Opts::new(name, help), labels))
}

fn histograms<const N: usize>(
    r: &Registry,
    name: &str,
    help: &str,
    labels: [&'static str; N],
) -> Family<Histogram, N> {
    let create = |options: Opts| Histogram::with_opts(HistogramOpts::from(options).buckets(BUCKETS.into()));
    registered(r, Family::new(Opts::new(name, help), labels, create))
}

fn counter(r: &Registry, name: &str, help: &str) -> IntCounter {
    registered(r, IntCounter::new(name, help))
}

pub(crate) fn gauge(r: &Registry, name: &str, help: &str) -> IntGauge {
    registered(r, IntGauge::new(name, help))
}
