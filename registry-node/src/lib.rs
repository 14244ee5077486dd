//! The registry server: command line, startup, the gRPC and REST API, and the offline commands.
//!
//! A registration passes from `http` and `api` to [`registry_core`], which replicates it with Raft, makes it durable in
//! [`registry_storage`] and applies it to the [`registry_catalog`]. `offline` works on the data directory of a stopped node.
//! `adapters` serves the APIs of Consul and Eureka, and DNS. `checks` runs the HTTP and TCP health checks of instances.

mod adapters;
mod api;
mod checks;
mod cli;
mod config;
mod exit_code;
mod hosts;
mod http;
mod offline;
mod renewal;
mod run;
#[cfg(test)]
mod tidy;

#[doc(hidden)]
pub use api::router;
pub use cli::Args;
#[doc(hidden)]
pub use http::connection::Connection;
pub use run::main;
