//! The right to stay registered: deadlines in the leader's memory, renewed by heartbeats, never in the log.

mod keeper;

pub use self::keeper::{Beat, LeaseKeeper};
