//! Starts and stops copies until they are those that the plan wants.

use std::collections::BTreeSet;
use std::time::Instant;

use flux_records::supervision::{
    CopyState::{Ready, Starting, Stopping},
    Profile,
};

use super::{Action, Comparison, Plan, PlannedCopy, Role, Sparing, Start};

/// A release that should run, and how its copies start.
pub(super) struct Goal {
    pub release: u64,
    pub copies: u32,
    pub role: Role,
    pub comparison: Option<Comparison>,
    /// Whether the copies of all other releases must end first.
    pub stops_first: bool,
}

impl Plan {
    pub(super) fn reconcile(&mut self, now: Instant) {
        self.choose_candidate();
        let new = self.replacement_goal().or_else(|| self.candidate_goal());
        let stops_old = self.orders.stops_old || new.as_ref().is_some_and(|goal| goal.stops_first);
        if stops_old && self.candidate != self.wanted {
            // Requests will wait for the old release, so it gets a fresh attempt without a pause.
            self.setbacks.clear();
        }
        let wanted = self.wanted.filter(|_| !stops_old && !self.is_delayed());
        self.stop_others([wanted, new.as_ref().map(|goal| goal.release)], stops_old);
        if let Some(release) = wanted {
            let Profile { copies, stop_first: stops_first, .. } = *self.profile();
            let role = if self.has_fallback() { Role::Replacement } else { Role::First };
            self.fill(&Goal { release, copies, role, comparison: None, stops_first }, now);
        }
        // A host that starts during a deploy first brings up what a rollback needs. Otherwise the candidate does not wait,
        // because it may be the fix for a version that never becomes healthy.
        let is_joining = wanted.map(|id| &self.releases[&id]).is_some_and(|it| {
            !it.has_run && it.needed_in == Some(self.assignment.deploy_id) && self.setbacks.is_empty()
        });
        let waits = self.candidate.is_some() && (is_joining || self.rejected.is_some());
        if let Some(goal) = new.filter(|_| !waits) {
            self.fill(&goal, now);
        }
    }

    fn candidate_goal(&self) -> Option<Goal> {
        Some(Goal {
            release: self.candidate.filter(|_| !self.makes_own_room())?,
            copies: self.profile().copies,
            role: Role::Replacement,
            comparison: self.comparison(),
            stops_first: self.orders.stops_old || self.profile().stop_first,
        })
    }

    /// Stops the copies that neither belong to the releases in `kept` nor stand in for them.
    fn stop_others(&mut self, kept: [Option<u64>; 2], stops_old: bool) {
        let makes_room = stops_old || self.wanted_needs_room();
        let is_serving = self.serving().is_some();
        for at in 0..self.copies.len() {
            let copy = &self.copies[at];
            let stands_in = copy.is_healthy() && !copy.is_on_trial && (!is_serving || self.is_standby(copy));
            if !copy.is_live() || kept.contains(&Some(copy.release)) || stands_in && !makes_room {
                continue;
            }
            let copy = &mut self.copies[at];
            copy.can_resume = copy.state == Ready && !self.settings.profile.worker;
            (copy.state, copy.detail) = (Stopping, String::new());
            self.actions.push(Action::Stop { id: copy.id, force: makes_room || copy.is_exclusive });
        }
        self.release_spared(makes_room);
    }

    /// Starts the missing copies of `goal`. The first starts alone, because a program may migrate its data when it starts.
    fn fill(&mut self, goal: &Goal, now: Instant) {
        let (release, is_wanted) = (goal.release, self.wanted == Some(goal.release));
        let is_blocked =
            self.copies.iter().any(|it| it.release != release && (goal.stops_first || it.is_exclusive));
        let count = if self.releases[&release].has_run { goal.copies.max(1) } else { 1 };
        let can_overlap = self.can_overlap();
        for slot in 0..count {
            let is_due = !is_wanted || self.setbacks.get(&slot).is_none_or(|it| it.retry_at <= now);
            // A copy that is still ending may hold its port or its files, unless another has already run beside it.
            let occupies = |copy: &&mut PlannedCopy| {
                (copy.release, copy.slot) == (release, slot) && !(copy.is_dismissed && can_overlap)
            };
            if let Some(copy) = self.copies.iter_mut().find(occupies) {
                if copy.can_resume && !is_blocked {
                    (copy.state, copy.healthy_since, copy.can_resume) = (Starting, None, false);
                    copy.health = None;
                    self.actions.push(Action::Resume(copy.id));
                }
            } else if is_due && self.load(release) && !is_blocked {
                self.start(goal, slot);
            }
        }
    }

    pub(super) fn start(&mut self, goal: &Goal, slot: u32) {
        self.last_id += 1;
        let Goal { release, role, stops_first, .. } = *goal;
        let (id, is_on_trial) = (self.last_id, self.wanted != Some(release));
        self.has_started |= !is_on_trial;
        self.copies.push(PlannedCopy {
            id,
            release,
            slot,
            state: Starting,
            detail: String::new(),
            healthy_since: None,
            is_on_trial,
            is_exclusive: is_on_trial && stops_first,
            can_resume: false,
            sparing: Sparing::NotAsked,
            health: None,
            is_dismissed: false,
        });
        let needs_baseline = self.orders.checks_first;
        let comparison = goal.comparison.clone().map(|it| Comparison { needs_baseline, ..it });
        let version = self.releases[&release].version.clone();
        let generation = self
            .orders
            .next
            .as_ref()
            .filter(|_| self.candidate == Some(release))
            .map_or(0, |it| it.generation);
        self.actions.push(Action::Start(Start {
            id,
            release,
            version,
            generation,
            slot,
            role,
            stops_first,
            comparison,
        }));
    }

    /// Returns the checks of the running deploy or restart.
    pub(super) fn comparison(&self) -> Option<Comparison> {
        let (checks, allow_status_change) = (self.orders.checks.clone(), self.orders.allow_status_change);
        (!self.orders.is_rollback).then_some(Comparison {
            checks,
            allow_status_change,
            ..Comparison::default()
        })
    }

    /// Returns whether `release` has as many ready copies as `profile` asks for.
    pub(super) fn is_ready(&self, release: u64, profile: &Profile) -> bool {
        let ready = self.copies.iter().filter(|copy| copy.release == release && copy.state == Ready);
        BTreeSet::from_iter(ready.map(|copy| copy.slot)).len() >= profile.copies.max(1) as usize
    }

    /// Returns whether a copy of an earlier release serves in place of the wanted one.
    pub(super) fn has_fallback(&self) -> bool {
        let mut earlier = self.copies.iter().filter(|it| Some(it.release) != self.wanted && !it.is_on_trial);
        earlier.any(|copy| copy.is_healthy() && !self.is_standby(copy))
    }

    /// Returns the copy to which the old ports of `slot` lead. A copy on trial counts only if no other may run beside it.
    pub fn current_copy(&self, slot: u32) -> Option<u64> {
        let serves = |copy: &&PlannedCopy| {
            let is_chosen = !copy.is_on_trial || copy.is_exclusive;
            copy.slot == slot && copy.is_healthy() && is_chosen && !self.is_standby(copy)
        };
        let rank =
            |copy: &&PlannedCopy| (copy.is_failing(), copy.state != Ready, Some(copy.release) != self.wanted);
        self.copies.iter().filter(serves).min_by_key(rank).map(|copy| copy.id)
    }

    /// Returns whether the first start waits for `--before-deploy`.
    pub fn is_delayed(&self) -> bool {
        self.orders.delays_start && !self.has_started
    }

    fn is_standby(&self, copy: &PlannedCopy) -> bool {
        let release = &self.releases[&copy.release];
        !release.is_superseded && self.orders.standby.as_ref() == Some(&release.version)
    }
}
