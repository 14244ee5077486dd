//! Has the requests held while copies that cannot overlap change places.

use super::job::{Origin, Step};
use super::{Plan, PlannedCopy};

impl Plan {
    /// Returns whether all other copies must stop before those of the wanted release start.
    pub(super) fn wanted_needs_room(&self) -> bool {
        self.profile().stop_first && self.wanted.is_some_and(|id| self.is_loaded(id))
    }

    /// Returns whether the host stops its old copies for the candidate by itself. A restart takes such hosts in turn.
    pub(super) fn makes_own_room(&self) -> bool {
        self.orders.renews && self.profile().stop_first && !self.orders.stops_old
    }

    /// Begins the job that runs the candidate in place of the wanted release, if the host makes its own room.
    pub(super) fn begin_exclusive_trial(&mut self, release: u64) {
        if self.makes_own_room() {
            let steps = vec![Step::Load, Step::Prepare, Step::Pause, Step::Try, Step::AwaitVerdict];
            self.begin(Origin::Candidate, release, steps, self.settings.clone(), self.comparison());
        }
    }

    /// Returns to the wanted release, which is that of the job if the registry has promoted it.
    pub(super) fn end_exclusive_trial(&mut self) {
        if let Some(job) = self.job.as_mut().filter(|job| job.origin == Origin::Candidate && job.is_open()) {
            job.fail("the deploy is decided");
        }
    }

    /// Returns whether the running deploy has told this host to run nothing but its candidate.
    pub(super) fn deploy_stops_old(&self) -> bool {
        self.orders.stops_old && self.assignment.deploy_id != 0
    }

    /// Returns whether the copies must stay as they are, until the requests are held for the release that takes their place.
    ///
    /// The host also asks during a deploy that stops first. That deploy may have ended its own pause, if the host is late or
    /// the registry was rolled back.
    pub(super) fn awaits_pause(&mut self) -> bool {
        if let Some(job) = &self.job {
            return job.is_at(Step::PauseForWanted);
        }
        let Some(wanted) = self.wanted else { return false };
        let successor = if self.deploy_stops_old() {
            self.choose_candidate();
            self.candidate
        } else if self.serving().is_none() && (self.orders.stops_old || self.wanted_needs_room()) {
            Some(wanted)
        } else {
            return false;
        };
        // The running deploy has its own pause for the end of its trial.
        let deploy_id = self.assignment.deploy_id;
        let is_on_trial = |copy: &PlannedCopy| {
            copy.is_on_trial && self.releases[&copy.release].needed_in == Some(deploy_id)
        };
        let is_due =
            self.copies.iter().any(|it| Some(it.release) != successor && it.is_healthy() && !is_on_trial(it));
        if is_due {
            let steps = vec![Step::PauseForWanted, Step::Restore];
            self.begin(Origin::Changeover, wanted, steps, self.settings.clone(), None);
        }
        is_due
    }
}
