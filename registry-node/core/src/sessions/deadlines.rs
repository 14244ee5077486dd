//! The deadlines of sessions and lock delays during one term. Does no I/O.

use std::{collections::BTreeMap, time::Duration};

use registry_catalog::keys::Timer;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct Deadlines(BTreeMap<Timer, State>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Until(Instant),
    /// Its expiry may be in the log, so nothing can extend it.
    Expired,
}

impl Deadlines {
    /// Starts those of `timers` that are new, and forgets all others.
    pub fn sync(&mut self, timers: Vec<(Timer, Duration)>, now: Instant) {
        let with_state = |(timer, length): (Timer, Duration)| {
            let state = self.0.get(&timer).copied().unwrap_or(State::Until(now + length));
            (timer, state)
        };
        self.0 = timers.into_iter().map(with_state).collect();
    }

    /// Lets `timer` run at least until `deadline`. Returns `false` if it has expired.
    pub fn renew(&mut self, timer: Timer, deadline: Instant) -> bool {
        let State::Until(current) = self.0.entry(timer).or_insert(State::Until(deadline)) else {
            return false;
        };
        *current = deadline.max(*current);
        true
    }

    /// Extends the sessions by `stall`, in which they could not be renewed, and expires the timers that are then due.
    pub fn tick(&mut self, now: Instant, stall: Duration) {
        for (timer, state) in &mut self.0 {
            let State::Until(deadline) = state else { continue };
            if let Timer::Session(_) = timer {
                *deadline += stall;
            }
            if *deadline <= now {
                *state = State::Expired;
            }
        }
    }

    pub fn expired(&self) -> impl Iterator<Item = &Timer> {
        self.0.iter().filter(|(_, state)| **state == State::Expired).map(|(timer, _)| timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renewals_and_stalls_extend_a_session_until_it_expires() {
        let (start, seconds, session) = (Instant::now(), Duration::from_secs, Timer::Session("a".into()));
        let timers = vec![(session.clone(), seconds(10)), (Timer::Wait(1), seconds(15))];
        let mut deadlines = Deadlines::default();
        deadlines.sync(timers.clone(), start);
        assert!(deadlines.renew(session.clone(), start + seconds(15)));
        deadlines.sync(timers, start + seconds(9));
        deadlines.tick(start + seconds(16), seconds(2));
        assert!(deadlines.expired().eq([&Timer::Wait(1)]));
        deadlines.tick(start + seconds(17), Duration::ZERO);
        assert!(!deadlines.renew(session, start + seconds(27)));
        deadlines.sync(Vec::new(), start);
        assert_eq!(deadlines.expired().count(), 0);
    }
}
