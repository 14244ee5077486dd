//! Decides for which services a request waits if it finds no endpoint.
//!
//! A supervisor's copy leaves a *vacancy* when it is lost, or when it drains in order to make room for its successor. The vacancy
//! ends when a copy with the same host and tags is up, when the successor in its slot is taken out, or after the
//! [wait time](flux_records::wait). Any other drain leaves none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use failpoints::Bug;
use flux_records::host_of_url;
use flux_records::wait::WAIT_TIME_DEFAULT;
use serde::{Deserialize, Serialize};

use super::State;
use crate::control::endpoint_state::{EndpointState, Verdict};
use crate::control::pools::health_path;
use crate::control::record::{InstanceStatus, Record};
use crate::pause::Wait;
use crate::pool::Deploy;
use crate::route::Selector;

/// The limit on the vacancies of one service. The oldest makes room.
const PER_SERVICE_MAX: usize = 64;

struct Vacancy {
    record: Arc<Record>,
    until: Instant,
    /// The catalog revision at the loss. A successor registers after it.
    revision: u64,
}

/// A vacancy in the cache on disk.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedVacancy {
    /// The copy that has left it.
    pub record: Record,
    until: SystemTime,
}

#[derive(Default)]
pub(super) struct Vacancies {
    by_service: BTreeMap<Arc<str>, Vec<Vacancy>>,
    /// The endpoints that may have changed since the last review.
    pub touched: BTreeSet<Arc<str>>,
}

fn has_same_host(one: &Record, other: &Record) -> bool {
    host_of_url(&one.url) == host_of_url(&other.url)
}

fn takes_place_of(new: &Record, old: &Record) -> bool {
    has_same_host(new, old) && new.tags.has_same_names(&old.tags)
}

fn has_same_slot(new: &Record, old: &Record) -> bool {
    takes_place_of(new, old) && new.slot == old.slot
}

impl State {
    /// Notes that requests may wait for the successor of `record`, if it has a supervisor.
    pub(super) fn open_vacancy(&mut self, record: Arc<Record>, now: Instant) {
        let is_awaited = record.is_being_replaced() || !failpoints::is(Bug::CrashNotAwaited);
        if let Some(succession) = record.succession.filter(|_| is_awaited) {
            self.add_vacancy(record, now + succession.wait_after_loss());
        }
    }

    fn add_vacancy(&mut self, record: Arc<Record>, until: Instant) {
        let new = Vacancy { revision: self.revision.max(record.incarnation), record, until };
        let service: Arc<str> = new.record.service.as_str().into();
        let vacancies = self.vacancies.by_service.entry(service.clone()).or_default();
        match vacancies.iter_mut().find(|old| has_same_slot(&new.record, &old.record)) {
            Some(old) if old.until < new.until => *old = new,
            Some(_) => {}
            None => vacancies.push(new),
        }
        if vacancies.len() > PER_SERVICE_MAX {
            vacancies.remove(0);
        }
        self.update_wait(service);
    }

    /// Applies a new or changed record. Nothing is gained by waiting for a successor that an operator keeps out of rotation.
    pub(super) fn note_successor(&mut self, record: &Record) {
        if record.intent != InstanceStatus::Serve && !record.is_being_replaced() {
            self.end_vacancies(&record.service, |vacancy| {
                record.incarnation > vacancy.revision && has_same_slot(record, &vacancy.record)
            });
        }
    }

    /// Applies the removal of `member`.
    pub(super) fn note_removal(&mut self, member: &EndpointState, now: Instant) {
        if member.was_serving && member.record.intent == InstanceStatus::Serve {
            self.open_vacancy(member.record.clone(), now);
        }
    }

    /// Applies the changes of the endpoints' health.
    pub(super) fn review_vacancies(&mut self, now: Instant) {
        for id in std::mem::take(&mut self.vacancies.touched) {
            let reviewed = self.endpoints.change(&id, |member| {
                let is_serving =
                    member.is_probed() && matches!(member.verdict, Verdict::Up | Verdict::Unproven);
                let has_stopped = std::mem::replace(&mut member.was_serving, is_serving) && !is_serving;
                (member.record.clone(), has_stopped, member.is_up() && member.is_verified)
            });
            let Some((record, has_stopped, is_up)) = reviewed else { continue };
            if is_up && !self.is_on_standby(&record) {
                self.end_vacancies(&record.service, |vacancy| takes_place_of(&record, &vacancy.record));
            } else if has_stopped && record.intent == InstanceStatus::Serve {
                self.open_vacancy(record, now);
            }
        }
    }

    /// Ends the vacancies whose time has passed. They outlast that in a deploy that stops first.
    pub(super) fn expire_vacancies(&mut self, now: Instant) {
        let services = self.vacancies.by_service.keys().filter(|service| !self.stops_first(service));
        for service in Vec::from_iter(services.cloned()) {
            self.end_vacancies(&service, |vacancy| vacancy.until <= now);
        }
    }

    fn end_vacancies(&mut self, service: &str, ends: impl Fn(&Vacancy) -> bool) {
        let Some(vacancies) = self.vacancies.by_service.get_mut(service) else { return };
        let ended = Vec::from_iter(vacancies.extract_if(.., |vacancy| ends(vacancy)));
        if vacancies.is_empty() {
            self.vacancies.by_service.remove(service);
        }
        if ended.iter().any(|vacancy| vacancy.record.tags.read().is_some()) {
            self.retagged.insert(service.into());
        }
        if !ended.is_empty() {
            self.update_wait(service.into());
        }
    }

    fn vacancies_of(&self, service: &str) -> &[Vacancy] {
        self.vacancies.by_service.get(service).map_or(&[], Vec::as_slice)
    }

    /// Such a copy gets no request, so it cannot take the place of another.
    fn is_on_standby(&self, record: &Record) -> bool {
        self.deploys().get(&record.service).and_then(Deploy::standby_version) == Some(&record.version)
    }

    fn stops_first(&self, service: &str) -> bool {
        self.deploys().get(service).is_some_and(|deploy| deploy.stops_first)
    }

    /// Derives the wait of `service` for the next table.
    pub(super) fn update_wait(&mut self, service: Arc<str>) {
        let (vacancies, stops_first) = (self.vacancies_of(&service), self.stops_first(&service));
        let records = || vacancies.iter().map(|vacancy| &*vacancy.record);
        let mut wait = Wait { until: vacancies.iter().map(|vacancy| vacancy.until).max(), ..Wait::default() };
        if stops_first {
            let times = records().filter_map(|record| Some(record.succession?.wait_time));
            wait.per_request = times.max().unwrap_or(WAIT_TIME_DEFAULT);
        }
        for record in records().filter(|record| stops_first || record.is_being_replaced()) {
            wait.health_paths.extend(health_path(record, &self.policy).map(|path| format!("/{path}")));
        }
        self.pools.set_wait(service, Some(wait).filter(|wait| stops_first || wait.until.is_some()));
    }

    /// Whether the service's new requests wait while `record` drains.
    pub(super) fn holds_requests_for(&self, record: &Record) -> bool {
        let is_only_copy = || {
            let whole = Selector::of(record.service.as_str());
            !self.endpoints.matching(&whole).any(EndpointState::is_up)
        };
        record.is_being_replaced() && (self.stops_first(&record.service) || is_only_copy())
    }

    /// Returns the copies of `service` whose hosts have no successor among its `records` yet. Their tags' routes stay.
    pub fn awaited_records<'a>(&'a self, service: &str, records: &[&Record]) -> Vec<&'a Record> {
        let lost = self.vacancies_of(service).iter().map(|vacancy| &*vacancy.record);
        lost.filter(|lost| !records.iter().any(|record| has_same_host(record, lost))).collect()
    }

    /// Returns the vacancies, for the cache on disk.
    pub fn saved_vacancies(&self, now: Instant) -> Vec<SavedVacancy> {
        let save = |vacancy: &Vacancy| SavedVacancy {
            record: Record::clone(&vacancy.record),
            until: SystemTime::now() + vacancy.until.saturating_duration_since(now),
        };
        self.vacancies.by_service.values().flatten().map(save).collect()
    }

    /// Applies a vacancy from the cache on disk.
    pub fn restore_vacancy(&mut self, SavedVacancy { record, until }: SavedVacancy, now: Instant) {
        let Some(succession) = record.succession else { return };
        // The wall clock may have jumped back.
        let left =
            until.duration_since(SystemTime::now()).unwrap_or_default().min(succession.wait_after_loss());
        self.retagged.insert(record.service.as_str().into());
        self.add_vacancy(Arc::new(record), now + left);
    }
}
