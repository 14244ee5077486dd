//! What the registry's leader decides about deploys. Does no I/O.
//!
//! [`engine`] advances the deploys. It reads the balancers' acknowledgements from [`barriers`], and their counts of requests
//! from [`traffic`]. All three live in the leader's memory, so a new leader starts with nothing. What must survive that is in
//! the table `deploys`, which [`registry_catalog::deploys`] applies on every node. From the same memory, [`host_states`] and
//! [`service_states`] derive what operators see. [`jobs`] gives the runs of scheduled jobs to supervisors.

pub mod barriers;
mod cause;
pub mod engine;
pub mod host_states;
pub mod jobs;
pub mod service_states;
pub mod traffic;
