//! A host's node and balancer: checking the host for them, and starting, reloading and restarting units.

pub(crate) mod balancer;
pub(crate) mod checks;
pub(crate) mod internal;
pub(crate) mod libraries;
pub(crate) mod reloaded;
pub(crate) mod running;
pub(crate) mod start;
pub(crate) mod turn;
