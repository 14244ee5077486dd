//! Waiting for a condition, with a deadline.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The deadline for operations that have no guaranteed time bound. It allows for a heavily loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of one check. `true`, `Some` and `Ok` end the wait. The last `Err` is shown if the wait times out.
pub trait Outcome {
    /// What the wait returns.
    type Value;

    /// Returns the value, or the text to append to the message of a timeout.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| format!(": {seen}"))
    }
}

/// Polls `check` until it succeeds. Panics with the condition `what` after `limit`.
pub async fn eventually<O: Outcome>(
    what: &str,
    limit: Duration,
    mut check: impl AsyncFnMut() -> O,
) -> O::Value {
    let began = Instant::now();
    loop {
        if let Some(value) = conclude(what, began, limit, check().await) {
            return value;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Like [`eventually`], within [`TIMEOUT`].
pub async fn until<O: Outcome>(what: &str, check: impl AsyncFnMut() -> O) -> O::Value {
    eventually(what, TIMEOUT, check).await
}

/// Like [`eventually`], but blocks the thread.
pub fn eventually_blocking<O: Outcome>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> O,
) -> O::Value {
    let began = Instant::now();
    loop {
        if let Some(value) = conclude(what, began, limit, check()) {
            return value;
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn conclude<O: Outcome>(what: &str, began: Instant, limit: Duration, outcome: O) -> Option<O::Value> {
    let check_deadline =
        |seen| assert!(began.elapsed() < limit, "timed out after {limit:?} waiting until {what}{seen}");
    outcome.into_result().map_err(check_deadline).ok()
}
