//! Replaces a copy that hangs. A *substitute* of the same release starts beside it, and the hung copy drains only once the
//! substitute serves. Stopping it first would turn a slow database into an outage.
//!
//! The drained copy is then *spared* for a while, because it may only be busy with work that no request waits for.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use flux_records::supervision::CopyState::{Ready, Stopping};
use flux_records::supervision::{HANGS_PERIOD, HealthReport};

use super::copies::Goal;
use super::{Action, Dismissal, Plan, PlannedCopy, Role};

/// How long a substitute must serve before the hung copy drains. If the cause is overload, the substitute falls silent within
/// this time too, and the relieved copy responds again.
pub(super) const SUBSTITUTE_HOLD: Duration = Duration::from_secs(12);

/// The first and the longest pause between two attempts in one slot. It doubles with each, and starts anew after [`CALM`]
/// without one.
pub(super) const ATTEMPT_PAUSES: (Duration, Duration) = (Duration::from_secs(5), Duration::from_mins(5));
const CALM: Duration = Duration::from_mins(15);

/// What the continuing health checks of a copy have found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// What the registry is told.
    pub report: HealthReport,
    /// Since when it has owed a response, if that is overdue.
    pub silent_since: Option<Instant>,
}

/// Whether a hung copy keeps running after its drain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sparing {
    NotAsked,
    /// See [`Plan::spared`].
    Spared,
    /// It has been released, or has exited.
    Over,
}

/// The attempts of one supervisor.
#[derive(Default)]
pub(super) struct Hangs {
    attempt: Option<Attempt>,
    /// When the last attempt in each slot has ended, and the pause that follows it.
    pauses: BTreeMap<u32, (Instant, Duration)>,
    /// When copies were replaced, oldest first.
    replaced: VecDeque<Instant>,
    has_lost_registry: bool,
}

#[derive(Clone, Copy)]
struct Attempt {
    slot: u32,
    hung: u64,
    /// The hung copy's [`Health::silent_since`], which changes with any response.
    silent_since: Option<Instant>,
    substitute: u64,
    ready_since: Option<Instant>,
}

impl Hangs {
    pub fn has_attempt(&self) -> bool {
        self.attempt.is_some()
    }

    pub fn involves(&self, id: u64) -> bool {
        self.attempt.is_some_and(|attempt| [attempt.hung, attempt.substitute].contains(&id))
    }

    pub fn replaced(&self) -> u32 {
        self.replaced.len() as u32
    }
}

impl PlannedCopy {
    fn silent_since(&self) -> Option<Instant> {
        self.health.as_ref()?.silent_since
    }

    pub(super) fn is_failing(&self) -> bool {
        self.health.as_ref().is_some_and(|health| health.report.failure.is_some())
    }

    pub(super) fn is_spared(&self) -> bool {
        self.sparing == Sparing::Spared
    }

    fn is_among(&self, ids: &[String]) -> bool {
        self.health.as_ref().is_some_and(|health| ids.contains(&health.report.id))
    }
}

impl Plan {
    /// Notes the result of a copy's health checks. Repeat it for as long as the copy is silent, because
    /// [`Plan::wake_at`] does not cover hangs.
    pub fn checked(&mut self, id: u64, health: Health) {
        if let Some(copy) = self.copies.iter_mut().find(|copy| copy.id == id) {
            copy.health = Some(health);
        }
    }

    /// Notes that a hung copy has drained and is deregistered, and keeps running until [`Action::Release`] at the latest. Neither
    /// a deploy nor the next attempt waits for it.
    pub fn spared(&mut self, id: u64) {
        let waits = |copy: &&mut PlannedCopy| copy.is_dismissed && copy.sparing == Sparing::NotAsked;
        if let Some(copy) = self.copies.iter_mut().find(|copy| copy.id == id).filter(waits) {
            copy.sparing = Sparing::Spared;
        }
    }

    /// Releases all but the oldest spared copy of each slot. If copies cannot overlap, `makes_room` releases that one too.
    pub(super) fn release_spared(&mut self, makes_room: bool) {
        let mut slots = BTreeSet::new();
        for copy in self.copies.iter_mut().filter(|copy| copy.is_spared()) {
            if makes_room || !slots.insert(copy.slot) {
                copy.sparing = Sparing::Over;
                self.actions.push(Action::Release(copy.id));
            }
        }
    }

    /// Notes whether the last call to the registry has failed. The assignment may then be outdated.
    pub fn set_lost_registry(&mut self, has_lost: bool) {
        self.hangs.has_lost_registry = has_lost;
    }

    /// Returns how long a copy must be silent to be replaced, if any is.
    pub(super) fn hang_time(&self) -> Option<Duration> {
        let policy = self.settings.hang_policy.filter(|policy| policy.is_explicit || self.can_overlap())?;
        Some(policy.after)
    }

    /// Returns whether two copies can run in one slot.
    pub fn can_overlap(&self) -> bool {
        !self.profile().stop_first && !self.settings.has_fixed_port
    }

    pub(super) fn replace_hung(&mut self, now: Instant) {
        while self.hangs.replaced.pop_front_if(|at| now >= *at + HANGS_PERIOD).is_some() {}
        match self.hangs.attempt {
            Some(attempt) => self.advance_attempt(attempt, now),
            None => self.begin_attempt(now),
        }
    }

    /// Returns whether a deploy, a reload or a task is in progress, which decides on the copies by itself.
    fn is_changing(&self) -> bool {
        self.assignment.deploy_id != 0
            || self.job.is_some()
            || self.orders.task.is_some()
            || self.orders.stops_old
    }

    fn has_been_silent(&self, copy: &PlannedCopy, now: Instant) -> bool {
        copy.is_failing()
            && copy.silent_since().zip(self.hang_time()).is_some_and(|(since, time)| now >= since + time)
    }

    fn begin_attempt(&mut self, now: Instant) {
        let has_extra_copy = self.copies.iter().any(|copy| copy.is_dismissed && !copy.is_spared());
        if has_extra_copy || self.is_changing() || self.hangs.has_lost_registry {
            return;
        }
        let is_hung = |copy: &&PlannedCopy| {
            Some(copy.release) == self.wanted
                && copy.is_healthy()
                && self.has_been_silent(copy, now)
                && copy.is_among(&self.orders.stalled)
                && self.hangs.pauses.get(&copy.slot).is_none_or(|(ended, pause)| now >= *ended + *pause)
        };
        let Some(hung) = self.copies.iter().filter(is_hung).min_by_key(|copy| copy.silent_since()) else {
            return;
        };
        let PlannedCopy { id, release, slot, .. } = *hung;
        let silent_since = hung.silent_since();
        if !self.can_overlap() {
            return self.end_attempt(slot, Some((id, Dismissal::Hung)), now);
        }
        self.start(
            &Goal { release, copies: 1, role: Role::Substitute, comparison: None, stops_first: false },
            slot,
        );
        self.hangs.attempt =
            Some(Attempt { slot, hung: id, silent_since, substitute: self.last_id, ready_since: None });
    }

    fn advance_attempt(&mut self, mut attempt: Attempt, now: Instant) {
        let live = |id: u64| self.copies.iter().find(|copy| copy.id == id && copy.is_live());
        let (Some(hung), Some(substitute)) = (live(attempt.hung), live(attempt.substitute)) else {
            // The one that is left keeps the slot.
            return self.end_attempt(attempt.slot, None, now);
        };
        let is_ready = substitute.state == Ready;
        let has_served = is_ready && now >= *attempt.ready_since.get_or_insert(now) + SUBSTITUTE_HOLD;
        let is_sound = !substitute.is_failing() && substitute.silent_since().is_none();
        let must_end = self.is_changing() || Some(hung.release) != self.wanted || !self.can_overlap();
        let has_registry = !self.hangs.has_lost_registry;
        let loser = if hung.silent_since() != attempt.silent_since || hung.is_among(&self.orders.working) {
            Some((substitute.id, Dismissal::Unneeded))
        } else if is_sound && ((must_end && is_ready) || (has_served && has_registry)) {
            Some((hung.id, Dismissal::Hung))
        } else if must_end {
            Some((substitute.id, Dismissal::Unneeded))
        } else if has_registry
            && self.has_been_silent(substitute, now)
            && !substitute.is_among(&self.orders.working)
        {
            Some((substitute.id, Dismissal::AlsoSilent))
        } else {
            None
        };
        match loser {
            Some(_) => self.end_attempt(attempt.slot, loser, now),
            None => self.hangs.attempt = Some(attempt),
        }
    }

    fn end_attempt(&mut self, slot: u32, loser: Option<(u64, Dismissal)>, now: Instant) {
        let recent = self.hangs.pauses.get(&slot).copied().filter(|(ended, _)| now < *ended + CALM);
        let pause = recent.map_or(ATTEMPT_PAUSES.0, |(_, pause)| ATTEMPT_PAUSES.1.min(pause * 2));
        self.hangs.pauses.insert(slot, (now, pause));
        self.hangs.attempt = None;
        let Some((id, why)) = loser else { return };
        self.hangs.replaced.extend((why == Dismissal::Hung).then_some(now));
        if let Some(copy) = self.copies.iter_mut().find(|copy| copy.id == id) {
            copy.state = Stopping;
            copy.detail.clear();
            copy.is_dismissed = true;
            self.actions.push(Action::Dismiss { id, why });
        }
    }
}
