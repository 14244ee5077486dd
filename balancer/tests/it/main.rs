//! Integration tests. They run the balancer binary over real sockets, against in-process backends and a fake registry.

#![allow(clippy::unwrap_used)] // A failed unwrap fails the test.
#![cfg_attr(
    not(feature = "system-tests"),
    allow(dead_code, reason = "helpers are shared with the system tests")
)]

mod access_log;
mod adaptive;
mod addresses;
mod admin;
mod admin_token;
mod allowed_networks;
mod backend;
mod balancer;
mod barriers;
mod client;
mod closing;
mod compression;
mod configuration;
mod connection_reuse;
mod deadlines;
mod default_pool;
mod deploys;
mod endpoint_changes;
mod error_pages;
mod forward_auth;
mod forwarding;
mod h2c;
mod header_limits;
mod health_checks;
mod http2;
mod internal;
mod limits;
mod listeners;
mod load_balancing;
mod mirror;
mod name_server;
mod non_ascii;
mod operation;
mod pauses;
mod policies;
mod private_connections;
mod protocol;
mod registry;
mod registry_routes;
mod registry_tls;
mod request_buffering;
mod rfc9113;
mod routes;
mod routing;
mod scripted;
mod session_cookies;
mod site;
mod smuggling;
mod tag_routes;
mod tcp;
mod tcp_drains;
mod tls_backend;
mod traces;
mod upstream_tls;
mod version_telemetry;
mod waits;

#[cfg(feature = "system-tests")]
mod bodies;
#[cfg(feature = "system-tests")]
mod differential;
#[cfg(feature = "system-tests")]
mod draining_sessions;
#[cfg(feature = "system-tests")]
mod failures;
#[cfg(feature = "system-tests")]
mod reload;
mod repetitions;
#[cfg(feature = "system-tests")]
mod slow_clients;
#[cfg(feature = "system-tests")]
mod splice;
#[cfg(feature = "system-tests")]
mod state_dir;
mod syscalls;
#[cfg(feature = "system-tests")]
mod systemd;
#[cfg(feature = "system-tests")]
mod unknown_length;
mod upgrade;
