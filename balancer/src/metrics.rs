//! Every metric of this process, in one struct that is built in `run.rs` and handed down.
//!
//! The names, labels and buckets of the `loadbalancer_` metrics are the original's and never change: old
//! dashboards query them. Their label values are bounded: path is the matched route, method one of a closed
//! set, and the series of a backend go when the backend goes.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus::core::{Collector, Metric};
use prometheus::{
    Gauge, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};

use crate::pool::{Entry, HealthStatus, Pool};
use crate::route::{Route, Routes};
use crate::table::{Services, Table};

mod local;
mod traffic;

#[cfg(test)]
mod tests;

pub use local::LocalSeries;
use local::LocalSeriesSet;
pub use traffic::{Bucket, RouteTraffic, Traffic};

/// `backend_id` of requests that no backend took.
pub const NO_BACKEND: &str = "none";

/// Methods with a series of their own.
const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "CONNECT"];

/// Why an attempt was followed by another.
pub const RETRY_REASONS: [&str; 4] = ["connect", "unsent", "stale", "broke"];

/// Why a request was refused without asking an endpoint.
pub const REFUSAL_REASONS: [&str; 9] =
    ["malformed", "method", "no_endpoint", "full", "waited", "handshake", "no_route", "path", "rate_limit"];

/// What became of a request that was to be copied to a mirror.
#[derive(Clone, Copy, Debug)]
pub enum MirrorResult {
    /// The copy was answered.
    Answered,
    /// It was answered with a 5xx.
    ServerError,
    /// It was not answered, or not to the end.
    Failed,
    /// None was sent: the body was too long, or the response came before its end.
    Incomplete,
    /// None was sent: the mirror had nobody.
    NoEndpoint,
    /// None was sent: all of the mirror had too many.
    Full,
}

/// The labels of [`MirrorResult`], in its order.
const MIRROR_RESULTS: [&str; 6] = ["answered", "server_error", "failed", "incomplete", "no_endpoint", "full"];

const REQUEST_LABELS: [&str; 5] = ["path", "method", "status", "backend_id", "strategy"];
const BACKEND_LABELS: [&str; 2] = ["backend_host", "backend_id"];
const BUCKETS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// All metrics. Fields that need more than `inc` or `set` are private behind a method.
pub struct Metrics {
    registry: Registry,
    request_duration: HistogramVec,
    requests: IntCounterVec,
    upstream: HistogramVec,
    backend_status: IntGaugeVec,
    backend_active: IntGaugeVec,
    endpoints: IntGaugeVec,
    pool_revision: IntGauge,
    pool_age: Gauge,
    mirrored: IntCounterVec,
    /// Attempts beyond a request's first, by why the one before failed.
    pub retries: IntCounterVec,
    /// Requests that failed because further attempts would have been too many.
    pub retries_unaffordable: IntCounter,
    /// Requests refused by the balancer itself, by why.
    pub refused: IntCounterVec,
    /// Certificates that changed on disk, by whether they could be used.
    pub tls_reloads: IntCounterVec,
    /// Configurations read anew, by what became of them.
    pub config_reloads: IntCounterVec,
    /// How many configurations have been in force.
    pub config_generation: IntGauge,
    /// Endpoints taken out for failing requests.
    pub ejections: IntCounter,
    /// Connections to endpoints that could not be made.
    pub connect_failures: IntCounter,
    /// Reports of workers that found the queue full.
    pub reports_dropped: IntCounter,
    /// Lines of the access log that could not be written.
    pub access_log_dropped: IntCounter,
    /// Requests that wait for a slot at an endpoint.
    pub waiting: IntGauge,
    /// Spans that no collector took.
    pub spans_dropped: IntCounter,
    /// Connections of clients, upgraded ones included.
    pub connections: IntGauge,
    series: Mutex<Series>,
}

/// Which series exist for which backend, so that they can be removed with it.
#[derive(Default)]
struct Series {
    backends: HashMap<String, Backend>,
    /// Of `balancer_upstream_seconds`, by service.
    upstream: HashMap<String, LocalSeriesSet>,
    /// Of the table that was followed last.
    services: Services,
    /// Of the same table; before the first one there are none.
    routes: Option<Arc<Routes>>,
    /// What the series that have gone came to.
    gone: Traffic,
}

impl Series {
    /// Brings all of them up to date.
    fn flush(&self) {
        let requests = self.backends.values().map(|backend| &backend.locals);
        requests.chain(self.upstream.values()).for_each(LocalSeriesSet::flush);
    }
}

#[derive(Default)]
struct Backend {
    authority: String,
    /// Route, strategy, method and status of its request series.
    requests: Vec<(Arc<str>, &'static str, &'static str, String)>,
    /// Of the same series.
    locals: LocalSeriesSet,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics::new()
    }
}

impl Metrics {
    /// Registers everything with a registry of its own.
    pub fn new() -> Metrics {
        let registry = Registry::new();
        let r = &registry;
        let duration = HistogramOpts::new(
            "loadbalancer_request_duration_seconds",
            "Time from a request's head to the end of its response",
        );
        let metrics = Metrics {
            request_duration: registered(
                r,
                HistogramVec::new(duration.buckets(BUCKETS.into()), &REQUEST_LABELS),
            ),
            requests: counters(r, "loadbalancer_total_requests", "Requests answered", &REQUEST_LABELS),
            upstream: registered(
                r,
                HistogramVec::new(
                    HistogramOpts::new(
                        "balancer_upstream_seconds",
                        "Time from an attempt's begin to the head of its response",
                    )
                    .buckets(BUCKETS.into()),
                    &["service"],
                ),
            ),
            backend_status: gauges(
                r,
                "loadbalancer_backend_status",
                "1 if the backend is up",
                &BACKEND_LABELS,
            ),
            backend_active: gauges(
                r,
                "loadbalancer_backend_active_connections",
                "Requests in flight to the backend",
                &BACKEND_LABELS,
            ),
            endpoints: gauges(r, "balancer_endpoints", "Endpoints by standing", &["state"]),
            pool_revision: gauge(r, "balancer_pool_revision", "Catalog revision that is in rotation"),
            pool_age: registered(
                r,
                Gauge::new(
                    "balancer_pool_age_seconds",
                    "Time since the registry was last heard of; infinite if it never was",
                ),
            ),
            mirrored: counters(r, "balancer_mirrored_total", "Requests that were to be copied", &["result"]),
            retries: counters(r, "balancer_retries_total", "Further attempts of requests", &["reason"]),
            retries_unaffordable: counter(
                r,
                "balancer_retries_unaffordable_total",
                "Requests not tried again because too many others were",
            ),
            refused: counters(r, "balancer_refused_total", "Requests refused by the balancer", &["reason"]),
            tls_reloads: counters(
                r,
                "balancer_tls_reloads_total",
                "Certificates that changed on disk",
                &["result"],
            ),
            config_reloads: counters(
                r,
                "balancer_config_reloads_total",
                "Configurations read anew",
                &["result"],
            ),
            config_generation: gauge(
                r,
                "balancer_config_generation",
                "Configurations that have been in force",
            ),
            ejections: counter(r, "balancer_ejections_total", "Endpoints ejected for failing requests"),
            connect_failures: counter(
                r,
                "balancer_upstream_connect_failures_total",
                "Connections to endpoints that could not be made",
            ),
            reports_dropped: counter(
                r,
                "balancer_reports_dropped_total",
                "Reports that found the queue full",
            ),
            access_log_dropped: counter(
                r,
                "balancer_access_log_dropped_total",
                "Lines of the access log that could not be written",
            ),
            waiting: gauge(r, "balancer_requests_waiting", "Requests that wait for a slot at a backend"),
            spans_dropped: counter(r, "balancer_spans_dropped_total", "Spans that no collector took"),
            connections: gauge(r, "balancer_downstream_connections", "Connections of clients"),
            series: Mutex::default(),
            registry: registry.clone(),
        };
        metrics.preset();
        metrics
    }

    /// Where other libraries may add theirs.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Counts a request that was to be copied.
    pub fn count_mirror(&self, result: MirrorResult) {
        self.mirrored.with_label_values(&[MIRROR_RESULTS[result as usize]]).inc();
    }

    /// Adds the series of backends that came and removes those of backends that went. Looks at services that changed
    /// only.
    pub fn follow(&self, table: &Table) {
        let mut series = self.series();
        self.follow_routes(&mut series, &table.routes);
        let before = std::mem::replace(&mut series.services, table.services.clone());
        let pools = |of: &Services| table.changed.iter().filter_map(|name| of.get(name)).cloned().collect();
        let (stale, fresh): (Vec<Arc<Pool>>, Vec<Arc<Pool>>) = (pools(&before), pools(&table.services));
        // One that moved from service to service is still there.
        let here: HashSet<&str> =
            fresh.iter().flat_map(|pool| pool.entries()).map(|e| &*e.endpoint.id).collect();
        let stale = stale.iter().flat_map(|pool| pool.entries()).map(|e| &*e.endpoint.id);
        for id in stale.filter(|id| !here.contains(id)) {
            if id == NO_BACKEND {
                // An instance may be called as those are that nobody took. What those came to stays.
                let authority =
                    series.backends.get_mut(id).map(|backend| std::mem::take(&mut backend.authority));
                self.remove_gauges(id, &authority.unwrap_or_default());
            } else if let Some(backend) = series.backends.remove(id) {
                self.remove(id, backend, &mut series.gone);
            }
        }
        for name in table.changed.iter().filter(|name| !table.services.contains_key(*name)) {
            series.upstream.remove(&**name);
            // An error means that nobody asked it for anything.
            let _ = self.upstream.remove_label_values(&[name]);
        }
        for entry in fresh.iter().flat_map(|pool| pool.entries()) {
            let backend = series.backends.entry(entry.endpoint.id.to_string()).or_default();
            if *backend.authority != *entry.endpoint.authority {
                self.remove_gauges(&entry.endpoint.id, &backend.authority);
                backend.authority = entry.endpoint.authority.to_string();
            }
        }
        self.pool_revision.set(table.revision as i64);
    }

    /// Removes the series of routes that are not there any more.
    fn follow_routes(&self, series: &mut Series, routes: &Arc<Routes>) {
        if series.routes.as_ref().is_some_and(|before| Arc::ptr_eq(before, routes)) {
            return;
        }
        series.routes = Some(routes.clone());
        let here: HashSet<(&str, &str)> =
            routes.all().iter().map(|r| (&*r.name, r.load_balancing.strategy.name())).collect();
        for (id, backend) in &mut series.backends {
            backend.locals.flush();
            backend.requests.retain(|(route, strategy, method, status)| {
                let stays = here.contains(&(&**route, *strategy));
                if !stays {
                    let labels = [&**route, *method, status.as_str(), id.as_str(), *strategy];
                    self.remove_requests(&labels, &mut series.gone);
                }
                stays
            });
        }
        series.gone.by_route.retain(|name, _| routes.all().iter().any(|r| *r.name == **name));
    }

    /// What a worker counts such finished requests in; `None` if their backend or route is gone. Slow: keep what it returns.
    pub fn request(
        &self,
        route: &Route,
        method: usize,
        status: u16,
        backend: &str,
    ) -> Option<Arc<LocalSeries>> {
        let (method, status) = (method_name(method), status.to_string());
        let strategy = route.load_balancing.strategy.name();
        let labels = [&*route.name, method, &status, backend, strategy];
        let mut series = self.series();
        if series.routes.as_ref().is_some_and(|routes| !is_routed(routes, &route.name, strategy)) {
            return None;
        }
        let known = series.backends.get_mut(backend)?;
        let total = self.requests.with_label_values(&labels);
        let local = known.locals.add(&self.request_duration.with_label_values(&labels), Some(total));
        let entry = (route.name.clone(), strategy, method, status);
        if !known.requests.contains(&entry) {
            known.requests.push(entry);
        }
        Some(local)
    }

    /// How long endpoints of `service` take to answer; `None` if it is gone. Slow: keep what it returns.
    pub fn upstream(&self, service: &str) -> Option<Arc<LocalSeries>> {
        let mut series = self.series();
        series.services.contains_key(service).then(|| {
            let locals = series.upstream.entry(service.to_owned()).or_default();
            locals.add(&self.upstream.with_label_values(&[service]), None)
        })
    }

    /// The exposition, in Prometheus' text format, with gauges as of `table`.
    pub fn render(&self, table: &Table, age: Option<Duration>) -> String {
        for health in HealthStatus::ALL {
            let count = table.entries().filter(|e| e.health == health).count();
            self.endpoints.with_label_values(&[health.name()]).set(count as i64);
        }
        self.pool_age.set(age.map_or(f64::INFINITY, |age| age.as_secs_f64()));
        let series = self.series();
        // There may be a newer table by now: what has gone with this one must not come back.
        let is_there = |e: &&Entry| {
            let known = series.backends.get(&*e.endpoint.id);
            known.is_some_and(|backend| *backend.authority == *e.endpoint.authority)
        };
        for entry in table.entries().filter(is_there) {
            let labels = [&*entry.endpoint.authority, &*entry.endpoint.id];
            self.backend_status.with_label_values(&labels).set(i64::from(entry.health == HealthStatus::Up));
            self.backend_active.with_label_values(&labels).set(i64::from(entry.endpoint.in_flight()));
        }
        series.flush();
        drop(series);
        let mut out = String::new();
        let families = self.registry.gather();
        if let Err(error) = TextEncoder::new().encode_utf8(&families, &mut out) {
            tracing::warn!(%error, "cannot render metrics");
        }
        out
    }

    /// What all requests come to.
    pub fn traffic(&self) -> Traffic {
        let series = self.series();
        series.flush();
        let mut traffic = series.gone.clone();
        traffic.add_all(&self.request_duration.collect());
        traffic
    }

    /// Series that exist from the start, so that dashboards find them before the first event.
    fn preset(&self) {
        self.series().backends.insert(NO_BACKEND.to_owned(), Backend::default());
        for reason in RETRY_REASONS {
            self.retries.with_label_values(&[reason]);
        }
        for result in ["done", "failed"] {
            self.tls_reloads.with_label_values(&[result]);
        }
        for result in crate::config::reload::RESULTS {
            self.config_reloads.with_label_values(&[result]);
        }
        for result in MIRROR_RESULTS {
            self.mirrored.with_label_values(&[result]);
        }
        for reason in REFUSAL_REASONS {
            self.refused.with_label_values(&[reason]);
        }
    }

    fn remove(&self, id: &str, backend: Backend, gone: &mut Traffic) {
        self.remove_gauges(id, &backend.authority);
        backend.locals.flush();
        for (route, strategy, method, status) in backend.requests {
            self.remove_requests(&[&*route, method, status.as_str(), id, strategy], gone);
        }
    }

    fn remove_requests(&self, labels: &[&str; 5], gone: &mut Traffic) {
        if let Ok(duration) = self.request_duration.get_metric_with_label_values(labels) {
            gone.add(&duration.metric());
        }
        // An error means that the series is not there, which is what is wanted.
        let _ = self.request_duration.remove_label_values(labels);
        let _ = self.requests.remove_label_values(labels);
    }

    fn remove_gauges(&self, id: &str, authority: &str) {
        let _ = self.backend_status.remove_label_values(&[authority, id]);
        let _ = self.backend_active.remove_label_values(&[authority, id]);
    }

    fn series(&self) -> MutexGuard<'_, Series> {
        // What it guards is whole after every statement, so a panic elsewhere does not spoil it.
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether there is a route of this name and strategy.
fn is_routed(routes: &Routes, name: &str, strategy: &str) -> bool {
    routes.all().iter().any(|r| *r.name == *name && r.load_balancing.strategy.name() == strategy)
}

/// The number of `method` for [`Metrics::request`]; all unknown methods share one.
pub fn method_index(method: &http::Method) -> usize {
    METHODS.iter().position(|m| *m == method.as_str()).unwrap_or(METHODS.len())
}

fn method_name(index: usize) -> &'static str {
    METHODS.get(index).copied().unwrap_or("OTHER")
}

fn registered<C: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<C>) -> C {
    let metric = metric.expect("names and labels are constants that follow the rules");
    registry.register(Box::new(metric.clone())).expect("every name is registered once");
    metric
}

fn counters(r: &Registry, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    registered(r, IntCounterVec::new(Opts::new(name, help), labels))
}

fn gauges(r: &Registry, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    registered(r, IntGaugeVec::new(Opts::new(name, help), labels))
}

fn counter(r: &Registry, name: &str, help: &str) -> IntCounter {
    registered(r, IntCounter::new(name, help))
}

fn gauge(r: &Registry, name: &str, help: &str) -> IntGauge {
    registered(r, IntGauge::new(name, help))
}
