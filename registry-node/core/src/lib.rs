//! A registry node without its client API and command line.
//!
//! [`registry`] has the use cases. It replicates writes through [`consensus`], which applies committed entries to the
//! catalog held by [`watch`]. [`lease`] expires the instances that stop sending heartbeats.

pub mod begun;
pub mod config;
pub mod consensus;
pub mod latest;
pub mod lease;
pub mod metrics;
pub mod registry;
pub mod scope;
pub mod watch;
