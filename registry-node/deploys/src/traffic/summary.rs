//! Describes the traffic of the last minute.

use std::time::{Duration, Instant};

use registry_catalog::{Catalog, InstanceId, ServiceName};
use serde::{Deserialize, Serialize};

use super::{
    Service, TrafficLog,
    counts::{Counts, Tally},
    failures::is_current,
    window::{Point, STEP, WINDOW, first_step},
};

/// The maximum number of instances in a list, which keeps it below gRPC's usual limit of 4 MiB.
pub const LISTED_INSTANCES_MAX: usize = 5_000;

/// Selects what [`TrafficLog::list`] returns.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TrafficFilter {
    /// `None` selects all services.
    pub service: Option<ServiceName>,
    /// Whether to list the instances that are not failing, too.
    pub instances: bool,
    /// Whether to add each version's history.
    pub history: bool,
}

/// The attempts of the last minute.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// The sum of [`Counts::safe`] and [`Counts::exempt`].
    pub safe: Tally,
    /// See [`Counts::other`].
    pub other: Tally,
    /// See [`Counts::repeated`].
    pub repeated: Tally,
    /// Attempts per second.
    pub rate: f64,
    /// The 50th, 95th and 99th percentile of the latency.
    pub percentiles: [Option<Duration>; 3],
    /// Whether at least 3 attempts and 5 % of them failed. Versions without a registered instance do not count, so a
    /// service is not failing after a rollback.
    pub failing: bool,
}

impl Summary {
    fn new(counts: &Counts, period: Duration, failing: bool) -> Summary {
        Summary {
            safe: counts.safe + counts.exempt,
            other: counts.other,
            repeated: counts.repeated,
            rate: counts.total().attempts as f64 / period.as_secs_f64(),
            percentiles: [0.5, 0.95, 0.99].map(|q| counts.latency.quantile(q)),
            failing,
        }
    }

    /// Returns the sum of all kinds of requests.
    pub fn total(&self) -> Tally {
        self.safe + self.other + self.repeated
    }
}

/// The traffic of one service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceTraffic {
    /// The service.
    pub service: ServiceName,
    /// The sum of its versions.
    pub summary: Summary,
    /// The versions with a history, by name.
    pub versions: Vec<VersionTraffic>,
    /// The selected instances that are registered and have had attempts in the last minute.
    pub instances: Vec<InstanceTraffic>,
}

/// The traffic of one version of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VersionTraffic {
    /// The version, or empty.
    pub version: String,
    /// The last minute.
    pub summary: Summary,
    /// The attempts since the leader first saw this version.
    pub total: Tally,
    /// The steps that had traffic, oldest first, if the filter asks for them.
    pub history: Vec<Point>,
}

/// The traffic of one instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct InstanceTraffic {
    /// The instance.
    pub id: InstanceId,
    /// Its version, or empty.
    pub version: String,
    /// The last minute.
    pub summary: Summary,
}

/// The result of [`TrafficLog::list`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TrafficList {
    /// The services with a history, by name.
    pub services: Vec<ServiceTraffic>,
    /// The start of the record, in Unix milliseconds.
    pub since_ms: u64,
    /// The time of the list, on the same clock.
    pub now_ms: u64,
    /// Whether a limit excluded a version or an instance.
    pub more: bool,
}

impl TrafficLog {
    /// Describes the services that `filter` selects.
    pub fn list(&self, catalog: &Catalog, filter: &TrafficFilter, now: Instant) -> TrafficList {
        let mut listing = Listing { catalog, filter, step: self.step_at(now), listed: 0, more: false };
        let window_start = self.started + STEP * first_step(listing.step, WINDOW);
        let selected: Vec<_> = match &filter.service {
            Some(name) => self.services.get_key_value(name).into_iter().collect(),
            None => self.services.iter().collect(),
        };
        let describe = |(name, service): (&ServiceName, &Service)| {
            let period = now.saturating_duration_since(window_start.max(service.first_seen));
            listing.service(name, service, period.max(Duration::from_secs(1)))
        };
        TrafficList {
            services: selected.into_iter().map(describe).collect(),
            since_ms: self.started_ms,
            now_ms: self.started_ms + now.saturating_duration_since(self.started).as_millis() as u64,
            more: listing.more || self.full_at.is_some_and(|at| at >= window_start),
        }
    }
}

/// A list in progress.
struct Listing<'a> {
    catalog: &'a Catalog,
    filter: &'a TrafficFilter,
    step: u32,
    /// The number of instances so far.
    listed: usize,
    more: bool,
}

impl Listing<'_> {
    fn service(&mut self, name: &ServiceName, service: &Service, period: Duration) -> ServiceTraffic {
        let (mut sum, mut of_registered) = (Counts::default(), Tally::default());
        let (mut versions, mut instances) = (Vec::new(), Vec::new());
        for (label, version) in &service.versions {
            let counts = version.history.recent.sum(self.step);
            // Searching the catalog is worth its cost only for a version that has failed.
            let is_registered = counts.total().failures == 0 || is_current(self.catalog, name, label);
            if is_registered {
                of_registered += counts.total();
            }
            sum.merge(&counts);
            versions.push(VersionTraffic {
                version: label.clone(),
                summary: Summary::new(&counts, period, is_registered && counts.total().is_failing()),
                total: version.total,
                history: if self.filter.history { version.history.points() } else { Vec::new() },
            });
            for (id, window) in &version.instances {
                let total = window.total(self.step);
                if (total.is_failing() || self.filter.instances && total.attempts > 0)
                    && self.admit(name, label, id)
                {
                    let summary = Summary::new(&window.sum(self.step), period, total.is_failing());
                    instances.push(InstanceTraffic { id: id.clone(), version: label.clone(), summary });
                }
            }
        }
        let summary = Summary::new(&sum, period, of_registered.is_failing());
        ServiceTraffic { service: name.clone(), summary, versions, instances }
    }

    /// Returns whether the instance is still registered like this, and the list has room for it.
    fn admit(&mut self, service: &ServiceName, version: &str, id: &InstanceId) -> bool {
        let record = self.catalog.get(id);
        if !record.is_some_and(|record| record.service() == service && record.spec.version == version) {
            return false;
        }
        self.listed += 1;
        self.more |= self.listed > LISTED_INSTANCES_MAX;
        self.listed <= LISTED_INSTANCES_MAX
    }
}
