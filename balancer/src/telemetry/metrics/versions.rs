//! The request metrics of each version of each service.
//!
//! A version's series outlive its instances, because a release that is rolled back may come and go between two scrapes.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use prometheus::{Histogram, IntCounter, Opts, Registry};

use super::family::Family;
use super::local::{LocalSeries, LocalSeriesSet};
use super::{histograms, registered};
use crate::grpc::Code;
use crate::table::Services;

/// The time between two searches for versions that have neither instances nor new requests.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// The number of versions, over all services, that have series. Requests to further ones are not counted here.
const VERSIONS_MAX: usize = 20_000;

/// The series with the labels `service` and `version`.
pub struct Versions {
    requests: Family<IntCounter, 4>,
    durations: Family<Histogram, 2>,
    failed_attempts: Family<IntCounter, 2>,
    removals: AtomicU64,
    /// Requests take this lock, so a scrape holds it only briefly.
    state: Mutex<State>,
    /// The worker-local series as of the last flush.
    locals: Mutex<LocalSeriesSet>,
}

#[derive(Default)]
struct State {
    /// Indexed by service and version.
    versions: HashMap<[String; 2], Version>,
    new_locals: LocalSeriesSet,
    next_expiry: Option<Instant>,
}

#[derive(Default)]
struct Version {
    /// The `status` and `grpc_status` of each series.
    statuses: HashSet<[String; 2]>,
    /// The number of requests at the last search, if the version had no instance then.
    requests_when_gone: Option<u64>,
}

impl Versions {
    pub(super) fn new(registry: &Registry) -> Versions {
        let requests =
            Opts::new("balancer_service_requests_total", "Completed requests, by service and version");
        let failed = Opts::new(
            "balancer_service_failed_attempts_total",
            "Attempts that got no response, or whose request was repeated elsewhere",
        );
        let labels = ["service", "version", "status", "grpc_status"];
        Versions {
            requests: registered(registry, Family::new(requests, labels, IntCounter::with_opts)),
            durations: histograms(
                registry,
                "balancer_service_request_duration_seconds",
                "Time from the request head to the end of the response, by service and version",
                ["service", "version"],
            ),
            failed_attempts: registered(
                registry,
                Family::new(failed, ["service", "version"], IntCounter::with_opts),
            ),
            removals: AtomicU64::new(0),
            state: Mutex::default(),
            locals: Mutex::default(),
        }
    }

    /// Returns a worker-local series, or `None` if there are too many versions. This takes a lock, so cache the result
    /// until [`Versions::removals`] changes.
    pub fn requests(
        &self,
        service: &str,
        version: &str,
        status: u16,
        grpc_status: Option<Code>,
    ) -> Option<Arc<LocalSeries>> {
        let status = status.to_string();
        let grpc_status = grpc_status.map(|code| code.number().to_string()).unwrap_or_default();
        let mut state = lock(&self.state);
        let known = state.track(service, version)?;
        let total = self.requests.get([service, version, &status, &grpc_status]);
        known.statuses.insert([status, grpc_status]);
        // A rate misses the first failures unless the series has been scraped at zero.
        self.failed_attempts.get([service, version]);
        Some(state.new_locals.add(&self.durations.get([service, version]), Some(total)))
    }

    /// Counts an attempt that the access log lists as failed.
    pub fn count_failed_attempt(&self, service: &str, version: &str) {
        let mut state = lock(&self.state);
        if state.track(service, version).is_some() {
            self.failed_attempts.get([service, version]).inc();
        }
    }

    /// Returns the number of versions whose series have been removed.
    pub fn removals(&self) -> u64 {
        self.removals.load(Ordering::Acquire)
    }

    /// Adds all worker-local counts to the shared series.
    pub(super) fn flush(&self) {
        let new = std::mem::take(&mut lock(&self.state).new_locals);
        let mut locals = lock(&self.locals);
        locals.absorb(new);
        locals.flush();
    }

    /// Removes the versions that had no instance at this search and the last, and no request between them.
    pub(super) fn expire(&self, services: &Services, now: Instant) {
        let keys: Vec<[String; 2]> = {
            let mut state = lock(&self.state);
            if state.next_expiry.is_some_and(|at| now < at) {
                return;
            }
            state.next_expiry = Some(now + EXPIRY_INTERVAL);
            state.versions.keys().cloned().collect()
        };
        self.flush();
        for key in keys {
            let [service, version] = key.each_ref().map(String::as_str);
            let exists = services.get(service).is_some_and(|pool| {
                version.is_empty() || pool.entries().iter().any(|entry| &*entry.endpoint.version() == version)
            });
            let mut state = lock(&self.state);
            let Some(known) = state.versions.get_mut(&key) else { continue };
            let requests = (!exists).then(|| self.durations.get([service, version]).get_sample_count());
            if std::mem::replace(&mut known.requests_when_gone, requests) != requests || exists {
                continue;
            }
            for [status, grpc_status] in &known.statuses {
                self.requests.remove([service, version, status, grpc_status]);
            }
            self.durations.remove([service, version]);
            self.failed_attempts.remove([service, version]);
            state.versions.remove(&key);
            self.removals.fetch_add(1, Ordering::Release);
        }
    }
}

impl State {
    fn track(&mut self, service: &str, version: &str) -> Option<&mut Version> {
        let key = [service, version].map(str::to_owned);
        if self.versions.len() >= VERSIONS_MAX && !self.versions.contains_key(&key) {
            return None;
        }
        let known = self.versions.entry(key).or_default();
        known.requests_when_gone = None;
        Some(known)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
