//! Decides what a supervisor runs. Does no I/O.
//!
//! A *release* is a version together with the flags, variables and image that were loaded for it. One rule covers a crash,
//! a deploy, a rollback, a restart, a reload and a host that returns: run the wanted release, run a new one on trial beside
//! it, and stop every other copy once the wanted ones are ready. `copies` applies that rule, and `releases` decides which
//! release is wanted and which is the registry's candidate. `job` takes a reload or a task from the registry through its
//! steps, `room` lets copies that cannot overlap change places, and `hangs` replaces a copy that no longer responds.
//!
//! After each input, and at [`Plan::wake_at`], carry out [`Plan::actions`] and then send [`Plan::report`].

mod action;
mod copies;
mod handover;
mod hangs;
mod job;
mod releases;
mod room;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

pub use self::action::{
    Action, Cause, Comparison, Dismissal, Failure, HangPolicy, Role, Settings, Start, Waiver, Work,
};
use flux_records::PinnedImage;
use flux_records::supervision::RESTARTS_PERIOD;
use flux_records::supervision::{
    Assignment, CopyReport,
    CopyState::{self, Failed, Ready, Starting, Stopping},
    ENTRIES_MAX, Orders, Profile, SupervisorState, TaskReport, TaskState,
};

pub use self::hangs::Health;
use self::hangs::{Hangs, Sparing};
use self::job::Job;
pub use self::job::RELOAD_HOLD;
use self::releases::{Load, Release};

/// The first and the longest pause before a wanted copy is started again. It doubles with each failure, and starts anew
/// after a copy has been healthy for the longest.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));

/// The last entry of a report's notes is left for the number of further cuts.
const NOTES_MAX: usize = ENTRIES_MAX - 1;

/// The copies of one supervisor, and what they should be.
#[derive(Default)]
pub struct Plan {
    settings: Settings,
    assignment: Assignment,
    /// Those of the assignment, or the defaults.
    orders: Orders,
    releases: BTreeMap<u64, Release>,
    /// The release that should serve. `None` until a version is known.
    wanted: Option<u64>,
    /// The recorded generation. `None` until the registry has named one.
    generation: Option<u64>,
    /// The release of the assignment's candidate.
    candidate: Option<u64>,
    /// The release that a task of this deploy has loaded for the candidate.
    prepared: Option<u64>,
    /// The candidate that has failed in this deploy. It is not started again.
    rejected: Option<CopyReport>,
    copies: Vec<PlannedCopy>,
    /// The failures of the wanted release, by slot.
    setbacks: BTreeMap<u32, Setback>,
    /// When copies of the wanted release have exited or failed to start, and how, oldest first.
    crashes: VecDeque<(Instant, String)>,
    hangs: Hangs,
    job: Option<Job>,
    task: Option<TaskReport>,
    /// When the failed `--before-deploy` of the first start may be asked for again.
    task_retry_at: Option<Instant>,
    notes: Vec<String>,
    /// The number of cuts in the running deploy for which `notes` had no room.
    further_cuts: u32,
    output: String,
    has_started: bool,
    was_ready: bool,
    /// What the next reload tolerates.
    waivers: Vec<Waiver>,
    /// The copy or work whose failure ends the supervisor.
    exit: Option<u64>,
    actions: Vec<Action>,
    last_id: u64,
}

struct PlannedCopy {
    id: u64,
    release: u64,
    slot: u32,
    state: CopyState,
    detail: String,
    healthy_since: Option<Instant>,
    /// Whether its release has never been the wanted one. Such a copy is nothing to fall back on.
    is_on_trial: bool,
    /// Whether no copy of another release may start before it has ended.
    is_exclusive: bool,
    /// Whether it was ready when it was told to stop, and so may still be draining.
    can_resume: bool,
    sparing: Sparing,
    /// `None` for a worker, and until the copy is healthy.
    health: Option<Health>,
    /// Whether it is stopping after an attempt to replace a hung copy.
    is_dismissed: bool,
}

struct Setback {
    /// `None` once a copy is ready again.
    detail: Option<String>,
    pause: Duration,
    retry_at: Instant,
}

impl PlannedCopy {
    fn is_live(&self) -> bool {
        self.state != Stopping
    }

    fn is_healthy(&self) -> bool {
        self.state == Ready || self.is_live() && self.healthy_since.is_some()
    }
}

impl Plan {
    /// Creates a plan that runs `version` until the registry names another. If that is empty, it waits.
    pub fn new(settings: Settings, version: &str) -> Plan {
        let mut plan = Plan { settings, ..Plan::default() };
        if plan.profile().fixed || !version.is_empty() {
            plan.wanted = Some(plan.add_release(version, Cause::Start));
        }
        plan
    }

    /// Applies the registry's assignment. An empty version keeps the wanted one.
    pub fn assign(&mut self, assignment: &Assignment) {
        let old = std::mem::replace(&mut self.assignment, assignment.clone());
        self.orders = assignment.orders.clone().unwrap_or_default();
        // A registry that was rolled back issues the same task ids again.
        if assignment.revision < old.revision && self.orders.task.is_none() {
            self.task.take_if(|task| task.state != TaskState::Running);
        }
        if assignment.orders.is_some() {
            self.follow_generation();
        }
        if !self.profile().fixed && !["", self.version()].contains(&assignment.version.as_str()) {
            self.change_version(&assignment.version);
        }
        self.assignment.candidate = match assignment.deploy_id {
            // Only the end of its deploy clears the failure of a candidate, so there is none outside a deploy.
            0 => None,
            _ if self.orders.renews => self.wanted.map(|_| self.version().to_owned()),
            _ => assignment.candidate.clone().filter(|_| !self.profile().fixed),
        };
        if old.deploy_id != assignment.deploy_id {
            self.abandon_task();
            (self.prepared, self.rejected) = (None, None);
            (self.notes, self.output) = Default::default();
            self.further_cuts = 0;
        }
        if old.deploy_id != assignment.deploy_id || old.candidate != self.assignment.candidate {
            self.candidate = None;
            self.end_exclusive_trial();
        }
    }

    /// Returns what to do now, and counts it as begun.
    pub fn actions(&mut self, now: Instant) -> Vec<Action> {
        if let Some(id) = self.exit {
            return vec![Action::Exit(id)];
        }
        while self.crashes.pop_front_if(|(at, _)| now >= *at + RESTARTS_PERIOD).is_some() {}
        self.follow_image();
        self.replace_hung(now);
        loop {
            self.reconcile(now);
            if !self.advance_job(now) {
                break;
            }
        }
        let named = [self.wanted, self.candidate, self.prepared, self.job.as_ref().map(|job| job.release)];
        let copies = &self.copies;
        self.releases.retain(|id, _| named.contains(&Some(*id)) || copies.iter().any(|it| it.release == *id));
        std::mem::take(&mut self.actions)
    }

    /// Returns the next time after `now` at which there may be actions without a new input.
    pub fn wake_at(&self, now: Instant) -> Option<Instant> {
        let retries = self.setbacks.values().map(|setback| setback.retry_at).chain(self.task_retry_at);
        retries.chain(self.job.as_ref().and_then(|job| job.deadline)).filter(|at| *at > now).min()
    }

    /// Notes that the work for a release has succeeded. After a load, `has_same_image` compares it with the wanted release.
    pub fn finished(&mut self, release: u64, has_same_image: bool) {
        match self.releases.get_mut(&release) {
            Some(found) if found.load == Load::Running => {
                // A program that keeps failing must not cause a pull for each attempt.
                (found.load, found.cause) = (Load::Done { has_same_image }, Cause::Start);
            }
            _ => self.finish_work(release),
        }
    }

    /// Notes the image that a release has been loaded with.
    pub fn set_image(&mut self, release: u64, image: Option<PinnedImage>) {
        if let Some(found) = self.releases.get_mut(&release) {
            found.image = image;
        }
    }

    /// Notes what a starting copy is waiting for.
    pub fn describe(&mut self, id: u64, detail: String) {
        if let Some(copy) = self.starting(id) {
            copy.detail = detail;
        }
    }

    /// Notes that a copy has passed its checks on this host.
    pub fn healthy(&mut self, id: u64, now: Instant) {
        let Some(copy) = self.starting(id) else { return };
        copy.healthy_since = Some(now);
        let release = copy.release;
        self.release_mut(release).has_run = true;
    }

    /// Notes that a healthy copy is ready.
    pub fn ready(&mut self, id: u64) {
        let Some(copy) = self.starting(id) else { return };
        (copy.state, copy.detail) = (Ready, String::new());
        let (release, slot) = (copy.release, copy.slot);
        self.was_ready = true;
        if let Some(setback) = self.setbacks.get_mut(&slot).filter(|_| self.wanted == Some(release)) {
            setback.detail = None;
        }
    }

    /// Notes that the work for the release `id` has failed, or that the copy `id` did not start or has exited. Such a copy
    /// counts as stopping until it has [ended](Plan::ended).
    pub fn failed(&mut self, id: u64, failure: Failure, now: Instant) {
        let (release, slot, healthy_since) = match self.copies.iter_mut().find(|copy| copy.id == id) {
            Some(copy) => {
                copy.can_resume = false;
                copy.sparing = Sparing::Over;
                if std::mem::replace(&mut copy.state, Stopping) == Stopping {
                    return;
                }
                if self.hangs.involves(id) {
                    // The slot still has its other copy.
                    copy.is_dismissed = true;
                    return self.crashes.push_back((now, failure.detail));
                }
                (copy.release, copy.slot, copy.healthy_since)
            }
            None => (id, 0, None),
        };
        let Some(found) = self.releases.get_mut(&release) else { return };
        if !found.has_run {
            found.load = Load::Due;
        }
        self.reject_candidate(release, &failure);
        if self.wanted == Some(release) {
            if healthy_since.is_some_and(|since| now >= since + RETRY_PAUSES.1) {
                self.setbacks.remove(&slot);
            }
            self.crashes.extend((id != release).then(|| (now, failure.detail.clone())));
            self.set_back(id, slot, failure, now);
        } else {
            self.fail_job(release, failure, now);
        }
    }

    /// Keeps the first failure of the candidate for the registry, if `release` is the candidate.
    fn reject_candidate(&mut self, release: u64, failure: &Failure) {
        if self.candidate == Some(release) && self.rejected.is_none() {
            self.rejected = Some(self.releases[&release].report(Failed, &failure.detail));
            self.output.clone_from(&failure.output);
        }
    }

    /// Decides whether the supervisor exits, and returns the time of the next attempt in `slot`.
    fn set_back(&mut self, id: u64, slot: u32, failure: Failure, now: Instant) -> Instant {
        // An exit would also end a new copy, and a rollback needs the old version.
        let is_needed = self.assignment.deploy_id != 0 || self.is_replacing() || self.has_fallback();
        let retries = self.settings.restarts && (self.was_ready || !failure.is_mistake);
        if !retries && !self.is_holding() && (self.profile().fixed || !is_needed) {
            self.exit.get_or_insert(id);
            self.output = failure.output;
        }
        let pause = self.setbacks.get(&slot).map_or(RETRY_PAUSES.0, |it| RETRY_PAUSES.1.min(it.pause * 2));
        self.setbacks.insert(slot, Setback { detail: Some(failure.detail), pause, retry_at: now + pause });
        now + pause
    }

    /// Forgets a copy whose processes and registration are gone.
    pub fn ended(&mut self, id: u64) {
        self.copies.retain(|copy| copy.id != id);
    }

    /// Adds a sentence to the result of the running deploy, if there is one.
    pub fn note(&mut self, text: String) {
        if self.assignment.deploy_id != 0 && self.notes.len() < NOTES_MAX && !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    /// Like [`Plan::note`], for requests or work that a stop has cut. A cut is counted even if its sentence does not fit.
    pub fn note_cut(&mut self, text: String) {
        self.further_cuts += u32::from(self.notes.len() == NOTES_MAX);
        self.note(text);
    }

    /// Returns what the registry must know.
    pub fn report(&self) -> SupervisorState {
        let entry = |release, state, detail: &str| self.releases[&release].report(state, detail);
        let describe = |copy: &PlannedCopy| entry(copy.release, copy.state, &copy.detail);
        let mut copies: Vec<_> = self.copies.iter().filter(|copy| !copy.is_spared()).map(describe).collect();
        let loading = if self.profile().image { "pulling the image" } else { "" };
        let named = self.wanted.into_iter().chain(self.candidate.filter(|_| self.candidate != self.wanted));
        let is_loading = |id: &u64| self.releases[id].load == Load::Running;
        copies.extend(named.filter(is_loading).map(|id| entry(id, Starting, loading)));
        let delayed =
            self.wanted.filter(|_| self.is_delayed() && self.candidate.is_none() && !self.orders.stops_old);
        copies.extend(delayed.map(|id| entry(id, Starting, "waiting for --before-deploy")));
        copies.extend(self.rejected.clone());
        copies.extend(self.wanted.zip(self.failure()).map(|(id, detail)| entry(id, Failed, detail)));
        let mut task = self.task.clone();
        if let Some(task) = task.as_mut().filter(|task| task.state == TaskState::Running) {
            let starting = self.copies.iter().find(|copy| copy.is_on_trial && copy.state == Starting);
            task.detail = starting.map(|copy| copy.detail.clone()).unwrap_or_default();
        }
        let checked =
            self.copies.iter().filter(|copy| copy.is_live()).filter_map(|copy| copy.health.as_ref());
        let image = |release: Option<u64>| self.releases[&release?].image.clone();
        let further_cuts = (self.further_cuts > 0)
            .then(|| format!("made {} more cuts, which `registryctl logs` names", self.further_cuts));
        SupervisorState {
            copies,
            has_started: self.has_started,
            task,
            is_between_copies: self.job.as_ref().is_some_and(Job::is_between_copies),
            notes: self.notes.iter().cloned().chain(further_cuts).collect(),
            output: self.output.clone(),
            is_outdated: false,
            can_renew: true,
            image: image(self.wanted),
            next_image: image(self.candidate.or(self.prepared)),
            restarts: self.restarts(),
            digests: None,
            health: checked.map(|health| health.report.clone()).collect(),
            hang_ms: self.hang_time().map_or(0, |time| time.as_millis().try_into().unwrap_or(u32::MAX)),
            hung_copies: self.hangs.replaced(),
            last_crash: self.crashes.back().map(|(_, detail)| detail.clone()).unwrap_or_default(),
            frozen_copies: 0,
            uses: Vec::new(),
        }
    }

    /// Returns how often a wanted copy has exited in the last [`RESTARTS_PERIOD`].
    pub fn restarts(&self) -> u32 {
        self.crashes.len() as u32
    }

    /// Returns the profile, which a reload changes once its copies are ready.
    pub fn profile(&self) -> &Profile {
        &self.settings.profile
    }

    /// Changes [`Profile::stop_first`] for the replacements that have not begun.
    pub fn set_stop_first(&mut self, stop_first: bool) {
        self.settings.profile.stop_first = stop_first;
    }

    /// Returns the wanted version, which is empty until one is known.
    pub fn version(&self) -> &str {
        self.wanted.map_or("", |id| &self.releases[&id].version)
    }

    /// Returns the release that should serve.
    pub fn wanted(&self) -> Option<u64> {
        self.wanted
    }

    /// Returns the wanted version if all its copies are ready.
    pub fn serving(&self) -> Option<&str> {
        self.wanted.filter(|id| self.is_ready(*id, self.profile())).map(|_| self.version())
    }

    /// Returns why a wanted copy has failed, until another is ready in its place.
    pub fn failure(&self) -> Option<&str> {
        self.setbacks.values().find_map(|setback| setback.detail.as_deref())
    }

    /// Returns the copy that a new one is compared with.
    pub fn old_copy(&self) -> Option<u64> {
        let old = self.copies.iter().filter(|copy| copy.is_healthy() && !copy.is_on_trial);
        old.min_by_key(|copy| (Some(copy.release) != self.wanted, copy.is_failing())).map(|copy| copy.id)
    }

    /// Returns whether a release is still needed. Otherwise it can be forgotten, and its work cancelled.
    pub fn uses(&self, release: u64) -> bool {
        self.releases.contains_key(&release)
    }

    fn starting(&mut self, id: u64) -> Option<&mut PlannedCopy> {
        self.copies.iter_mut().find(|copy| copy.id == id && copy.state == Starting)
    }
}
