//! Has the requests held while copies that cannot overlap change places, unless the running deploy does that for all hosts.

use super::job::{Origin, Step};
use super::{HostPlan, PlannedCopy};

impl HostPlan {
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

    /// Returns whether the copies must stay as they are, until the requests are held for the wanted release. Outside a job, that
    /// happens after a rollback of the registry, and on a host that has missed a deploy.
    pub(super) fn awaits_pause_for_wanted(&mut self) -> bool {
        if let Some(job) = &self.job {
            return job.is_at(Step::PauseForWanted);
        }
        let Some(release) = self.wanted.filter(|_| self.serving().is_none()) else { return false };
        let deploy_id = self.assignment.deploy_id;
        let makes_room = if self.orders.stops_old { deploy_id == 0 } else { self.wanted_needs_room() };
        // The running deploy has its own pause for its candidate.
        let is_candidate = |copy: &PlannedCopy| {
            copy.is_on_trial && self.releases[&copy.release].needed_in == Some(deploy_id)
        };
        let is_due = makes_room
            && self.copies.iter().any(|it| it.release != release && it.is_healthy() && !is_candidate(it));
        if is_due {
            let steps = vec![Step::PauseForWanted, Step::Restore];
            self.begin(Origin::Changeover, release, steps, self.settings.clone(), None);
        }
        is_due
    }
}
