//! Creates, renders and removes the series that belong to a backend, service or route.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus::TextEncoder;
use prometheus::core::{Collector, Metric};

use super::local::{LocalSeries, LocalSeriesSet};
use super::traffic::Traffic;
use super::{Metrics, NO_BACKEND};
use crate::pool::{Entry, HealthStatus, Pool, hash};
use crate::route::{Route, Routes};
use crate::table::{Services, Table};

/// The methods that get their own label value.
const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "CONNECT"];

/// Records the series of each backend and service, so that they can be removed with it.
#[derive(Default)]
pub struct Series {
    backends: HashMap<String, Backend>,
    /// The backends that have series of each route.
    by_route: HashMap<Arc<str>, HashSet<String>>,
    /// The worker-local parts of `balancer_upstream_seconds`, by service.
    upstream: HashMap<String, LocalSeriesSet>,
    /// The services of the last table passed to [`Metrics::follow`].
    services: Services,
    /// The routes of that table, or `None` before the first table.
    routes: Option<Arc<Routes>>,
    /// The labels of `balancer_healthy_endpoints` at the last scrape.
    counted_services: Vec<Arc<str>>,
    /// The totals of removed series.
    gone: Traffic,
}

impl Series {
    pub fn new() -> Series {
        Series { backends: HashMap::from([(NO_BACKEND.to_owned(), Backend::default())]), ..Series::default() }
    }

    /// Adds all worker-local counts to the shared series.
    fn flush(&self) {
        let requests =
            self.backends.values().flat_map(|backend| backend.routes.values()).map(|of| &of.locals);
        requests.chain(self.upstream.values()).for_each(LocalSeriesSet::flush);
    }
}

#[derive(Default)]
struct Backend {
    authority: String,
    /// The request series, by route name.
    routes: HashMap<Arc<str>, Requests>,
}

#[derive(Default)]
struct Requests {
    /// The strategy, method and status of each series.
    labels: Vec<(&'static str, &'static str, String)>,
    /// The worker-local parts of those series.
    locals: LocalSeriesSet,
}

impl Metrics {
    /// Tracks the backends that `table` adds, and removes the series of those that it drops. Only changed services are
    /// examined.
    pub fn follow(&self, table: &Table) {
        let mut series = self.series();
        self.follow_routes(&mut series, table);
        let before = std::mem::replace(&mut series.services, table.services.clone());
        let pools = |of: &Services| table.changed.iter().filter_map(|name| of.get(name)).cloned().collect();
        let (stale, fresh): (Vec<Arc<Pool>>, Vec<Arc<Pool>>) = (pools(&before), pools(&table.services));
        // An instance that moved to another service keeps its series.
        let current: HashSet<&str> =
            fresh.iter().flat_map(|pool| pool.entries()).map(|e| &*e.endpoint.id).collect();
        let stale = stale.iter().flat_map(|pool| pool.entries()).map(|e| &*e.endpoint.id);
        for id in stale.filter(|id| !current.contains(id)) {
            if id == NO_BACKEND {
                // An instance may have the id `none`. Keep the request series, which also count requests without a
                // backend.
                let authority =
                    series.backends.get_mut(id).map(|backend| std::mem::take(&mut backend.authority));
                self.remove_gauges(id, &authority.unwrap_or_default());
            } else if let Some(backend) = series.backends.remove(id) {
                self.remove(id, backend, &mut series);
            }
        }
        for name in table.changed.iter().filter(|name| !table.services.contains_key(*name)) {
            series.upstream.remove(&**name);
            // This fails only if the service never received a request.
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

    /// Removes the series of routes that no longer exist. All routes are examined only if the file has changed.
    fn follow_routes(&self, series: &mut Series, table: &Table) {
        let routes = &table.routes;
        let names: Vec<Arc<str>> = match series.routes.replace(routes.clone()) {
            Some(before) if before.has_same_file(routes) => table.removed_routes.clone(),
            _ => {
                let counted = series.gone.by_route.keys().map(|name| name.as_str().into());
                series.by_route.keys().cloned().chain(counted).collect()
            }
        };
        for name in names {
            for id in series.by_route.get(&name).into_iter().flatten() {
                let Some(backend) = series.backends.get_mut(id) else { continue };
                let Some(requests) = backend.routes.get_mut(&name) else { continue };
                requests.locals.flush();
                let is_gone = |(strategy, ..): &mut (&'static str, _, _)| !routes.has_route(&name, strategy);
                for (strategy, method, status) in requests.labels.extract_if(.., is_gone) {
                    self.remove_requests(&[&name, method, &status, id, strategy], &mut series.gone);
                }
                if requests.labels.is_empty() {
                    backend.routes.remove(&name);
                }
            }
            if !routes.has_name(hash(name.as_bytes())) {
                series.by_route.remove(&name);
                series.gone.by_route.remove(&*name);
            }
        }
    }

    /// Returns a worker-local series for requests with these labels, or `None` if the backend or route is gone. This
    /// takes a lock, so cache the result.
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
        if series.routes.as_ref().is_some_and(|routes| !routes.has_route(&route.name, strategy)) {
            return None;
        }
        let known = series.backends.get_mut(backend)?.routes.entry(route.name.clone()).or_default();
        let total = self.requests.with_label_values(&labels);
        let local = known.locals.add(&self.request_duration.with_label_values(&labels), Some(total));
        let entry = (strategy, method, status);
        if !known.labels.contains(&entry) {
            known.labels.push(entry);
            series.by_route.entry(route.name.clone()).or_default().insert(backend.to_owned());
        }
        Some(local)
    }

    /// Returns a worker-local series for the response times of `service`, or `None` if it is gone. This takes a lock,
    /// so cache the result.
    pub fn upstream(&self, service: &str) -> Option<Arc<LocalSeries>> {
        let mut series = self.series();
        series.services.contains_key(service).then(|| {
            let locals = series.upstream.entry(service.to_owned()).or_default();
            locals.add(&self.upstream.with_label_values(&[service]), None)
        })
    }

    /// Updates the gauges from `table` and `age`, and renders all metrics in the Prometheus text format.
    pub fn render(&self, table: &Table, age: Option<Duration>) -> String {
        for health in HealthStatus::ALL {
            let count = table.entries().filter(|e| e.health == health).count();
            self.endpoints.with_label_values(&[health.name()]).set(count as i64);
        }
        self.pool_age.set(age.map_or(f64::INFINITY, |age| age.as_secs_f64()));
        let mut series = self.series();
        self.count_healthy(&mut series, table);
        // `table` may already be outdated. Do not recreate the series of a backend that a newer table removed.
        let is_tracked = |e: &&Entry| {
            let known = series.backends.get(&*e.endpoint.id);
            known.is_some_and(|backend| *backend.authority == *e.endpoint.authority)
        };
        for entry in table.entries().filter(is_tracked) {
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

    /// Sets `balancer_healthy_endpoints` for each service that has endpoints or that a route names.
    fn count_healthy(&self, series: &mut Series, table: &Table) {
        let selectors = table.routes.selectors().iter().chain(table.routes.subsets().map(|of| &of.selector));
        let named = selectors.filter_map(|selector| selector.service.clone());
        let mut counts: HashMap<Arc<str>, usize> = named.map(|service| (service, 0)).collect();
        for (service, pool) in table.services.iter() {
            counts.insert(
                service.clone(),
                pool.entries().iter().filter(|e| e.health == HealthStatus::Up).count(),
            );
        }
        for gone in series.counted_services.iter().filter(|service| !counts.contains_key(*service)) {
            // This fails only if the series is already absent.
            let _ = self.healthy_endpoints.remove_label_values(&[&**gone]);
        }
        for (service, count) in &counts {
            self.healthy_endpoints.with_label_values(&[&**service]).set(*count as i64);
        }
        series.counted_services = counts.into_keys().collect();
    }

    /// Returns the totals of all requests since startup.
    pub fn traffic(&self) -> Traffic {
        let series = self.series();
        series.flush();
        let mut traffic = series.gone.clone();
        traffic.add_all(&self.request_duration.collect());
        traffic
    }

    fn remove(&self, id: &str, backend: Backend, series: &mut Series) {
        self.remove_gauges(id, &backend.authority);
        for (route, requests) in backend.routes {
            requests.locals.flush();
            for (strategy, method, status) in requests.labels {
                self.remove_requests(&[&route, method, &status, id, strategy], &mut series.gone);
            }
            if let Some(backends) = series.by_route.get_mut(&route) {
                backends.remove(id);
            }
        }
    }

    fn remove_requests(&self, labels: &[&str; 5], gone: &mut Traffic) {
        if let Ok(duration) = self.request_duration.get_metric_with_label_values(labels) {
            gone.add(&duration.metric());
        }
        // These calls fail only if the series is already absent.
        let _ = self.request_duration.remove_label_values(labels);
        let _ = self.requests.remove_label_values(labels);
    }

    fn remove_gauges(&self, id: &str, authority: &str) {
        let _ = self.backend_status.remove_label_values(&[authority, id]);
        let _ = self.backend_active.remove_label_values(&[authority, id]);
    }

    fn series(&self) -> MutexGuard<'_, Series> {
        // The data is consistent after every statement, so a poisoned lock is safe to use.
        self.series.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the index of `method` for [`Metrics::request`]. All unknown methods share one index.
pub fn method_index(method: &http::Method) -> usize {
    METHODS.iter().position(|m| *m == method.as_str()).unwrap_or(METHODS.len())
}

fn method_name(index: usize) -> &'static str {
    METHODS.get(index).copied().unwrap_or("OTHER")
}
