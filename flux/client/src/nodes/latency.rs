//! Measures how long each node takes to respond, so that timeouts grow for a slow node and stay short for a silent one.
//!
//! Only something that arrives is evidence: a handshake, a response or a message. A timeout alone lengthens nothing here.
//! A pending DNS lookup counts too, because a resolver waits 5 s for a silent name server before it asks the next. So does the
//! first login of a tunnel.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use crate::nodes::leader_hint::Node;

/// A node that responds within this time is not slow, and the usual timeouts apply.
const SLOW_FROM: Duration = Duration::from_millis(250);

/// The highest estimate. A response that has waited for the end of an outage says little about the next one.
const ESTIMATE_MAX: Duration = Duration::from_secs(5);

/// The highest estimate that delays a failover, until a later response confirms it. A node that has stalled once may be
/// about to fail.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(1);

/// An estimate is forgotten if nothing confirms it for this long.
const ESTIMATE_LIFETIME: Duration = Duration::from_secs(30);

/// The round trips of a first call: TCP, TLS, HTTP/2, the probe and the call, and one to spare.
const ROUND_TRIPS_MAX: u32 = 6;

/// A node that is serving a watch or a response body sends data at least this often.
pub(crate) const STREAM_INTERVAL: Duration = Duration::from_secs(1);

/// A node that is not slow counts as dead after this long without such data.
pub(crate) const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a pending DNS lookup or login raises the estimate.
const PENDING_STEP: Duration = Duration::from_millis(500);

/// The response times of all nodes that a client has contacted.
#[derive(Debug, Default)]
pub(crate) struct Latencies(Mutex<HashMap<Node, Arc<Latency>>>);

/// The response time of one node.
#[derive(Debug, Default)]
pub(crate) struct Latency(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// `None` unless the node is slow.
    slow: Option<Slow>,
    /// When data last arrived on an HTTP/2 connection.
    heard_at: Option<Instant>,
    /// When a DNS lookup was last found to be pending.
    resolving_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Slow {
    estimate: Duration,
    /// The part of it that two responses in succession have shown.
    confirmed: Duration,
    /// When the estimate last jumped. The requests that were open then may all have waited for the same stall.
    jumped_at: Instant,
    updated_at: Instant,
}

impl Latencies {
    pub(crate) fn of(&self, node: &Node) -> Arc<Latency> {
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.get(node).cloned().unwrap_or_else(|| Arc::clone(nodes.entry(node.clone()).or_default()))
    }

    /// Returns the highest [`Latency::allowance`].
    pub(crate) fn allowance(&self) -> Duration {
        let nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        nodes.values().map(|latency| latency.allowance()).max().unwrap_or_default()
    }
}

impl Latency {
    /// Records a response that took `elapsed`, of which the node may have waited on purpose for up to `held`.
    pub(crate) fn record(&self, elapsed: Duration, held: Duration) {
        let estimate = self.estimate();
        if elapsed < estimate {
            self.set(elapsed.max(estimate / 4), elapsed);
        } else {
            self.raise(elapsed.saturating_sub(held));
        }
    }

    /// Records that a response takes at least `least`.
    pub(crate) fn raise(&self, least: Duration) {
        if least >= SLOW_FROM {
            let estimate = self.estimate();
            if least >= estimate / 2 {
                self.set(least.max(estimate), least);
            }
        }
    }

    /// Awaits a lookup of the node's host name, and raises the estimate while it is pending.
    pub(crate) async fn during_lookup<T>(&self, lookup: impl Future<Output = T>) -> T {
        while_pending(lookup, |elapsed| {
            self.lock().resolving_at = Some(Instant::now());
            self.raise(elapsed);
        })
        .await
    }

    /// Returns whether a connection is waiting for a slow DNS lookup.
    pub(crate) fn is_resolving(&self) -> bool {
        self.lock().resolving_at.is_some_and(|at| at.elapsed() < 2 * PENDING_STEP)
    }

    /// Records the arrival of data on an HTTP/2 connection.
    pub(crate) fn hear(&self) {
        self.lock().heard_at = Some(Instant::now());
    }

    /// Returns when data last arrived on an HTTP/2 connection, or `earliest` if that is later.
    pub(crate) fn heard_at(&self, earliest: Instant) -> Instant {
        self.lock().heard_at.map_or(earliest, |heard_at| heard_at.max(earliest))
    }

    /// Returns how long to wait for one response: `usual`, or twice the response time if that is longer.
    pub(crate) fn timeout(&self, usual: Duration) -> Duration {
        usual.max(2 * self.failover_estimate())
    }

    /// Returns how long to wait for the next data of a stream, which may first need a new connection.
    pub(crate) fn idle_timeout(&self) -> Duration {
        STREAM_IDLE_TIMEOUT.max(STREAM_INTERVAL + 4 * self.failover_estimate())
    }

    /// Returns the time to add to the timeout of a whole call. It is zero unless the node is slow.
    pub(crate) fn allowance(&self) -> Duration {
        ROUND_TRIPS_MAX * self.estimate()
    }

    fn estimate(&self) -> Duration {
        self.slow().map_or(Duration::ZERO, |slow| slow.estimate)
    }

    fn failover_estimate(&self) -> Duration {
        self.slow().map_or(Duration::ZERO, |slow| slow.estimate.min(slow.confirmed.max(UNCONFIRMED_MAX)))
    }

    fn slow(&self) -> Option<Slow> {
        self.lock().slow.filter(|slow| slow.updated_at.elapsed() < ESTIMATE_LIFETIME)
    }

    /// Sets the estimate after a response that has taken `elapsed`.
    fn set(&self, estimate: Duration, elapsed: Duration) {
        let (estimate, now) = (rounded(estimate.min(ESTIMATE_MAX)), Instant::now());
        let (confirmed, jumped_at) = match self.slow() {
            None => (Duration::ZERO, now),
            Some(old) => {
                let confirmed = if now - old.jumped_at >= elapsed { old.estimate } else { old.confirmed };
                (confirmed.min(estimate), if estimate > 2 * old.estimate { now } else { old.jumped_at })
            }
        };
        self.lock().slow =
            (estimate >= SLOW_FROM).then_some(Slow { estimate, confirmed, jumped_at, updated_at: now });
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Awaits `work`, and calls `step` at intervals with the time that has elapsed.
pub(crate) async fn while_pending<T>(work: impl Future<Output = T>, step: impl Fn(Duration)) -> T {
    let (began, mut work) = (Instant::now(), pin!(work));
    loop {
        match timeout(PENDING_STEP, &mut work).await {
            Ok(result) => return result,
            Err(_) => step(began.elapsed()),
        }
    }
}

/// Rounds up to 10 ms, for a time that errors show.
pub(crate) fn rounded(time: Duration) -> Duration {
    Duration::from_millis((time.as_micros() as u64).div_ceil(10_000) * 10)
}

/// Awaits `work` until the time that `end` returns, which may become later meanwhile.
pub(crate) async fn until<T>(end: impl Fn() -> Instant, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    loop {
        match timeout_at(end(), &mut work).await {
            Ok(value) => return Some(value),
            Err(_) if end() <= Instant::now() => return None,
            Err(_) => {}
        }
    }
}
