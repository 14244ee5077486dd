//! The times of a site test, in nanoseconds.

use std::fmt;

pub(crate) const SECOND: u64 = 1_000_000_000;
/// Later than everything in a run, with room to add to it.
pub(crate) const NEVER: u64 = u64::MAX / 2;
/// A client gives a request up once it is late by this time.
pub(crate) const REQUEST_TIMEOUT: u64 = 20 * SECOND;
/// An operator interrupts a command after this time.
pub(crate) const COMMAND_TIMEOUT: u64 = 40 * SECOND;
/// The balancers' `reconnectAfter` and `drainGrace`.
pub(crate) const RECONNECT_AFTER: u64 = 2 * SECOND;
pub(crate) const DRAIN_GRACE: u64 = 10 * SECOND;
/// The TTL of the copies' registrations.
pub(crate) const LEASE: u64 = 10 * SECOND;

/// Formats a time as seconds.
pub(crate) struct At(pub u64);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} s", self.0 as f64 / SECOND as f64)
    }
}
