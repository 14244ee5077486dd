//! A held lock.

use std::time::Duration;

use tokio::time::Instant;

use super::session::Session;
use crate::Error;

/// A held [`Lock`](crate::Lock), which a background task renews. Dropping it releases the lock in the background.
///
/// The guard reports a loss by this process's clock, before the registry can give the lock to another. A process or a
/// machine that is frozen or suspended cannot react in time. Only [`LockGuard::fence`] protects against that.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct LockGuard {
    session: Session,
    fence: u64,
}

impl LockGuard {
    pub(super) fn new(mut session: Session, fence: u64, min_hold: Duration) -> LockGuard {
        session.hold_until = Instant::now() + min_hold;
        LockGuard { session, fence }
    }

    /// Returns the fencing number, which is higher than that of every earlier holder. Send it with each write, to a
    /// resource that refuses a number below the highest that it has seen.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Returns the id of the session that holds the lock.
    pub fn session(&self) -> &str {
        &self.session.id
    }

    /// Returns whether the lock is still held. It makes no call, and once it has returned `false` it always does.
    pub fn is_held(&self) -> bool {
        self.session.lease.is_valid()
    }

    /// Returns the time by which the work must have stopped: nine tenths of the TTL after the last successful renewal
    /// was sent. No other client gets the lock before it, even if an operator ends the session.
    pub fn deadline(&self) -> std::time::Instant {
        self.session.lease.deadline().into_std()
    }

    /// Waits until the deadline passes or the registry reports the end of the session. Returns the reason, with
    /// [`Code::LeaseLost`](crate::Code::LeaseLost). This method is cancel-safe.
    pub async fn lost(&self) -> Error {
        self.in_doubt(Duration::ZERO).await
    }

    /// Like [`LockGuard::lost`], but returns `margin` before the deadline, for work that needs time to stop. Keep
    /// `margin` below half of the TTL, or it may return between two successful renewals.
    pub async fn in_doubt(&self, margin: Duration) -> Error {
        self.session.lease.running_out(margin).await
    }

    /// Releases the lock. The next waiter gets it at once, or after the [minimum hold](crate::Lock::min_hold). If the
    /// call fails, the lock expires after its TTL. Releasing a lost lock is not an error.
    pub async fn release(self) -> Result<(), Error> {
        self.session.end().await
    }

    /// Like [`LockGuard::release`], without the minimum hold. Use it if the work could not start.
    pub async fn release_now(mut self) -> Result<(), Error> {
        self.session.hold_until = Instant::now();
        self.release().await
    }
}
