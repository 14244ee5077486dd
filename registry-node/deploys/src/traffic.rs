//! The leader's record of the attempts that balancers make, by service, version and instance.
//!
//! It is not replicated, so a new leader starts with nothing. Only services with traffic take memory. `counts` has the
//! plain numbers, `window` keeps them by time, `summary` describes them to operators, and `failures` for the state of
//! a service.

mod counts;
mod failures;
mod summary;
mod window;

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use flux_records::Pause;
use registry_catalog::{Catalog, InstanceId, ServiceName, Spec, tables::Table};

pub(crate) use self::failures::Failures;
use self::window::{History, Window};
pub use self::{
    counts::{Batch, Counts, Histogram, Sample, Tally},
    summary::{
        InstanceTraffic, LISTED_INSTANCES_MAX, ServiceTraffic, Summary, TrafficFilter, TrafficList,
        VersionTraffic,
    },
    window::{HISTORY, Point, STEP, WINDOW},
};

/// The maximum number of versions with a history, over all services. Each takes about 12 KiB.
pub const VERSIONS_MAX: usize = 5_000;
/// The maximum number of instances with counts of their own. Each takes about 3 KiB.
pub const INSTANCES_MAX: usize = 20_000;
/// The maximum number of samples in a batch.
pub const SAMPLES_MAX: usize = 1_000;

/// The version under which the requests that found no instance are counted. No deploy can have it.
pub const NO_INSTANCE: &str = "no instance";

/// How long a participant's last batch number is kept. Batches older than [`WINDOW`] are ignored, so that is enough to
/// recognise every repetition.
const BATCH_MEMORY: Duration = Duration::from_secs(3 * WINDOW.as_secs());

/// A service is quiet if it has had no request for this long.
const QUIET_AFTER: Duration = Duration::from_mins(10);

/// What a running deploy learns about the requests of its service.
#[derive(Debug, Default)]
pub struct Recent {
    /// The counts since it last asked.
    pub samples: Vec<Sample>,
    /// The requests that have found no instance since then.
    pub refused: u64,
    /// Whether the service is known to have had no request for ten minutes.
    pub is_quiet: bool,
}

/// Whether an instance has lately completed a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// It has.
    Completes,
    /// It has had no request, or has failed each.
    None,
    /// The counts do not cover the whole period.
    Unknown,
}

/// The traffic of the last [`HISTORY`].
#[derive(Debug)]
pub struct TrafficLog {
    started: Instant,
    started_ms: u64,
    /// The number and the arrival of each participant's last batch.
    batches: BTreeMap<String, (u64, Instant)>,
    services: BTreeMap<ServiceName, Service>,
    version_count: usize,
    instance_count: usize,
    /// When a limit last excluded a sample.
    full_at: Option<Instant>,
    /// Whether services may have had requests before `started`, which an earlier leader has counted.
    lacks_past: bool,
    /// The step in which old counts were last dropped.
    swept: u32,
    subscriptions: BTreeMap<ServiceName, Subscription>,
}

/// The counts that [`TrafficLog::take`] has not returned yet.
#[derive(Debug, Default)]
struct Subscription {
    /// By instance and version.
    samples: BTreeMap<(InstanceId, String), Counts>,
    refused: u64,
}

#[derive(Debug)]
struct Service {
    first_seen: Instant,
    last_seen: Instant,
    versions: BTreeMap<String, Version>,
}

#[derive(Debug, Default)]
struct Version {
    /// The attempts since this version was first seen.
    total: Tally,
    history: History,
    instances: BTreeMap<InstanceId, Window>,
}

impl TrafficLog {
    /// Creates an empty record. `now_ms` is `now` in Unix time.
    pub fn new(catalog: &Catalog, now: Instant, now_ms: u64) -> TrafficLog {
        TrafficLog {
            started: now,
            started_ms: now_ms,
            batches: BTreeMap::new(),
            services: BTreeMap::new(),
            version_count: 0,
            instance_count: 0,
            full_at: None,
            lacks_past: !catalog.is_empty() || !catalog.table(Table::Deploys).is_empty(),
            swept: 0,
            subscriptions: BTreeMap::new(),
        }
    }

    /// Adds a batch of `participant`, unless it has been added before. Returns whether it had samples of a subscribed
    /// service.
    pub fn record(&mut self, participant: &str, batch: Batch, now: Instant) -> bool {
        if batch.age > WINDOW || self.batches.get(participant).is_some_and(|last| last.0 >= batch.number) {
            return false;
        }
        self.batches.insert(participant.to_owned(), (batch.number, now));
        let closed = now.checked_sub(batch.age).unwrap_or(now).max(self.started);
        let mut is_news = false;
        for sample in batch.samples {
            if !self.add(&sample.service, &sample.version, Some(&sample.instance), &sample.counts, closed) {
                self.full_at = Some(now);
            }
            if let Some(Subscription { samples: kept, .. }) = self.subscriptions.get_mut(&sample.service)
                && kept.len() < INSTANCES_MAX
            {
                kept.entry((sample.instance, sample.version)).or_default().merge(&sample.counts);
                is_news = true;
            }
        }
        is_news
    }

    /// Counts requests that a balancer has refused as failed, unless an operator has stopped their service.
    pub fn record_refusals(&mut self, catalog: &Catalog, service: &ServiceName, count: u64, now: Instant) {
        if matches!(pause_of(catalog, service), Some(Pause::Stopped { .. })) {
            return;
        }
        let counts = Counts { other: Tally { attempts: count, failures: count }, ..Counts::default() };
        if !self.add(service, NO_INSTANCE, None, &counts, now) {
            self.full_at = Some(now);
        }
        if let Some(kept) = self.subscriptions.get_mut(service) {
            kept.refused = kept.refused.saturating_add(count);
        }
    }

    /// Returns false if a limit excludes the version or the instance.
    fn add(
        &mut self,
        service: &ServiceName,
        version: &str,
        instance: Option<&InstanceId>,
        counts: &Counts,
        at: Instant,
    ) -> bool {
        if !self.services.get(service).is_some_and(|known| known.versions.contains_key(version)) {
            if self.version_count == VERSIONS_MAX {
                return false;
            }
            self.version_count += 1;
        }
        let step = self.step_at(at);
        let new = || Service { first_seen: at, last_seen: at, versions: BTreeMap::new() };
        let service = self.services.entry(service.clone()).or_insert_with(new);
        service.last_seen = service.last_seen.max(at);
        let version = service.versions.entry(version.to_owned()).or_default();
        version.total += counts.total();
        version.history.recent.add(step, counts);
        let Some(instance) = instance else { return true };
        if !version.instances.contains_key(instance) {
            if self.instance_count == INSTANCES_MAX {
                return false;
            }
            self.instance_count += 1;
        }
        version.instances.entry(instance.clone()).or_default().add(step, counts);
        true
    }

    /// Drops the counts that are too old. It does so once in each [`STEP`], however often it is called.
    pub fn tick(&mut self, now: Instant) {
        let step = self.step_at(now);
        if std::mem::replace(&mut self.swept, step) == step {
            return;
        }
        self.batches.retain(|_, (_, at)| now.saturating_duration_since(*at) < BATCH_MEMORY);
        let (mut version_count, mut instance_count) = (0, 0);
        self.services.retain(|_, service| {
            service.versions.retain(|_, version| {
                version.instances.retain(|_, window| window.advance(step, |_, _| {}));
                instance_count += version.instances.len();
                version.history.advance(step)
            });
            version_count += service.versions.len();
            !service.versions.is_empty()
        });
        (self.version_count, self.instance_count) = (version_count, instance_count);
    }

    /// Looks at the last `period`, or at the last [`WINDOW`] if that is shorter.
    pub fn activity(&self, spec: &Spec, period: Duration, now: Instant) -> Activity {
        let period = period.min(WINDOW);
        let version =
            self.services.get(&spec.service).and_then(|service| service.versions.get(spec.version.as_str()));
        match version.and_then(|version| version.instances.get(&spec.id)) {
            Some(window) if window.has_success(self.step_at(now), period) => Activity::Completes,
            None if self.full_at.is_some_and(|at| now < at + period) => Activity::Unknown,
            _ if now < self.started + period => Activity::Unknown,
            _ => Activity::None,
        }
    }

    /// Returns whether `service` is known to have had no request for ten minutes.
    pub fn is_quiet(&self, service: &ServiceName, now: Instant) -> bool {
        let last_seen = self.services.get(service).map(|service| service.last_seen);
        let last_possible = last_seen.max(self.full_at).max(self.lacks_past.then_some(self.started));
        last_possible.is_none_or(|at| now >= at + QUIET_AFTER)
    }

    fn step_at(&self, at: Instant) -> u32 {
        (at.saturating_duration_since(self.started).as_secs() / STEP.as_secs()) as u32
    }

    /// Keeps the samples of `service` for [`TrafficLog::take`] from now on.
    pub fn subscribe(&mut self, service: &ServiceName) {
        self.subscriptions.entry(service.clone()).or_default();
    }

    /// Ends the subscriptions for which `keep` returns false.
    pub fn retain_subscriptions(&mut self, mut keep: impl FnMut(&ServiceName) -> bool) {
        self.subscriptions.retain(|service, _| keep(service));
    }

    /// Returns the counts of a subscribed service since the last call, with one sample for each instance and version.
    pub fn take(&mut self, service: &ServiceName, now: Instant) -> Recent {
        let kept = self.subscriptions.get_mut(service).map(std::mem::take).unwrap_or_default();
        let sample =
            |((instance, version), counts)| Sample { service: service.clone(), version, instance, counts };
        let samples = kept.samples.into_iter().map(sample).collect();
        Recent { samples, refused: kept.refused, is_quiet: self.is_quiet(service, now) }
    }
}

/// Returns the pause or the stop that an operator has ordered for `service`.
pub(crate) fn pause_of(catalog: &Catalog, service: &ServiceName) -> Option<Pause> {
    serde_json::from_slice(&catalog.table(Table::Pauses).get(service.as_str())?.value).ok()
}
