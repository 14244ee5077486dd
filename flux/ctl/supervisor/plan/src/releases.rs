//! Decides which release is wanted and which is the registry's candidate, and has them loaded.

use flux_records::PinnedImage;
use flux_records::supervision::{CopyReport, CopyState};

use super::{Action, Cause, Plan, Work};

pub(super) struct Release {
    pub version: String,
    pub generation: u64,
    pub cause: Cause,
    pub load: Load,
    /// The image that it was loaded with.
    pub image: Option<PinnedImage>,
    /// Whether a copy has been healthy. Until then only one is started, and each attempt loads the release again.
    pub has_run: bool,
    /// The deploy during which it was first needed. `None` until then.
    pub needed_in: Option<u64>,
    /// Whether a restart or a reload has read the variables again since, so that its copies must not serve again.
    pub is_superseded: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    Due,
    Running,
    Done { has_same_image: bool },
}

impl Release {
    pub fn report(&self, state: CopyState, detail: &str) -> CopyReport {
        let mut report = CopyReport::new(&self.version, state).detail(detail);
        report.generation = self.generation;
        report
    }

    fn lacks(&self, pin: Option<&PinnedImage>) -> bool {
        self.image.as_ref().zip(pin).is_some_and(|(own, pin)| own.differs_from(pin))
    }
}

impl Plan {
    pub(super) fn change_version(&mut self, version: &str) {
        self.abandon_replacement("the service's version has changed");
        self.rejected.take_if(|rejected| rejected.version == version);
        let cause = match (self.has_started, self.orders.is_rollback) {
            (false, _) => Cause::Start,
            (true, true) => Cause::Rollback,
            (true, false) => Cause::Deploy,
        };
        let known = self.if_version(self.candidate, version).or_else(|| self.remaining(version));
        let release = known.unwrap_or_else(|| self.add_release(version, cause));
        self.want(release);
    }

    /// Returns the recorded generation, as far as it is known.
    pub fn generation(&self) -> Option<u64> {
        self.generation
    }

    /// Takes the wanted release to be of `generation`. Call it at the start with the one that the previous supervisor knew,
    /// so that a start without the registry notices the renewals that it misses.
    pub fn assume_generation(&mut self, generation: u64) {
        self.generation = Some(generation);
        if let Some(release) = self.wanted {
            self.release_mut(release).generation = generation;
        }
    }

    /// Changes to the release of a renewal that the registry has promoted.
    pub(super) fn follow_generation(&mut self) {
        let generation = self.orders.recorded.generation;
        let known = self.generation.replace(generation);
        if known == Some(generation) {
            return;
        }
        // The first generation may be older than the copies, and a lower one comes from a registry that was rolled back.
        let is_promotion = known.is_some_and(|known| known < generation);
        let mut tried = self.candidate.into_iter().chain(self.prepared);
        if let Some(release) = tried.find(|id| is_promotion && self.releases[id].generation == generation) {
            self.rejected = None;
            self.supersede_others(release);
            self.want(release);
        } else if is_promotion && self.can_catch_up() {
            self.catch_up();
        } else {
            self.assume_generation(generation);
        }
    }

    /// Replaces the wanted release if it has another image than the recorded one. A release that a host has fallen back on
    /// starts first, because the recorded image may be out of reach.
    pub(super) fn follow_image(&mut self) {
        let lacks =
            |id| self.releases[&id].has_run && self.releases[&id].lacks(self.orders.recorded.image.as_ref());
        if self.job.is_none()
            && self.candidate.is_none()
            && self.wanted.is_some_and(lacks)
            && self.can_catch_up()
        {
            self.catch_up();
        }
    }

    /// A supervisor with a fixed version may be unable to run two copies, or exit if one fails.
    fn can_catch_up(&self) -> bool {
        !self.profile().fixed && self.wanted.is_some_and(|id| self.releases[&id].needed_in.is_some())
    }

    fn catch_up(&mut self) {
        self.abandon_replacement("the service has been restarted");
        let version = self.version().to_owned();
        let release = self.add_release(&version, Cause::CatchUp);
        self.supersede_others(release);
        self.want(release);
    }

    pub(super) fn supersede_others(&mut self, latest: u64) {
        self.releases.iter_mut().for_each(|(id, release)| release.is_superseded = *id != latest);
    }

    pub(super) fn want(&mut self, release: u64) {
        if self.wanted.replace(release) != Some(release) {
            self.crashes.clear();
        }
        self.setbacks.clear();
        for copy in self.copies.iter_mut().filter(|copy| copy.release == release) {
            (copy.is_on_trial, copy.is_exclusive, self.has_started) = (false, false, true);
        }
    }

    /// Finds or adds the release of the assignment's candidate.
    pub(super) fn choose_candidate(&mut self) {
        let is_due = self.candidate.is_none() && self.rejected.is_none() && !self.is_busy();
        let Some(version) = self.assignment.candidate.clone().filter(|_| is_due) else { return };
        if self.orders.renews {
            // The job of an earlier replacement may still wait for its old copies, and this one needs a job of its own.
            if !self.makes_own_room() || self.job.is_none() {
                let release = self.release_for_deploy(&version);
                self.candidate = Some(release);
                self.begin_exclusive_trial(release);
            }
            return;
        }
        if let Some(reason) = self.objection(&version) {
            self.rejected = Some(CopyReport::new(&version, CopyState::Failed).detail(reason));
            return;
        }
        let is_wanted = self.version() == version;
        // A registry that was rolled back may repeat the deploy that has started these copies.
        let is_repeated = |id: &u64| self.releases[id].needed_in == Some(self.assignment.deploy_id);
        let remaining =
            self.remaining(&version).filter(|id| self.orders.is_rollback || is_wanted || is_repeated(id));
        let release = remaining.unwrap_or_else(|| self.release_for_deploy(&version));
        if is_wanted {
            self.want(release);
        }
        self.candidate = Some(release);
    }

    /// Returns why this host cannot try `version` in this deploy.
    fn objection(&self, version: &str) -> Option<String> {
        (self.profile().stop_first
            && !self.orders.stops_old
            && self.old_copy().is_some()
            && self.version() != version)
            .then(|| "it has --stop-first, but the deploy began without it; deploy again".to_owned())
    }

    /// Takes the release that an earlier step of this deploy has loaded, or adds a new one.
    pub(super) fn release_for_deploy(&mut self, version: &str) -> u64 {
        let (next, prepared) = (self.orders.next.clone().unwrap_or_default(), self.prepared.take());
        // The tag may have moved between the pulls of two hosts.
        let fits = |id: &u64| !self.releases[id].lacks(next.image.as_ref());
        if let Some(release) = self.if_version(prepared, version).filter(fits) {
            return release;
        }
        if next.generation == 0 {
            let cause = if self.orders.is_rollback { Cause::Rollback } else { Cause::Deploy };
            return self.add_release(version, cause);
        }
        let release = self.add_release(version, self.cause_of_renewal());
        self.release_mut(release).generation = next.generation;
        release
    }

    fn cause_of_renewal(&self) -> Cause {
        match self.orders.reverts {
            0 => Cause::Renewal(self.assignment.deploy_id),
            deploy => Cause::Revert(deploy),
        }
    }

    /// Returns the latest release of `version` that has served, and has a copy that can serve again.
    fn remaining(&self, version: &str) -> Option<u64> {
        let usable = self.copies.iter().filter(|it| !it.is_on_trial && (it.is_healthy() || it.can_resume));
        let releases = usable.filter_map(|copy| self.if_version(Some(copy.release), version));
        releases.filter(|id| !self.releases[id].is_superseded).max()
    }

    /// Has a release loaded if that is due, and returns whether it is loaded.
    pub(super) fn load(&mut self, release: u64) -> bool {
        let deploy_id = self.assignment.deploy_id;
        let found = self.release_mut(release);
        found.needed_in.get_or_insert(deploy_id);
        if found.load != Load::Due {
            return found.load != Load::Running;
        }
        found.load = Load::Running;
        let (version, work) = (found.version.clone(), Work::Load(found.cause));
        self.actions.push(Action::Work { release, version, work });
        false
    }

    /// Returns the image that a release must be loaded with.
    pub fn pinned_image(&self, release: u64) -> Option<&PinnedImage> {
        let is_of_deploy = self.wanted != Some(release) && !self.is_reloading();
        match self.orders.next.as_ref().filter(|_| is_of_deploy) {
            Some(next) => next.image.as_ref(),
            None => self.orders.recorded.image.as_ref().filter(|_| !self.profile().fixed),
        }
    }

    pub(super) fn is_loaded(&self, release: u64) -> bool {
        matches!(self.releases[&release].load, Load::Done { .. })
    }

    /// Returns whether a loaded release has the image that serves.
    pub(super) fn has_serving_image(&self, release: u64) -> bool {
        self.releases[&release].load == Load::Done { has_same_image: true } && !self.has_fallback()
    }

    pub(super) fn add_release(&mut self, version: &str, cause: Cause) -> u64 {
        self.last_id += 1;
        let release = Release {
            version: version.to_owned(),
            generation: self.generation.unwrap_or(0),
            cause,
            load: Load::Due,
            image: None,
            has_run: false,
            needed_in: None,
            is_superseded: false,
        };
        self.releases.insert(self.last_id, release);
        self.last_id
    }

    pub(super) fn release_mut(&mut self, id: u64) -> &mut Release {
        self.releases.get_mut(&id).expect("a release is kept while anything names it")
    }

    fn if_version(&self, release: Option<u64>, version: &str) -> Option<u64> {
        release.filter(|id| self.releases[id].version == version)
    }
}
