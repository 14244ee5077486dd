//! Integration tests. They run the balancer binary over real sockets, against in-process backends and a fake registry.

#![allow(clippy::unwrap_used)] // A failed unwrap fails the test.

mod access_log;
mod addresses;
mod admin;
mod backend;
mod balancer;
mod barriers;
mod bodies;
mod client;
mod closing;
mod configuration;
mod connection_reuse;
mod draining_sessions;
mod endpoint_changes;
mod failures;
mod forwarding;
mod h2c;
mod header_limits;
mod http2;
mod limits;
mod listeners;
mod load_balancing;
mod mirror;
mod name_server;
mod non_ascii;
mod operation;
mod protocol;
mod registry;
mod reload;
mod rfc9113;
mod roster;
mod routes;
mod routing;
mod scripted;
mod session_cookies;
mod slow_clients;
mod smuggling;
mod syscalls;
mod traces;
mod upgrade;
