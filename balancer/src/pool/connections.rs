//! The TCP connections of an endpoint, as far as its drain depends on them.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use super::clock::clock_ms;

/// The last part of a drain, in which a busy connection closes as soon as the server has sent last.
const CLOSING_TIME: Duration = Duration::from_secs(5);

/// How long after a new connection another one is expected.
const NEXT_CONNECTION_TIME: Duration = Duration::from_secs(5);

/// How much an endpoint's TCP connections are used.
#[derive(Default)]
pub struct ConnectionUse {
    /// The number of connections that are not idle.
    busy: AtomicU32,
    /// When the last one was opened, or 0.
    opened_ms: AtomicU32,
}

impl ConnectionUse {
    /// Records a new connection.
    pub fn record_open(&self, now: Instant) {
        self.opened_ms.store(clock_ms(now).max(1), Ordering::Relaxed);
    }

    /// Counts a connection as busy until the result is dropped.
    pub fn count_busy(&self) -> BusyConnection<'_> {
        self.busy.fetch_add(1, Ordering::Relaxed);
        BusyConnection(self)
    }

    /// Whether a connection is busy, or new ones keep arriving.
    pub fn is_in_use(&self, now: Instant) -> bool {
        let opened_ms = self.opened_ms.load(Ordering::Relaxed);
        // A worker's clock may be slightly ahead of `now`.
        let age_ms = clock_ms(now).wrapping_sub(opened_ms).cast_signed().unsigned_abs();
        self.busy.load(Ordering::Relaxed) > 0
            || opened_ms > 0 && Duration::from_millis(age_ms.into()) < NEXT_CONNECTION_TIME
    }
}

/// See [`ConnectionUse::count_busy`].
pub struct BusyConnection<'a>(&'a ConnectionUse);

impl Drop for BusyConnection<'_> {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The times of a drain for TCP connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrainTimes {
    /// From then on, a busy connection closes as soon as the server has sent last.
    pub closing: Instant,
    /// Every connection ends then.
    pub deadline: Instant,
}

impl DrainTimes {
    /// Describes a drain that began at `since` and may last for `time`. A short one closes in its second half.
    pub fn new(since: Instant, time: Duration) -> DrainTimes {
        DrainTimes { closing: since + (time - CLOSING_TIME.min(time / 2)), deadline: since + time }
    }
}

/// A drain during which new connections would have to wait for the next copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldDrain {
    /// Its times, which also apply to the connections that it admits.
    pub times: DrainTimes,
    /// Whether those connections still go to the draining endpoint instead.
    pub admits_connections: bool,
}
