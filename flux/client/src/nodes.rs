//! How a call reaches a node: credentials, transports, the choice of the node, and retries.

pub(crate) mod access_failures;
pub(crate) mod backoff;
pub(crate) mod credentials;
pub(crate) mod failover;
pub(crate) mod home;
pub(crate) mod latency;
pub(crate) mod leader_hint;
pub(crate) mod network;
pub(crate) mod positions;
pub(crate) mod protocol;
pub(crate) mod survey;
pub(crate) mod transport;
