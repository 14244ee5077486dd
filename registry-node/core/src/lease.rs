//! Leases. Deadlines are kept in the leader's memory and renewed by heartbeats. They are never written to the log.

mod keeper;

pub use self::keeper::{Beat, LeaseKeeper};
pub(crate) use self::keeper::{STALL, TICK};
