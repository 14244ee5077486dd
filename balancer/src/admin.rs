//! The admin server: liveness, readiness, metrics, the endpoint and route views, drain, reload and a status page.
//!
//! With `adminTokenFile`, only the probes, the OpenAPI document and the static files of the page are open.

mod api;
mod auth;
mod examples;
pub(crate) mod metrics_port;
mod openapi;
mod origin;
mod paced;
mod page;
mod problem;
mod query;
mod response;
mod route_view;
mod server;
mod state;
mod views;

#[cfg(test)]
mod tests;

pub(crate) use server::serve;
pub use state::Admin;
