//! A coarse, per-thread clock. Timeouts count from it, which saves a request several reads of the system clock.

use std::cell::Cell;
use std::time::Instant;

thread_local! {
    /// The result of this thread's last [`refresh`].
    static CACHED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the cached time. A worker refreshes it for each request and on each tick of its deadlines.
pub fn now() -> Instant {
    CACHED.get().unwrap_or_else(refresh)
}

/// Reads the system clock, caches the result and returns it.
pub fn refresh() -> Instant {
    let now = Instant::now();
    CACHED.set(Some(now));
    now
}
