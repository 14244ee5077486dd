//! The deadlines of sessions and lock delays during one term, and when to record the time that they have left. Does no I/O.

use std::{collections::BTreeMap, time::Duration};

use registry_catalog::keys::Timer;
use tokio::time::Instant;

#[cfg(test)]
mod tests;

/// A session is overdue after two fifths of its lifetime without a renewal. Clients renew three times in a lifetime. A
/// native session is overdue after this time at the latest, because the SDK renews it at least every 10 s.
const OVERDUE_AFTER_MAX: Duration = Duration::from_secs(15);

/// The range of the time between two records of a timer. Within it, that time is a quarter of what the timer has run in
/// this term, so a short term makes progress and a long one writes little.
const RECORD_INTERVAL_MIN: Duration = Duration::from_secs(1);
const RECORD_INTERVAL_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Deadlines(BTreeMap<Timer, State>);

#[derive(Clone, Copy)]
enum State {
    Running(Running),
    /// Its expiry may be in the log, so nothing can extend it.
    Expired,
}

#[derive(Clone, Copy)]
struct Running {
    deadline: Instant,
    /// When this leader started the timer, or last renewed it.
    started: Instant,
    /// When its remaining time is next recorded.
    record_at: Instant,
    record: Record,
}

/// What the catalog has of a timer's remaining time, or may get from a proposal in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record {
    None,
    /// It is from after the last renewal.
    Valid,
    /// It is from before a renewal. The next leader would end the session early.
    Outdated,
}

/// A timer of the catalog.
pub(super) struct Listed {
    pub timer: Timer,
    pub length: Duration,
    /// Whether it is a session that was not created through Consul's API.
    pub is_native: bool,
    /// The catalog's record of its remaining time.
    pub remaining: Option<Duration>,
}

/// A record to propose.
pub(super) struct Due {
    pub timer: Timer,
    pub remaining: Duration,
    before: Record,
}

impl Running {
    fn renewed(lifetime: Duration, is_native: bool, now: Instant) -> Running {
        let overdue_after = lifetime * 2 / 5;
        let record_at = now + if is_native { overdue_after.min(OVERDUE_AFTER_MAX) } else { overdue_after };
        Running { deadline: now + lifetime, started: now, record_at, record: Record::None }
    }
}

impl Deadlines {
    /// Starts those of `timers` that are new, and forgets all others. `are_inherited` if an earlier leader has run them.
    pub fn sync(&mut self, timers: Vec<Listed>, are_inherited: bool, now: Instant) {
        let with_state = |Listed { timer, length, is_native, remaining }| {
            let start = || {
                let mut running = Running::renewed(remaining.unwrap_or(length), is_native, now);
                running.record = remaining.map_or(Record::None, |_| Record::Valid);
                // The last renewal of an inherited session may be long ago, and this term may be short.
                if are_inherited || !matches!(timer, Timer::Session(_)) {
                    running.record_at = now + RECORD_INTERVAL_MIN;
                }
                State::Running(running)
            };
            let state = self.0.get(&timer).copied().unwrap_or_else(start);
            (timer, state)
        };
        self.0 = timers.into_iter().map(with_state).collect();
    }

    /// Lets `timer` run for at least `lifetime`, and returns the state of its record. Returns `None` if it has expired.
    pub fn renew(
        &mut self,
        timer: Timer,
        lifetime: Duration,
        is_native: bool,
        now: Instant,
    ) -> Option<Record> {
        let mut renewed = Running::renewed(lifetime, is_native, now);
        let State::Running(current) = self.0.entry(timer).or_insert(State::Running(renewed)) else {
            return None;
        };
        renewed.deadline = renewed.deadline.max(current.deadline);
        renewed.record = if current.record == Record::None { Record::None } else { Record::Outdated };
        *current = renewed;
        Some(renewed.record)
    }

    /// Extends the sessions by `stall`, in which they could not be renewed, and expires the timers that are then due.
    pub fn tick(&mut self, now: Instant, stall: Duration) {
        for (timer, state) in &mut self.0 {
            let State::Running(running) = state else { continue };
            if let Timer::Session(_) = timer {
                running.deadline += stall;
                running.record_at += stall;
            }
            if running.deadline <= now {
                *state = State::Expired;
            }
        }
    }

    pub fn expired(&self) -> impl Iterator<Item = &Timer> {
        self.0.iter().filter(|(_, state)| matches!(state, State::Expired)).map(|(timer, _)| timer)
    }

    /// Returns up to `most` records that are due. They count as committed from now on.
    pub fn take_due(&mut self, most: usize, now: Instant) -> Vec<Due> {
        let due = self.running().filter(|(_, running)| running.record_at <= now).take(most);
        let take = |(timer, running): (&Timer, &mut Running)| {
            running.record_at =
                now + ((now - running.started) / 4).clamp(RECORD_INTERVAL_MIN, RECORD_INTERVAL_MAX);
            let before = std::mem::replace(&mut running.record, Record::Valid);
            Due { timer: timer.clone(), remaining: running.deadline.saturating_duration_since(now), before }
        };
        due.map(take).collect()
    }

    /// Notes that the records of [`Deadlines::take_due`] were refused before they reached the log.
    pub fn refused(&mut self, records: &[Due]) {
        for due in records.iter().filter(|due| due.before == Record::None) {
            self.removed(&due.timer);
        }
    }

    /// Returns `timer` if it has a record, and other timers whose record is outdated, up to `most` in all.
    pub fn outdated_with(&mut self, timer: &Timer, most: usize) -> Vec<Timer> {
        if !matches!(self.0.get(timer), Some(State::Running(running)) if running.record != Record::None) {
            return Vec::new();
        }
        let others =
            self.running().filter(|(other, running)| running.record == Record::Outdated && *other != timer);
        std::iter::once(timer).chain(others.map(|(other, _)| other)).take(most).cloned().collect()
    }

    /// Notes that the catalog has no record of `timer`.
    pub fn removed(&mut self, timer: &Timer) {
        if let Some(State::Running(running)) = self.0.get_mut(timer) {
            running.record = Record::None;
        }
    }

    fn running(&mut self) -> impl Iterator<Item = (&Timer, &mut Running)> {
        self.0.iter_mut().filter_map(|(timer, state)| match state {
            State::Running(running) => Some((timer, running)),
            State::Expired => None,
        })
    }
}
