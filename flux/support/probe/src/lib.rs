//! The health check of `registryctl run`, the balancer, the SDK and the registry.
//!
//! A [`Definition`] is what an instance's record says about its check. A [`Probe`] is one check with nothing left open.
//! It opens a new connection each time, so it also tests that the instance accepts connections. The caller's [`Dial`]
//! decides which addresses and certificates are acceptable, and may allow [`KeepAlive`]. A [`Form`] makes a probe look like
//! the traffic of a route, and a [`FormSearch`] finds the form that an instance accepts.

mod definition;
mod direct;
mod exchange;
mod failure;
mod form;
mod grpc;
mod handshake;
mod idle;
mod probe;
mod redirect;
mod request;
mod search;
mod statuses;
#[cfg(test)]
mod tests;
mod unverified;

pub use self::definition::{Defaults, Definition, Endpoint, Kind, TIMEOUT_MAX, key};
pub use self::direct::Direct;
pub use self::exchange::HEAD_BYTES_MAX;
pub use self::failure::Failure;
pub use self::form::Form;
pub use self::handshake::Handshake;
pub use self::idle::{IdleConnections, KeepAlive};
pub use self::probe::{Action, Dial, Passed, Port, Probe};
pub use self::request::{FindFlaw, Http, basic_authorization};
pub use self::search::FormSearch;
pub use self::statuses::Statuses;
pub use self::unverified::Unverified;
