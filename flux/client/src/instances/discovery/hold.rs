//! Decides how long a pick waits for a service that is paused, or whose next copy is coming. Does no I/O.

use std::time::{Duration, Instant};

use flux_records::Pause;
use flux_records::wait::{Succession, WAIT_TIME_DEFAULT, next_release};

#[derive(Debug, Default)]
pub(super) struct Hold {
    /// What an operator has ordered.
    pub pause: Option<Pause>,
    /// The last callable copy that was lost, and when.
    pub vacancy: Option<(Succession, Instant)>,
    /// Whether a deploy that stops first is running.
    pub stops_first: bool,
    last_release: Option<Instant>,
}

impl Hold {
    /// Returns whether a pick that began at `began`, and has found no instance, still waits for one of these reasons.
    pub fn lasts(&self, began: Instant, now: Instant) -> bool {
        match self.pause {
            Some(Pause::Paused { max_hold_ms }) => now < began + Duration::from_millis(max_hold_ms.into()),
            Some(Pause::Stopped { .. }) => false,
            None => {
                let wait_time = self.vacancy.map_or(WAIT_TIME_DEFAULT, |(copy, _)| copy.wait_time);
                self.stops_first && now < began + wait_time
                    || self.vacancy.is_some_and(|(copy, since)| now < since + copy.wait_after_loss())
            }
        }
    }

    /// Returns when a pick that has waited, and has found an instance at `now`, may return it.
    pub fn schedule_release(&mut self, now: Instant) -> Instant {
        *self.last_release.insert(next_release(self.last_release, now))
    }

    pub fn is_stopped(&self) -> bool {
        matches!(self.pause, Some(Pause::Stopped { .. }))
    }
}
