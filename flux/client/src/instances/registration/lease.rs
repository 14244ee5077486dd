//! Schedules heartbeats and re-registration. Does no I/O and takes the time as an argument.

use std::time::Duration;

use tokio::time::Instant;

use crate::nodes::backoff::Backoff;

#[cfg(test)]
mod tests;

/// Backoff after a failed heartbeat. It is short, because two more attempts must fit within the TTL.
const HEARTBEAT_RETRY: Backoff = Backoff { base: Duration::from_millis(200), cap: Duration::from_secs(1) };

/// Backoff after a failed registration. Many instances can lose their leases at once, so retries must spread out.
pub(crate) const REGISTER_RETRY: Backoff =
    Backoff { base: Duration::from_millis(100), cap: Duration::from_secs(5) };

/// The client's view of a lease.
#[derive(Clone, Debug)]
pub(crate) struct Lease {
    ttl: Duration,
    /// The fencing token, or `None` once the registry has reported the lease lost.
    reg_rev: Option<u64>,
    /// The send time of the last acknowledged heartbeat. The lease lasts at least `ttl` from then.
    renewed_at: Instant,
    /// When the next step is due.
    next_at: Instant,
    /// Consecutive failures.
    failures: u32,
}

/// The next request to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Renew the lease.
    Beat { reg_rev: u64 },
    /// Register the instance again.
    Register,
}

impl Lease {
    /// Creates the lease for an acknowledged registration that was sent at `sent_at`.
    pub(crate) fn registered(
        ttl: Duration,
        reg_rev: u64,
        sent_at: Instant,
        rng: &mut fastrand::Rng,
    ) -> Lease {
        let next_at = sent_at + interval(ttl, rng);
        Lease { ttl, reg_rev: Some(reg_rev), renewed_at: sent_at, next_at, failures: 0 }
    }

    /// Returns the next step and when it is due.
    pub(crate) fn due(&self) -> (Instant, Step) {
        let step = self.reg_rev.map_or(Step::Register, |reg_rev| Step::Beat { reg_rev });
        (self.next_at, step)
    }

    /// Records that the heartbeat sent at `sent_at` was acknowledged.
    pub(crate) fn renewed(&mut self, sent_at: Instant, rng: &mut fastrand::Rng) {
        (self.renewed_at, self.failures) = (sent_at, 0);
        self.next_at = sent_at + interval(self.ttl, rng);
    }

    /// Records that the registry reported the lease lost.
    pub(crate) fn lost(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        (self.reg_rev, self.failures) = (None, 1);
        self.next_at = now + REGISTER_RETRY.wait(self.failures, rng);
    }

    /// Records that the last step failed. The fencing token is kept until the registry rejects it, because a new or
    /// recovered leader renews every lease.
    pub(crate) fn failed(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        self.failures += 1;
        let retry = if self.reg_rev.is_some() { HEARTBEAT_RETRY } else { REGISTER_RETRY };
        self.next_at = now + retry.wait(self.failures, rng);
    }

    /// Returns whether the lease is certainly still valid.
    pub(crate) fn is_held(&self, now: Instant) -> bool {
        self.reg_rev.is_some() && now < self.renewed_at + self.ttl
    }

    /// Returns the fencing token, or `None` if the lease is lost.
    pub(crate) fn reg_rev(&self) -> Option<u64> {
        self.reg_rev
    }

    /// Returns the heartbeat timeout, which ends when the next heartbeat is due.
    pub(crate) fn heartbeat_timeout(&self) -> Duration {
        (self.ttl / 3).max(Duration::from_secs(1))
    }
}

/// Returns a third of the TTL, minus up to 10% jitter to spread out instances that started together.
fn interval(ttl: Duration, rng: &mut fastrand::Rng) -> Duration {
    (ttl / 3).mul_f64(1.0 - rng.f64() / 10.0)
}
