//! Has the kernel continue this process at a deadline, so that it ends its program in time even after a SIGSTOP.

use std::time::Duration;

use nix::sys::signal::{SigEvent, SigevNotify, Signal};
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;

/// It has no timer if the kernel has refused one.
pub(crate) struct Alarm(Option<Timer>);

impl Alarm {
    pub fn new() -> Alarm {
        let event = SigEvent::new(SigevNotify::SigevSignal { signal: Signal::SIGCONT, si_value: 0 });
        Alarm(Timer::new(ClockId::CLOCK_MONOTONIC, event).ok())
    }

    /// Replaces the deadline.
    pub fn set(&mut self, left: Duration) {
        if let Some(timer) = &mut self.0 {
            // It fails only for a time that is out of range.
            let _ = timer.set(Expiration::OneShot(left.into()), TimerSetTimeFlags::empty());
        }
    }
}
