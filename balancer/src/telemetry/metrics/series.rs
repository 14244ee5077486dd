//! Creates, renders and removes the series that belong to a backend, service or route.
//!
//! Requests lock [`Series`], so a scrape holds it only briefly. [`Scrape`] keeps series from being removed meanwhile.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus::TextEncoder;
use prometheus::core::{Collector, Metric};

use super::local::{LocalSeries, LocalSeriesSet};
use super::traffic::Traffic;
use super::{Metrics, NO_BACKEND, backends};
use crate::pool::{HealthStatus, Pool, hash};
use crate::priority;
use crate::route::{Route, Routes};
use crate::table::{Services, Table};

/// The methods that get their own label value.
const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE", "CONNECT"];

/// Records the series of each backend and service, so that they can be removed with it.
#[derive(Default)]
pub struct Series {
    backends: HashMap<Arc<str>, Backend>,
    /// The backends that have series of each route.
    by_route: HashMap<Arc<str>, HashSet<String>>,
    /// The worker-local series that were created since the last scrape.
    new_locals: LocalSeriesSet,
    /// The services of the last table passed to [`Metrics::follow`].
    services: Services,
    /// The routes of that table, or `None` before the first table.
    routes: Option<Arc<Routes>>,
    /// The totals of removed series.
    gone: Traffic,
}

impl Series {
    pub fn new() -> Series {
        Series { backends: HashMap::from([(NO_BACKEND.into(), Backend::default())]), ..Series::default() }
    }
}

/// The state that only scrapes and the control task use.
#[derive(Default)]
pub struct Scrape {
    /// The worker-local series as of the last scrape.
    locals: LocalSeriesSet,
    /// The labels of `balancer_healthy_endpoints` at the last scrape.
    counted_services: Vec<Arc<str>>,
}

/// The request series of one backend, by route name.
type Backend = HashMap<Arc<str>, Requests>;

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
        let _scrape = self.scrape();
        self.versions.expire(&table.services, Instant::now());
        let mut series = self.series();
        self.follow_routes(&mut series, table);
        let before = std::mem::replace(&mut series.services, table.services.clone());
        let pools = |of: &Services| table.changed.iter().filter_map(|name| of.get(name)).cloned().collect();
        let (stale, fresh): (Vec<Arc<Pool>>, Vec<Arc<Pool>>) = (pools(&before), pools(&table.services));
        // An instance that moved to another service keeps its series.
        let current: HashSet<&Arc<str>> =
            fresh.iter().flat_map(|pool| pool.entries()).map(|e| &e.endpoint.id).collect();
        let stale = stale.iter().flat_map(|pool| pool.entries()).map(|e| &e.endpoint.id);
        // An instance may have the id `none`. Keep those series, which also count requests without a backend.
        for id in stale.filter(|id| !current.contains(id) && id.as_ref() != NO_BACKEND) {
            if let Some(backend) = series.backends.remove(id) {
                self.remove(id, backend, &mut series);
            }
        }
        for name in table.changed.iter().filter(|name| !table.services.contains_key(*name)) {
            self.upstream.remove([name]);
        }
        for id in current {
            series.backends.entry(id.clone()).or_default();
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
                let Some(backend) = series.backends.get_mut(id.as_str()) else { continue };
                let Some(requests) = backend.get_mut(&name) else { continue };
                requests.locals.flush();
                let is_gone = |(strategy, ..): &mut (&'static str, _, _)| !routes.has_route(&name, strategy);
                for (strategy, method, status) in requests.labels.extract_if(.., is_gone) {
                    self.remove_requests([&name, method, &status, id, strategy], &mut series.gone);
                }
                if requests.labels.is_empty() {
                    backend.remove(&name);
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
        let known = series.backends.get_mut(backend)?.entry(route.name.clone()).or_default();
        let total = self.requests.get(labels);
        let local = known.locals.add(&self.request_duration.get(labels), Some(total));
        let entry = (strategy, method, status);
        if !known.labels.contains(&entry) {
            known.labels.push(entry);
            series.by_route.entry(route.name.clone()).or_default().insert(backend.to_owned());
        }
        series.new_locals.track(&local);
        Some(local)
    }

    /// Returns a worker-local series for the response times of `service`, or `None` if it is gone. This takes a lock,
    /// so cache the result.
    pub fn upstream(&self, service: &str) -> Option<Arc<LocalSeries>> {
        let mut series = self.series();
        let exists = series.services.contains_key(service);
        exists.then(|| series.new_locals.add(&self.upstream.get([service]), None))
    }

    /// Updates the gauges from `table` and `age`, and renders all metrics in the Prometheus text format. The steps that
    /// the control task does not wait for run at a low priority.
    pub fn render(&self, table: &Table, age: Option<Duration>) -> String {
        let healthy = priority::run_low(|| self.count_endpoints(table));
        self.pool_age.set(age.map_or(f64::INFINITY, |age| age.as_secs_f64()));
        let mut scrape = self.scrape();
        self.set_healthy(&mut scrape, healthy);
        self.flush(&mut scrape);
        self.versions.expire(&table.services, Instant::now());
        self.versions.flush();
        drop(scrape);
        priority::run_low(|| self.encode())
    }

    fn encode(&self) -> String {
        let mut out = String::new();
        let families = self.registry.gather();
        if let Err(error) = TextEncoder::new().encode_utf8(&families, &mut out) {
            tracing::warn!(%error, "cannot render metrics");
        }
        // `table` may already be outdated, and have backends whose other series are gone.
        let followed = self.series().services.clone();
        backends::render(&followed, &mut out);
        out
    }

    /// Sets `balancer_endpoints`, and returns the number of healthy endpoints of each service that a route uses. The others
    /// are not checked.
    fn count_endpoints(&self, table: &Table) -> HashMap<Arc<str>, usize> {
        let states: Vec<HealthStatus> = table.entries().map(|entry| entry.health).collect();
        for health in HealthStatus::ALL {
            let count = states.iter().filter(|state| **state == health).count();
            self.endpoints.with_label_values(&[health.name()]).set(count as i64);
        }
        let selectors = table.routes.selectors().iter().chain(table.routes.subsets().map(|of| &of.selector));
        let named = selectors.filter_map(|selector| selector.service.clone());
        let mut counts: HashMap<Arc<str>, usize> = named.map(|service| (service, 0)).collect();
        let routed = table.services.iter().filter(|(_, pool)| pool.entries().iter().any(|e| e.is_routed));
        for (service, pool) in routed {
            counts.insert(
                service.clone(),
                pool.entries().iter().filter(|e| e.health == HealthStatus::Up).count(),
            );
        }
        counts
    }

    /// Replaces the series of `balancer_healthy_endpoints`.
    fn set_healthy(&self, scrape: &mut Scrape, counts: HashMap<Arc<str>, usize>) {
        for gone in scrape.counted_services.iter().filter(|service| !counts.contains_key(*service)) {
            // This fails only if the series is already absent.
            let _ = self.healthy_endpoints.remove_label_values(&[&**gone]);
        }
        for (service, count) in &counts {
            self.healthy_endpoints.with_label_values(&[&**service]).set(*count as i64);
        }
        scrape.counted_services = counts.into_keys().collect();
    }

    /// Returns the totals of all requests since startup.
    pub fn traffic(&self) -> Traffic {
        let mut scrape = self.scrape();
        self.flush(&mut scrape);
        let mut traffic = self.series().gone.clone();
        traffic.add_all(&self.request_duration.collect());
        traffic
    }

    /// Adds all worker-local counts to the shared series.
    fn flush(&self, scrape: &mut Scrape) {
        let new = std::mem::take(&mut self.series().new_locals);
        scrape.locals.absorb(new);
        scrape.locals.flush();
    }

    fn remove(&self, id: &str, backend: Backend, series: &mut Series) {
        for (route, requests) in backend {
            requests.locals.flush();
            for (strategy, method, status) in requests.labels {
                self.remove_requests([&route, method, &status, id, strategy], &mut series.gone);
            }
            if let Some(backends) = series.by_route.get_mut(&route) {
                backends.remove(id);
            }
        }
    }

    fn remove_requests(&self, labels: [&str; 5], gone: &mut Traffic) {
        if let Some(duration) = self.request_duration.remove(labels) {
            gone.add(&duration.metric());
        }
        self.requests.remove(labels);
    }

    fn scrape(&self) -> MutexGuard<'_, Scrape> {
        self.scrape.lock().unwrap_or_else(PoisonError::into_inner)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_gets_its_series_during_a_scrape_and_the_next_one_counts_it() {
        let (metrics, table) = (Metrics::new(), Table::default());
        let scrape = metrics.scrape();
        let local = metrics.request(table.routes.get(0), 0, 200, NO_BACKEND).unwrap();
        local.observe(Duration::ZERO);
        drop(scrape);
        for count in [1, 2] {
            let text = metrics.render(&table, None);
            let is_counted = |line: &str| {
                line.contains("status=\"200\"")
                    && line.starts_with("loadbalancer_total_requests{")
                    && line.ends_with(&format!(" {count}"))
            };
            assert!(text.lines().any(is_counted), "{text}");
            local.observe(Duration::ZERO);
        }
    }
}
