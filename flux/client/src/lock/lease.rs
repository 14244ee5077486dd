//! How long a session is certain to last, by this process's clock. Does no I/O.
//!
//! The registry counts a TTL from when a renewal arrives. The lease counts less, from when the renewal was sent.

#[cfg(test)]
mod tests;

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::{Code, Error};

/// Clones share the state. A lease that is over never becomes valid again.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    /// Nine tenths of the TTL. The rest allows for clocks that run at different rates, and for the holder's reaction.
    length: Duration,
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    deadline: Instant,
    /// Whether the registry has reported the end of the session.
    has_ended: bool,
    /// The failure of the last renewal.
    failure: Option<Error>,
}

impl State {
    /// The clock is read under the state's lock, so a renewal cannot undo a loss that a reader has seen.
    fn remaining(&self) -> Duration {
        if self.has_ended { Duration::ZERO } else { self.deadline.saturating_duration_since(Instant::now()) }
    }

    fn error(&self) -> Error {
        let message = match &self.failure {
            _ if self.has_ended => "the session was ended, or its key was deleted".to_owned(),
            Some(failure) => format!("the session was not renewed in time: {failure}"),
            None => "the session was not renewed in time".to_owned(),
        };
        Error::new(Code::LeaseLost, message)
    }
}

impl Lease {
    pub(super) fn new(ttl: Duration, sent: Instant) -> Lease {
        let length = ttl - ttl / 10;
        Lease {
            length,
            state: watch::Sender::new(State { deadline: sent + length, has_ended: false, failure: None }),
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.state.borrow().deadline
    }

    pub(super) fn is_valid(&self) -> bool {
        !self.state.borrow().remaining().is_zero()
    }

    /// Returns whether more than half of the lease remains.
    pub(super) fn is_fresh(&self) -> bool {
        self.state.borrow().remaining() > self.length / 2
    }

    /// Records a successful renewal that was first sent at `sent`.
    pub(super) fn renew(&self, sent: Instant) {
        self.state.send_modify(|state| {
            if !state.remaining().is_zero() {
                (state.deadline, state.failure) = (state.deadline.max(sent + self.length), None);
            }
        });
    }

    pub(super) fn record_failure(&self, error: Error) {
        self.state.send_modify(|state| state.failure = Some(error));
    }

    /// Records that the registry no longer has the session, and returns the error for its holder.
    pub(super) fn end(&self) -> Error {
        self.state.send_modify(|state| state.has_ended = true);
        self.state.borrow().error()
    }

    /// Waits until at most `margin` remains, and returns the reason.
    pub(super) async fn running_out(&self, margin: Duration) -> Error {
        self.wait(margin, |state| (state.remaining() <= margin).then(|| state.error())).await
    }

    /// Waits until more than half of the lease remains. Fails if it is over first.
    pub(super) async fn fresh(&self) -> Result<(), Error> {
        let check = |state: &State| match state.remaining() {
            Duration::ZERO => Some(Err(state.error())),
            remaining => (remaining > self.length / 2).then_some(Ok(())),
        };
        self.wait(Duration::ZERO, check).await
    }

    /// Calls `check` after each change, and `margin` before the deadline, until it returns a value.
    async fn wait<T>(&self, margin: Duration, check: impl Fn(&State) -> Option<T>) -> T {
        let mut changes = self.state.subscribe();
        loop {
            if let Some(result) = check(&changes.borrow_and_update()) {
                return result;
            }
            let _ = timeout_at(self.deadline() - margin, changes.changed()).await;
        }
    }
}
