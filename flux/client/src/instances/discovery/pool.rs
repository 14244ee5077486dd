//! The instances of one service, with their health and their open requests. Does no I/O.

mod expired;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_input::command;
use flux_records::wait::Succession;
use flux_records::wording;
use flux_records::{CHECKING_KEY, Pause, Table};

use super::choice::{Choice, Versions, Weighted};
use super::health::{Health, Verdict};
use super::hold::Hold;
use super::results::{CallResult, Results};
use crate::deploys::tables::{Problem, ProblemKind};
use crate::injected::injected_bug;
use crate::rotation::{CHECK_INTERVAL, Shares, has_share};
use crate::{Code, DeployPhase, Error, EventKind, Instance, Report, ServiceSettings, Status, Update};

/// The interval of routine checks grows to this much for each instance, which limits them to 50 a second.
const INTERVAL_PER_INSTANCE: Duration = Duration::from_millis(20);

/// An instance is checked early if none of its open requests has ended for this long.
const STALLED_AFTER: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Pool {
    entries: BTreeMap<String, Entry>,
    /// By instance id. They outlast the record that they were sent to.
    requests: HashMap<String, Requests>,
    settings: ServiceSettings,
    versions: Versions,
    pub(super) hold: Hold,
    /// Set once the caller has reported a result.
    pub(super) results: Option<Results>,
    /// The last shares, and when they were replaced.
    recent_shares: Option<(Shares, Instant)>,
    choice: Choice,
    /// Whether `choice` may be out of date.
    has_changed: bool,
    /// `None` before the first catalog.
    revision: Option<u64>,
    /// The position of the last step of the feed.
    pub(super) position: crate::instances::watch::feed::Position,
    /// The ids that the report lists as in use.
    reported: BTreeSet<String>,
    rng: fastrand::Rng,
}

#[derive(Debug)]
struct Entry {
    instance: Arc<Instance>,
    health: Health,
    expired_at: Option<Instant>,
    /// Whether it has expired, and gets no requests while another version serves.
    is_replaced: bool,
    /// Whether it has expired, and gets no requests unless another instance [expires with it](crate::rotation::expired_together).
    looks_crashed: bool,
}

/// The open requests of one instance.
#[derive(Debug)]
struct Requests {
    count: usize,
    /// When the last request ended, or else when the first began.
    progress_at: Instant,
}

/// A health check to run, and to pass to [`Pool::checked`].
#[derive(Debug)]
pub(super) struct Check {
    pub(super) instance: Arc<Instance>,
    began: Instant,
}

impl Entry {
    /// Whether it has expired, and gets no requests even if the expired instances are the majority.
    fn is_set_aside(&self) -> bool {
        self.is_replaced || self.looks_crashed
    }

    fn is_in_service(&self) -> bool {
        let Instance { status, url, metadata, .. } = &*self.instance;
        *status == Status::Up && !url.is_empty() && !metadata.contains_key(CHECKING_KEY)
    }
}

impl Pool {
    pub(super) fn apply(&mut self, update: &Update, now: Instant) {
        let revision = match update {
            Update::Reset { revision, instances } => {
                // A reset does not say why an instance is missing.
                let listed: BTreeSet<_> = instances.iter().map(|instance| &instance.id).collect();
                let missing: Vec<_> =
                    self.entries.keys().filter(|id| !listed.contains(id)).cloned().collect();
                missing.iter().for_each(|id| self.expire(id, now));
                instances.iter().for_each(|instance| self.put(instance, now));
                revision
            }
            Update::Events { revision, events } => {
                for event in events {
                    match event.kind {
                        EventKind::Put => self.put(&event.instance, now),
                        EventKind::Delete => self.remove(&event.instance.id),
                        EventKind::Expire => self.expire(&event.instance.id, now),
                    }
                }
                revision
            }
            Update::Progress { revision } => revision,
        };
        self.revision = Some(*revision);
    }

    pub(super) fn configure(&mut self, settings: ServiceSettings, now: Instant) {
        let is_running = |phase| !matches!(phase, DeployPhase::Finishing | DeployPhase::Done);
        self.hold.stops_first =
            settings.deploy.as_ref().is_some_and(|it| it.stop_first && is_running(it.phase));
        self.settings = settings.clone();
        let before = std::mem::replace(&mut self.versions, Versions::new(settings, self.results.is_some()));
        if !before.shares.is_empty() {
            // No request could reveal a crash of these instances, so they are checked at once.
            let gets_share = |version: &str| {
                has_share(&self.versions.shares, version) && !has_share(&before.shares, version)
            };
            let unused = self.entries.values_mut().filter(|it| gets_share(&it.instance.version));
            unused.filter(|it| it.health.verdict == Verdict::Up).for_each(|it| _ = it.health.doubt());
            self.recent_shares = Some((before.shares, now));
        }
        self.has_changed = true;
    }

    /// Applies the service's row of the table `pauses`. One that this release cannot read stops the service.
    pub(super) fn set_pause(&mut self, row: Option<&[u8]>) {
        let stopped = |_| Pause::Stopped { message: String::new(), allow: Vec::new() };
        self.hold.pause = row.map(|row| serde_json::from_slice(row).unwrap_or_else(stopped));
        self.has_changed = true;
    }

    /// Begins to count results. Returns false if it already does.
    pub(super) fn expect_results(&mut self, now: Instant) -> bool {
        let is_new = self.results.is_none();
        if is_new {
            self.results = Some(Results::default());
            self.configure(self.settings.clone(), now);
        }
        is_new
    }

    /// Counts the result of a call. Failures alone would mislead, so they count only beside the other results.
    pub(super) fn count(&mut self, instance: &Instance, result: CallResult, latency: Option<Duration>) {
        self.results.iter_mut().for_each(|results| results.add(instance, result, latency));
    }

    /// Returns whether a pick that began at `began` waits for the end of a pause, or for a copy that is coming.
    pub(super) fn holds(&self, began: Instant, now: Instant) -> bool {
        self.callable().next().is_none() && self.hold.lasts(began, now)
    }

    fn put(&mut self, instance: &Arc<Instance>, now: Instant) {
        let is_same = |old: &Entry| {
            old.is_in_service()
                && old.instance.reg_rev == instance.reg_rev
                && old.instance.url == instance.url
        };
        let old = self.entries.remove(&instance.id).filter(is_same);
        let health = old.map_or_else(|| Health::new(now), |old| old.health);
        let entry = Entry {
            instance: Arc::clone(instance),
            health,
            expired_at: None,
            is_replaced: false,
            looks_crashed: false,
        };
        self.entries.insert(instance.id.clone(), entry);
        self.has_changed = true;
    }

    fn remove(&mut self, id: &str) {
        self.has_changed |= self.entries.remove(id).is_some();
    }

    /// Applies all changes to the next picks. Returns whether there were any.
    pub(super) fn review(&mut self, now: Instant) -> bool {
        if !std::mem::take(&mut self.has_changed) {
            return false;
        }
        let keeps_expired = self.review_expired(now);
        let is_candidate = |entry: &&Entry| {
            entry.is_in_service() && !entry.is_set_aside() && (keeps_expired || entry.expired_at.is_none())
        };
        let candidates = self.entries.values().filter(is_candidate);
        let choice =
            self.versions.choose(candidates.map(|entry| (&entry.instance, entry.health.verdict)).collect());
        let before = std::mem::replace(&mut self.choice, choice);
        if self.choice.iter().next().is_none() && before.iter().next().is_some() {
            let lost = before.iter().flat_map(Weighted::iter).filter_map(|old| self.succession_of(old));
            self.hold.vacancy = lost.max_by_key(|copy| copy.wait_after_loss()).map(|copy| (copy, now));
        }
        true
    }

    /// Returns what follows an instance that is no longer callable. Only the drain of a replacement promises a successor.
    fn succession_of(&self, old: &Instance) -> Option<Succession> {
        let latest = self.entries.get(&old.id).map_or(old, |entry| &entry.instance);
        Succession::of(&latest.metadata).filter(|it| it.is_planned || latest.status == Status::Up)
    }

    /// Acknowledges the reviewed changes, and lists the open requests of a paused service and of the instances that are no
    /// longer up.
    pub(super) fn report(&mut self, service: &str, report: &mut Report) {
        let describe = |open| format!("{} in flight", wording::count(open, "request"));
        let open =
            self.hold.pause.as_ref().map_or(0, |_| self.requests.values().map(|open| open.count).sum());
        let problem = (open > 0).then(|| Problem { kind: ProblemKind::Pending, reason: describe(open) });
        report.set_problem(Table::Pauses, service, problem);
        let mut ended = std::mem::take(&mut self.reported);
        for (id, Requests { count, .. }) in &self.requests {
            if !self.is_up(id) && !injected_bug!(UncountedPicks) {
                report.in_use(id, describe(*count));
                ended.remove(id);
                self.reported.insert(id.clone());
            }
        }
        ended.iter().for_each(|id| report.clear(id));
        report.set_position(&self.position);
    }

    /// Whether the registry has the instance as up.
    pub(super) fn is_up(&self, id: &str) -> bool {
        self.entries.get(id).is_some_and(|entry| entry.is_in_service() && entry.expired_at.is_none())
    }

    pub(super) fn callable(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.choice.iter().filter(|_| self.hold.pause.is_none()).flat_map(Weighted::iter)
    }

    /// Picks an instance, and counts a request to it.
    pub(super) fn pick(&mut self, now: Instant) -> Option<Arc<Instance>> {
        let group = self.choice.draw(&mut self.rng).filter(|_| self.hold.pause.is_none())?;
        let first = group.draw(&mut self.rng)?;
        let second = group.draw(&mut self.rng)?;
        let load = |instance: &Instance| self.requests.get(&instance.id).map_or(0, |open| open.count);
        let picked = Arc::clone(if load(second) < load(first) { second } else { first });
        self.begin(&picked.id, now);
        Some(picked)
    }

    pub(super) fn begin(&mut self, id: &str, now: Instant) {
        self.requests.entry(id.to_owned()).or_insert(Requests { count: 0, progress_at: now }).count += 1;
    }

    /// Ends a request. Returns whether the report lists it.
    pub(super) fn finish(&mut self, id: &str, now: Instant) -> bool {
        match self.requests.get_mut(id) {
            Some(open) if open.count > 1 => *open = Requests { count: open.count - 1, progress_at: now },
            _ => _ = self.requests.remove(id),
        }
        self.reported.contains(id) || self.hold.pause.is_some()
    }

    /// Prefers the other instances until the next check of this one.
    pub(super) fn doubt(&mut self, id: &str) {
        self.has_changed |= self.entries.get_mut(id).is_some_and(|entry| entry.health.doubt());
    }

    /// Advances time, and returns up to `max` checks that are due, most overdue first.
    pub(super) fn tick(&mut self, now: Instant, max: usize) -> Vec<Check> {
        let routine = CHECK_INTERVAL.max(INTERVAL_PER_INSTANCE * self.entries.len() as u32);
        let mut due = Vec::new();
        for (id, entry) in self.entries.iter_mut().filter(|(_, entry)| entry.is_in_service()) {
            self.has_changed |= entry.health.is_late(now) && entry.health.doubt();
            let is_stalled =
                self.requests.get(id).is_some_and(|open| now >= open.progress_at + STALLED_AFTER);
            if let Some(at) = entry.health.due(routine, is_stalled).filter(|at| *at <= now) {
                due.push((at, entry));
            }
        }
        due.sort_by_key(|(at, _)| *at);
        let begin = |(_, entry): (Instant, &mut Entry)| {
            entry.health.checking_since = Some(now);
            Check { instance: Arc::clone(&entry.instance), began: now }
        };
        due.into_iter().take(max).map(begin).collect()
    }

    pub(super) fn checked(&mut self, check: &Check, result: Verdict, now: Instant) {
        let Some(entry) = self.entries.get_mut(&check.instance.id) else { return };
        // The result of an earlier registration does not count.
        if entry.health.checking_since == Some(check.began) {
            let before = entry.health.verdict;
            entry.health.checked(result, self.requests.contains_key(&check.instance.id), now);
            // The time limits of an expired instance are reviewed after each of its checks.
            self.has_changed |= entry.health.verdict != before || entry.expired_at.is_some();
        }
    }

    /// Explains why there is no instance to pick.
    pub(super) fn unavailable(&self, service: &str) -> Error {
        let error = |code, why: &str| {
            let error = Error::new(code, format!("service {service:?} is unavailable: {why}"));
            error.retryable(Some(true)).no_effect(Some(true))
        };
        if self.revision.is_none() {
            return error(
                Code::Unavailable,
                "the registry has not responded yet; check its addresses and that it runs",
            );
        }
        if self.hold.pause.is_some() {
            let state = if self.hold.is_stopped() { "stopped" } else { "paused" };
            let resume = command!("registryctl service resume {}", service);
            return error(Code::Unavailable, &format!("an operator has {state} it; `{resume}` ends that"));
        }
        let nearest =
            self.entries.values().max_by_key(|it| (it.is_in_service(), !self.versions.bars(&it.instance)));
        let Some(entry) = nearest else {
            return error(
                Code::NotFound,
                "no instance is registered; check the name with `registryctl services`",
            );
        };
        let why = match entry.health.verdict {
            _ if !entry.is_in_service() => "no instance is up".to_owned(),
            _ if self.versions.bars(&entry.instance) => {
                "only a version on trial or on standby is up".to_owned()
            }
            Verdict::Refusing => format!("{} refuses connections", entry.instance.url),
            _ => "its instances have not answered a health check yet".to_owned(),
        };
        error(
            Code::Unavailable,
            &format!("{why}; see `{instances}`", instances = command!("registryctl instances {}", service)),
        )
    }
}
