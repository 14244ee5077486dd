//! The clock on which endpoints and their connections store times in atomics.

use std::sync::LazyLock;
use std::time::Instant;

use crate::adaptive::Micros;

/// The common time base of all latencies, so that endpoints can be compared. Set before the first endpoint is created.
pub(super) static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the milliseconds since `EPOCH`. Wraps after 49 days, which [`Latency`](super::latency::Latency) tolerates.
pub(super) fn clock_ms(now: Instant) -> u32 {
    now.saturating_duration_since(*EPOCH).as_millis() as u32
}

/// Returns `now` on the clock of the endpoints' vitals.
pub fn clock_micros(now: Instant) -> Micros {
    now.saturating_duration_since(*EPOCH).as_micros() as Micros + 1
}
