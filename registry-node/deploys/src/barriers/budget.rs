//! Decides whether a guarded drain may proceed under its service's `min_ready`.
//!
//! With a `min_ready` above 0, that many other instances must be ready, and so must one for each route that the instance
//! serves. An instance that no balancer has in rotation, or that gets no requests, drains at once. While the leader cannot
//! tell, the instance neither counts as ready nor drains at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use failpoints::Bug;
use flux_records::Cause;
use registry_catalog::{Catalog, InstanceId, Record, ServiceName, Status, tables::Table};
use serde::{Deserialize, Serialize};

use super::{Entry, Failure, Need, ObstacleKind, Report, Shortage, State, Tracker, shortages::Supply};

/// A drain command lists this many instances beyond `min_ready`, in case some stop before it is applied.
const SPARE: usize = 64;
/// The ready set of a service is dropped when no drain has used it for this long.
const UNUSED_AFTER: Duration = Duration::from_secs(30);

/// The next step of a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrainPlan {
    /// The drain would change nothing.
    Done(Arc<Record>),
    /// Propose the drain or the retirement for this record with this list of ready instances.
    Propose(Arc<Record>, Option<Vec<u64>>),
    /// Draining this record now would leave too few instances ready.
    Wait(Arc<Record>),
}

/// The reason why a guarded drain waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget {
    /// The service's setting.
    pub min_ready: u32,
    /// The service's other instances that are ready. It is empty if a route can use none of them.
    pub ready: Vec<InstanceId>,
    /// The names of the connected participants that have not reported a catalog yet. No instance is ready without them.
    pub unreported: Vec<String>,
    /// The time since another instance of the service last became ready, if the leader saw that happen.
    pub since_progress: Option<Duration>,
}

/// The ready instances of the services that have a guarded drain in progress. Waiting drains share the computation.
#[derive(Debug, Default)]
pub(super) struct ReadySets {
    services: BTreeMap<ServiceName, ReadySet>,
    /// The `mod_rev` of each record whose drain is proposed but not applied, with the number of such proposals.
    proposed: BTreeMap<u64, usize>,
}

#[derive(Debug)]
struct ReadySet {
    /// The tracker version and the revisions of the catalog, the settings and the routes that `supply` reflects.
    as_of: [u64; 4],
    supply: Supply,
    /// The ready instances that count for `min_ready`, sorted by id.
    ready: Vec<Arc<Record>>,
    /// The `mod_rev` of each current record that has been ready. A flapping instance is progress only once.
    seen: BTreeSet<u64>,
    progress: Option<Instant>,
    used: Instant,
}

impl ReadySets {
    pub(super) fn is_proposed(&self, record: &Record) -> bool {
        self.proposed.contains_key(&record.mod_rev)
    }

    pub(super) fn forget_unused(&mut self, now: Instant) {
        self.services.retain(|_, set| now < set.used + UNUSED_AFTER);
    }
}

/// The sender of a drain request, which determines the instances that leave rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainKind {
    /// An operator, whose order also binds the other copies in the instance's slot.
    Operator,
    /// The instance's owner, which is about to stop it.
    Retirement,
}

impl DrainKind {
    /// Returns the instances whose orders or retirement the drain of `record` changes.
    fn changed(self, catalog: &Catalog, record: &Arc<Record>) -> Vec<Arc<Record>> {
        match self {
            DrainKind::Retirement if catalog.is_retiring(&record.spec) => Vec::new(),
            DrainKind::Retirement => vec![record.clone()],
            DrainKind::Operator => catalog.drained_with(record),
        }
    }

    /// Returns a test for the instances that the drain of `record` takes out of rotation, now or when a trial ends.
    fn leaving(self, catalog: &Catalog, record: &Arc<Record>) -> impl Fn(&Record) -> bool + use<> {
        let changed = self.changed(catalog, record);
        let follows = catalog.in_slots_on_trial(if self == DrainKind::Operator { &changed } else { &[] });
        move |other| changed.iter().any(|record| record.spec.id == other.spec.id) || follows(other)
    }
}

impl Tracker {
    /// Decides the next step of a drain. With `force`, it ignores `min_ready`.
    pub fn plan_drain(
        &mut self,
        catalog: &Catalog,
        (id, reg_rev): (&InstanceId, Option<u64>),
        kind: DrainKind,
        force: bool,
        now: Instant,
    ) -> Result<DrainPlan, Failure> {
        let record = catalog.incarnation(id, reg_rev).map_err(|refusal| Failure::of(id, refusal))?;
        let changed = kind.changed(catalog, &record);
        // `hosts drain` forces the drain of each instance in order to wait for it, which must not give an order.
        let only_waits = force
            && kind != DrainKind::Retirement
            && record.spec.status != Status::Up
            && catalog.is_drained_address(record.spec.address());
        if changed.is_empty() || only_waits {
            return Ok(DrainPlan::Done(record));
        }
        // A retiring copy stands for its successor.
        let is_needed = |record: &Arc<Record>| {
            catalog.is_retiring(&record.spec)
                || (record.spec.effective_status() == Status::Up && !self.is_known_not_ready(record))
        };
        if force || !changed.iter().any(is_needed) || failpoints::is(Bug::DrainIgnoresBudget) {
            return Ok(DrainPlan::Propose(record, None));
        }
        let min_ready = catalog.settings().min_ready(record.service()) as usize;
        if min_ready == 0 {
            return Ok(DrainPlan::Propose(record, Some(Vec::new())));
        }
        let set = self.ready_set(catalog, record.service(), now);
        let leaves = kind.leaving(catalog, &record);
        if set.objection(catalog, record.service(), &leaves).is_some() {
            return Ok(DrainPlan::Wait(record.clone()));
        }
        let others = set.ready.iter().filter(|other| !leaves(other)).map(|other| other.mod_rev);
        Ok(DrainPlan::Propose(record.clone(), Some(others.take(min_ready + SPARE).collect())))
    }

    /// Explains a [`DrainPlan::Wait`].
    pub fn budget(
        &mut self,
        catalog: &Catalog,
        record: &Arc<Record>,
        kind: DrainKind,
        now: Instant,
    ) -> Budget {
        let unreported = self.connected(record.service()).filter(|entry| catalog_report(entry).is_none());
        let unreported = unreported.map(|entry| entry.participant.name.clone()).collect();
        let set = self.ready_set(catalog, record.service(), now);
        let mut ready = Vec::new();
        let leaves = kind.leaving(catalog, record);
        if set.objection(catalog, record.service(), &leaves) != Some(Need::Route) {
            ready.extend(set.ready.iter().filter(|other| !leaves(other)).map(|other| other.spec.id.clone()));
        }
        Budget {
            min_ready: catalog.settings().min_ready(record.service()),
            ready,
            unreported,
            since_progress: set.progress.map(|at| now.saturating_duration_since(at)),
        }
    }

    /// Stops counting a record as ready while its drain is being proposed. Otherwise all waiting drains would propose a
    /// command for each free slot. Must be followed by [`Tracker::end_proposal`].
    pub fn begin_proposal(&mut self, mod_rev: u64) {
        *self.ready_sets.proposed.entry(mod_rev).or_default() += 1;
        self.version += 1;
    }

    /// Reverts [`Tracker::begin_proposal`], whatever the outcome of the proposal.
    pub fn end_proposal(&mut self, mod_rev: u64) {
        let proposed = &mut self.ready_sets.proposed;
        if let Some(count) = proposed.remove(&mod_rev).filter(|count| *count > 1) {
            proposed.insert(mod_rev, count - 1);
        }
        self.version += 1;
    }

    pub(super) fn connected(&self, service: &ServiceName) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(move |entry| entry.state == State::Connected && entry.sends_to(service))
    }

    /// Returns whether the supervisor, or every connected balancer with a route to the record, has reported that it does not
    /// serve. One balancer is not enough, because it may have a faulty link.
    fn is_known_not_ready(&self, record: &Record) -> bool {
        let (mut any, mut all) = (false, true);
        for entry in self.connected(record.service()) {
            let report = catalog_report(entry).filter(|report| report.revision >= record.mod_rev);
            let obstacle = report.and_then(|report| report.obstacle(&record.spec.id, ObstacleKind::NotReady));
            let obstacle =
                obstacle.filter(|obstacle| !matches!(obstacle.cause, Cause::Unchecked | Cause::Unknown));
            let is_unrouted = report.is_some_and(|report| report.excludes(&record.spec));
            any |= obstacle.is_some();
            all &= obstacle.is_some() || is_unrouted || !entry.is_balancer();
        }
        let fails_own_check = record.spec.own_failure().is_some()
            && matches!(self.readiness(record), super::Readiness::Unhealthy(_));
        (any && all) || fails_own_check
    }

    fn ready_set(&mut self, catalog: &Catalog, service: &ServiceName, now: Instant) -> &ReadySet {
        let routes = catalog.table(Table::Routes).revision();
        let as_of = [self.version, catalog.revision(), catalog.settings().revision(), routes];
        let set = match self.ready_sets.services.remove(service) {
            Some(set) if set.as_of == as_of => ReadySet { used: now, ..set },
            earlier => {
                let supply = self.supply(catalog, service);
                let counts = catalog.counts_for_budget(service);
                let ready: Vec<_> = supply.ready().filter(|record| counts(record)).cloned().collect();
                let seen = ready.iter().map(|record| record.mod_rev).collect();
                let mut set = ReadySet { as_of, supply, ready, seen, progress: None, used: now };
                if let Some(earlier) = earlier {
                    set.progress =
                        if set.seen.is_subset(&earlier.seen) { earlier.progress } else { Some(now) };
                    let current = catalog.members(service).map(|record| record.mod_rev);
                    set.seen.extend(current.filter(|mod_rev| earlier.seen.contains(mod_rev)));
                }
                set
            }
        };
        self.ready_sets.services.entry(service.clone()).or_insert(set)
    }
}

impl ReadySet {
    /// Returns the need for which a drain of the instances that `leaves` selects must wait.
    fn objection(
        &self,
        catalog: &Catalog,
        service: &ServiceName,
        leaves: impl Fn(&Record) -> bool,
    ) -> Option<Need> {
        let shortages = self.supply.shortages(&leaves, &[]);
        let counts = catalog.counts_for_budget(service);
        let is_missed =
            |record: &Arc<Record>| leaves(record) && (counts(record) || catalog.is_retiring(&record.spec));
        let has = |wanted: fn(&Shortage) -> bool| shortages.iter().any(wanted);
        if has(|it| it.need == Need::MinReady) && catalog.members(service).any(is_missed) {
            return Some(Need::MinReady);
        }
        has(|it| it.need == Need::Route && it.is_loss).then_some(Need::Route)
    }
}

/// Returns the participant's report, if it describes a catalog of this cluster.
fn catalog_report(entry: &Entry) -> Option<&Report> {
    entry.report.as_ref().filter(|report| report.revision > 0)
}
