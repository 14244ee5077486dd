//! Lets a new supervisor continue with the copies of the one that it replaces.

use std::time::Instant;

use flux_records::supervision::CopyState::Ready;

use super::{Cause, Load, Plan, PlannedCopy, Role, Sparing, Start};

impl Plan {
    /// Returns whether the ready copies are all that another plan must know to continue.
    pub fn is_at_rest(&self) -> bool {
        self.assignment.deploy_id == 0
            && self.job.is_none()
            && !self.hangs.has_attempt()
            && self.orders.task.is_none()
            && self.copies.iter().all(|copy| copy.state == Ready && !copy.is_on_trial)
            && (self.wanted.is_none() || self.serving().is_some())
    }

    /// Adds a loaded release with a ready copy in each of `slots`. Call it before the first [`Plan::actions`].
    pub fn adopt(&mut self, version: &str, is_wanted: bool, slots: &[u32], now: Instant) -> Vec<Start> {
        let release = self.add_release(version, Cause::Start);
        let added = self.release_mut(release);
        (added.load, added.has_run, added.needed_in) = (Load::Done { has_same_image: false }, true, Some(0));
        (self.has_started, self.was_ready) = (true, true);
        if is_wanted {
            self.wanted = Some(release);
        }
        let mut starts = Vec::new();
        for &slot in slots {
            self.last_id += 1;
            let (id, version) = (self.last_id, version.to_owned());
            self.copies.push(PlannedCopy {
                id,
                release,
                slot,
                state: Ready,
                detail: String::new(),
                healthy_since: Some(now),
                is_on_trial: false,
                is_exclusive: false,
                can_resume: false,
                sparing: Sparing::NotAsked,
                health: None,
                is_dismissed: false,
            });
            starts.push(Start {
                id,
                release,
                version,
                generation: 0,
                slot,
                role: Role::First,
                stops_first: false,
                comparison: None,
            });
        }
        starts
    }
}
