//! A coarse, per-thread clock. Timeouts count from it, which saves a request several reads of the system clock.

use std::cell::Cell;
use std::time::Instant;

thread_local! {
    /// The result of this thread's last [`refresh`], or `None` while its deadlines do not tick.
    static CACHED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the cached time. A worker refreshes it for each request and on each tick of its deadlines.
pub fn now() -> Instant {
    CACHED.get().unwrap_or_else(Instant::now)
}

/// Reads the system clock, updates the cached time and returns it.
pub fn refresh() -> Instant {
    let now = Instant::now();
    CACHED.set(CACHED.get().and(Some(now)));
    now
}

/// Sets whether [`now`] may return the cached time. The caller must then [`refresh`] it regularly.
pub fn set_cached(is_cached: bool) {
    CACHED.set(is_cached.then(Instant::now));
}
