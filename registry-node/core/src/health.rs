//! The checks of instances that were registered through Consul's API.
//!
//! The catalog replicates the health of each check, and only the leader changes it. `deadlines` decides when a TTL check
//! is missed and when a critical instance is removed. `keeper` applies reports and deadlines and proposes the changes.
//! `probes` is the interface of the task that runs HTTP and TCP checks.

mod deadlines;
mod keeper;
mod message;
mod probes;

pub use self::probes::{Probe, ProbeKey, Probes};
pub(crate) use self::{
    deadlines::has_deadlines,
    keeper::CheckKeeper,
    message::{CheckCall, Report},
};
