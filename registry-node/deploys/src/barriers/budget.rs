//! Decides whether a guarded drain may proceed under its service's `min_ready`.
//!
//! With a `min_ready` above 0, that many other instances must be ready, and so must one for each route that the instance
//! serves. An instance that is not ready, or that gets no requests, drains at once. While the leader cannot tell, the
//! instance neither counts as ready nor drains at once.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use failpoints::Bug;
use flux_records::{FOLLOWER_KEY, GENERATION_KEY, SUPERVISOR_KEY};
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
    /// The instance is already draining or in maintenance.
    Done(Arc<Record>),
    /// Propose [`Command::Drain`](registry_catalog::Command::Drain) for this record with this list of ready instances.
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

/// Which instances a drain must not count as staying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainKind {
    /// It ignores `min_ready`.
    Forced,
    /// A registration drains its own instance, and only that leaves.
    Own,
    /// A supervisor passes an operator's drain on to the copies that are replacing the instance, so those leave too.
    Operator,
}

impl DrainKind {
    /// Reads a request. It has no field for its sender, but the SDK of every release gives this reason for its own drains.
    pub fn of(force: bool, why: &str) -> DrainKind {
        match why {
            _ if force => DrainKind::Forced,
            flux_records::released_texts::OWN_DRAIN_REASON => DrainKind::Own,
            _ => DrainKind::Operator,
        }
    }

    /// Returns a test for the instances that the drain of `record` takes out of rotation.
    fn leaving<'a>(self, catalog: &Catalog, record: &'a Record) -> impl Fn(&Record) -> bool + use<'a> {
        let metadata = &record.spec.metadata;
        let is_passed_on = self == DrainKind::Operator
            && metadata.get(SUPERVISOR_KEY).is_some()
            && metadata.get(FOLLOWER_KEY).is_some()
            && catalog.counts_for_budget(record.service())(record);
        move |other| {
            let shares = |key| other.spec.metadata.get(key) == metadata.get(key);
            let is_same_release = || other.spec.version == record.spec.version && shares(GENERATION_KEY);
            other.spec.id == record.spec.id
                || (is_passed_on
                    && other.reg_rev > record.reg_rev
                    && shares(FOLLOWER_KEY)
                    && !is_same_release())
        }
    }
}

impl Tracker {
    /// Decides the next step of a drain.
    pub fn plan_drain(
        &mut self,
        catalog: &Catalog,
        id: &InstanceId,
        reg_rev: Option<u64>,
        kind: DrainKind,
        now: Instant,
    ) -> Result<DrainPlan, Failure> {
        let record = catalog.incarnation(id, reg_rev).map_err(|refusal| Failure::of(id, refusal))?;
        let force = kind == DrainKind::Forced;
        // `hosts drain` forces the drain of each instance in order to wait for it, which must not change its own status.
        let status = if force { record.spec.status } else { catalog.own_status(&record.spec) };
        if status != Status::Up {
            return Ok(DrainPlan::Done(record));
        }
        let critical = record.spec.effective_status() != Status::Up;
        if force || critical || failpoints::is(Bug::DrainIgnoresBudget) || self.is_known_not_ready(&record) {
            return Ok(DrainPlan::Propose(record, None));
        }
        let min_ready = catalog.settings().min_ready(record.service()) as usize;
        if min_ready == 0 {
            return Ok(DrainPlan::Propose(record, Some(Vec::new())));
        }
        let set = self.ready_set(catalog, record.service(), now);
        let leaves = kind.leaving(catalog, &record);
        if set.objection(catalog, &record, &leaves).is_some() {
            return Ok(DrainPlan::Wait(record.clone()));
        }
        let others = set.ready.iter().filter(|other| !leaves(other)).map(|other| other.mod_rev);
        Ok(DrainPlan::Propose(record.clone(), Some(others.take(min_ready + SPARE).collect())))
    }

    /// Explains a [`DrainPlan::Wait`].
    pub fn budget(&mut self, catalog: &Catalog, record: &Record, kind: DrainKind, now: Instant) -> Budget {
        let unreported = self.connected(record.service()).filter(|entry| catalog_report(entry).is_none());
        let unreported = unreported.map(|entry| entry.participant.name.clone()).collect();
        let set = self.ready_set(catalog, record.service(), now);
        let mut ready = Vec::new();
        let leaves = kind.leaving(catalog, record);
        if set.objection(catalog, record, &leaves) != Some(Need::Route) {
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

    /// Returns whether a connected participant has reported that the record is not in rotation.
    ///
    /// A participant that has just connected may report that about every instance until it has caught up. Its old
    /// revision therefore does not count, and its obstacle counts only if all others agree. Otherwise the start of one
    /// balancer would release all waiting drains at once.
    fn is_known_not_ready(&self, record: &Record) -> bool {
        let (mut any, mut all) = (false, true);
        for entry in self.connected(record.service()) {
            let report = catalog_report(entry);
            let behind = report.is_some_and(|report| report.revision < record.mod_rev);
            let obstacle = report.and_then(|report| report.obstacle(&record.spec.id, ObstacleKind::NotReady));
            let warming = entry.warming.is_some_and(|(_, revision)| record.mod_rev <= revision);
            if (behind || obstacle.is_some()) && !warming {
                return true;
            }
            (any, all) = (true, all && !behind && obstacle.is_some());
        }
        any && all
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
    /// Returns the need for which the drain of `record` must wait.
    fn objection(
        &self,
        catalog: &Catalog,
        record: &Record,
        leaves: impl Fn(&Record) -> bool,
    ) -> Option<Need> {
        let shortages = self.supply.shortages(leaves, &[]);
        let has = |wanted: fn(&Shortage) -> bool| shortages.iter().any(wanted);
        if has(|it| it.need == Need::MinReady) && catalog.counts_for_budget(record.service())(record) {
            return Some(Need::MinReady);
        }
        has(|it| it.need == Need::Route && it.is_loss).then_some(Need::Route)
    }
}

/// Returns the participant's report, if it describes a catalog of this cluster.
fn catalog_report(entry: &Entry) -> Option<&Report> {
    entry.report.as_ref().filter(|report| report.revision > 0)
}
