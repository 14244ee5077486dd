//! Decides when copies that cannot overlap change places.

use super::Plan;
use super::job::{Origin, Step};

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
            let steps = vec![Step::Load, Step::Prepare, Step::Try, Step::AwaitVerdict];
            self.begin(Origin::Candidate, release, steps, self.settings.clone(), self.comparison());
        }
    }

    /// Returns to the wanted release, which is that of the job if the registry has promoted it.
    pub(super) fn end_exclusive_trial(&mut self) {
        if let Some(job) = self.job.as_mut().filter(|job| job.origin == Origin::Candidate && job.is_open()) {
            job.fail("the deploy is decided");
        }
    }
}
