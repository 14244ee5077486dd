//! Exponential backoff with jitter.

use std::time::Duration;

#[cfg(test)]
mod tests;

/// A delay that doubles with each failure, up to a cap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    /// The first delay, before jitter.
    pub(crate) base: Duration,
    /// The maximum delay, before jitter.
    pub(crate) cap: Duration,
}

/// Returns the pause of a background task after `failures` consecutive failed calls, counted from 1.
pub fn retry_pause(failures: u32) -> Duration {
    const BACKGROUND: Backoff = Backoff { base: Duration::from_millis(100), cap: Duration::from_secs(2) };
    BACKGROUND.wait(failures, &mut fastrand::Rng::new())
}

/// Returns the timeout of a background task's next call, which is longer if its last call has failed.
pub(crate) fn retry_timeout(usual: Duration, failures: u32) -> Duration {
    if failures == 0 { usual } else { 2 * usual }
}

impl Backoff {
    /// Returns the delay after `failures` consecutive failures, counted from 1. Jitter scales it to between 50% and
    /// 100%, so that clients that failed together do not retry together.
    pub(crate) fn wait(self, failures: u32, rng: &mut fastrand::Rng) -> Duration {
        let doubled = self.base.saturating_mul(2u32.saturating_pow(failures.saturating_sub(1)));
        doubled.min(self.cap).mul_f64(0.5 + rng.f64() / 2.0)
    }
}

/// Limits logging to the 1st, 2nd, 4th, 8th and so on of a series of consecutive failures.
pub(crate) fn should_log(failures: u32) -> bool {
    failures.is_power_of_two()
}
