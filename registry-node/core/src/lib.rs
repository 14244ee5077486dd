//! A registry node without its client API and command line.
//!
//! [`registry`] has the use cases. It replicates writes through [`consensus`], which applies committed entries to the
//! catalog held by [`watch`]. [`lease`] expires the instances that stop sending heartbeats, [`health`] keeps
//! the deadlines of checks, and `deploys` serves the barriers. [`access`] decides what a caller may do, and `audit`
//! records what it did.

pub mod access;
mod audit;
mod cause;
pub mod config;
pub mod consensus;
mod deploys;
mod error;
pub mod health;
pub mod lease;
pub mod metrics;
pub mod ordered_watch;
pub mod protocol_detect;
pub mod registry;
pub mod sim_context;
pub mod watch;
