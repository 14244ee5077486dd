//! A registry node without its client API and command line.
//!
//! [`registry`] has the use cases. It replicates writes through [`consensus`], which applies committed entries to the
//! catalog held by [`watch`]. [`lease`] expires the instances that stop sending heartbeats, [`health`] keeps
//! the deadlines of checks, `sessions` those of locks, and `leader` answers the calls that only the leader can. [`access`]
//! decides what a caller may do, and `audit` records what it did.

pub mod access;
mod audit;
mod cause;
pub mod config;
pub mod consensus;
mod error;
pub mod health;
mod leader;
pub mod lease;
pub mod metrics;
pub mod ordered_watch;
pub mod protocol_detect;
pub mod registry;
mod sessions;
pub mod sim_context;
pub mod watch;
