//! The admin server: liveness, readiness, metrics, the endpoint and route views, drain, reload and a status page.
//!
//! It has no authentication, so its port must not be reachable from untrusted networks.

mod api;
mod origin;
mod problem;
mod query;
mod response;
mod server;
mod state;
mod views;

#[cfg(test)]
mod tests;

pub(crate) use server::serve;
pub use state::Admin;
