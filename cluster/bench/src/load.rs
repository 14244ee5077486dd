//! A closed-loop load generator: each caller sends its next call when the previous one returns.

use std::time::Duration;

use tokio::{task::JoinSet, time::Instant};
use tonic::Status;

use super::report::quantile;

/// The results of one measurement window.
#[derive(Debug, Default)]
pub(crate) struct Window {
    /// The length of the window.
    pub seconds: f64,
    /// The number of failed calls.
    pub failed: usize,
    /// The first failure.
    pub first_error: Option<String>,
    /// The latency of each successful call in milliseconds, unsorted.
    pub millis: Vec<f64>,
}

impl Window {
    /// Returns the number of successful calls per second.
    pub fn rate(&self) -> f64 {
        self.millis.len() as f64 / self.seconds
    }

    /// Returns the `share` quantile of the latency, in milliseconds.
    pub fn quantile(&self, share: f64) -> f64 {
        quantile(&self.millis, share)
    }

    /// Fails if any call failed or none succeeded, because the rate would be meaningless.
    pub fn require_success(self, what: &str) -> anyhow::Result<Self> {
        match &self.first_error {
            Some(error) => anyhow::bail!("{what}: {} calls failed; first error: {error}", self.failed),
            None if self.millis.is_empty() => anyhow::bail!("{what}: no call completed"),
            None => Ok(self),
        }
    }
}

/// A client that makes one call at a time.
pub(crate) trait Caller: Send + 'static {
    /// Makes a call for item `nth` and waits for the response.
    fn call(&mut self, nth: u64) -> impl Future<Output = Result<(), Status>> + Send;
}

/// The unmeasured warm-up, as a fraction of the window. It lets connections open and queues fill.
const WARM_UP: f64 = 0.15;

/// Runs all callers in a closed loop, with random item numbers below `below`. Counts the calls that complete within the
/// window.
pub(crate) async fn closed_loop<D: Caller>(clients: Vec<D>, below: u64, window: Duration) -> Window {
    let begin = Instant::now() + window.mul_f64(WARM_UP);
    let end = begin + window;
    let mut callers = JoinSet::new();
    for mut caller in clients {
        callers.spawn(async move {
            let mut result = Window::default();
            loop {
                let sent = Instant::now();
                if sent >= end {
                    return result;
                }
                let response = caller.call(fastrand::u64(..below)).await;
                let now = Instant::now();
                match response {
                    Ok(()) if now >= begin && now < end => {
                        result.millis.push((now - sent).as_secs_f64() * 1e3);
                    }
                    Ok(()) => {}
                    Err(status) => {
                        result.failed += 1;
                        result.first_error.get_or_insert_with(|| explain(&status));
                        if result.failed > FAILURES_MAX {
                            return result;
                        }
                    }
                }
            }
        });
    }
    let mut total = Window { seconds: window.as_secs_f64(), ..Window::default() };
    while let Some(result) = callers.join_next().await {
        let Ok(result) = result else { continue };
        total.failed += result.failed;
        total.first_error = total.first_error.or(result.first_error);
        total.millis.extend(result.millis);
    }
    total
}

/// A caller stops after this many failures, because the server is evidently down.
const FAILURES_MAX: usize = 100;

/// Formats a gRPC status on one line.
pub(crate) fn explain(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}
