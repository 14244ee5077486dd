//! Leases. Deadlines are kept in the leader's memory and renewed by heartbeats. They are never written to the log.

mod keeper;
mod stall;

pub use self::keeper::{Beat, LeaseKeeper};
pub(crate) use self::stall::{STALL, StallDetector, TICK};
