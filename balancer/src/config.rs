//! Reads flags, environment variables and the configuration file into a validated [`Config`].
//!
//! Precedence: flag, then environment, then file, then default. Unknown keys are errors, because an ignored, misspelt
//! timeout would only be noticed during an outage.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use flux_config::yaml;

use self::listeners::Listener;
use crate::control::record::Probe;
use crate::control::state;
use crate::picker;
use crate::pool::{AllowedNetworks, TlsSettings};
use crate::route::{Features, Routes};
use crate::telemetry::access::Sink;
use crate::telemetry::trace;

pub mod acme;
mod args;
mod digests;
mod error;
mod features;
mod file;
mod forwarding;
pub mod listeners;
mod load_balancing;
mod paths;
mod policies;
mod registry;
mod request_buffering;
mod resolve;
mod route_sources;
mod routes;
mod secret;
mod security;
mod source;
mod state_dir;
mod summary;
mod tcp;
mod traces;
mod values;

pub use flux_input::duration;

pub use args::Args;
pub use error::Error;
pub use file::Sections;
pub use request_buffering::RequestBuffering;
pub use security::Credentials;
pub use source::{Loaded, Source, Task};
pub use state_dir::StateDir;
// For the test modules, which import `super::*`.
#[cfg(test)]
use {
    self::{args::Flags, file::parse, resolve::resolve},
    crate::{picker::Strategy, route},
};

#[cfg(test)]
mod input_tests;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod spelling_tests;
#[cfg(test)]
mod tests;

/// The validated configuration of the process.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name of this balancer.
    pub name: String,
    /// The client listeners. Never empty.
    pub listeners: Vec<Listener>,
    /// The settings for automatic certificates, if they are enabled.
    pub acme: Option<acme::Settings>,
    /// The address of the admin server.
    pub admin: SocketAddr,
    /// The address of the metrics port, if there is one.
    pub metrics: Option<SocketAddr>,
    /// The file with the tokens of the admin API, if it requires one.
    pub admin_token_file: Option<PathBuf>,
    /// Registry nodes, as full URLs.
    pub registry: Vec<String>,
    /// The token and the TLS files for the registry.
    pub credentials: Credentials,
    /// The addresses that instances may have.
    pub upstream_networks: AllowedNetworks,
    /// The TLS settings for `https` instances.
    pub upstream_tls: TlsSettings,
    /// The format of the process log.
    pub log_format: flux_runtime::LogFormat,
    /// The default load-balancing settings.
    pub load_balancing: picker::Settings,
    /// The number of worker threads.
    pub workers: usize,
    /// Whether workers try to use io_uring to batch writes into fewer system calls.
    pub io_uring: bool,
    /// The directory that caches the endpoints.
    pub state_dir: StateDir,
    /// The directory and the limits for buffered request bodies.
    pub request_buffering: RequestBuffering,
    /// The file that holds the id of the process that serves requests.
    pub pid_file: Option<PathBuf>,
    /// How long the new process of an upgrade may take to become ready.
    pub upgrade_timeout: Duration,
    /// Settings for active and passive health checks.
    pub health: state::Policy,
    /// The DNS servers for the host names of instances, or empty for those of the system.
    pub name_servers: Vec<SocketAddr>,
    /// The timeout of one probe.
    pub probe_timeout: Duration,
    /// The probe type for instances that do not specify one.
    pub probe_method: Probe,
    /// The HTTP status codes that pass a probe.
    pub probe_statuses: Vec<u16>,
    /// Limits of the data path.
    pub limits: Limits,
    /// The destination of the access log, if it is enabled.
    pub access_log: Option<Sink>,
    /// The diagnostic headers that responses carry.
    pub debug_config: DebugHeaders,
    /// The tracing settings, if tracing is enabled.
    pub tracing: Option<trace::Settings>,
    /// The compiled routes and the upstream protocol of each service.
    pub routes: Arc<Routes>,
    /// The policies, and the top-level values of the optional features of routes.
    pub features: Features,
    /// A human-readable summary line for each configured route.
    pub route_lines: Vec<String>,
    /// A hash of each key of the file that all hosts should have in common.
    pub digests: BTreeMap<String, String>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
}

impl Config {
    /// Returns a builder of this balancer's registry client.
    pub fn registry_client(&self) -> flux_client::Builder {
        self.credentials.apply(flux_client::Client::builder(self.registry.clone()).name(self.name.clone()))
    }
}

/// Selects the diagnostic headers that are added to responses.
#[derive(Clone, Copy, Debug, Default)]
pub struct DebugHeaders {
    /// Report the route, endpoint, attempts and pool age if the request has `x-balancer-debug: 1`.
    pub debug_headers: bool,
    /// Add `Server-Timing` to every response.
    pub server_timing: bool,
}

/// Process-wide limits of the data path. [`crate::route::Limits`] holds the per-route ones. Every
/// wait is bounded.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum time from the start of a connection, or the first byte of a request, to the end of the request head.
    /// Keeps a slow client from holding a connection.
    pub header_timeout: Duration,
    /// Maximum idle time between requests on a client connection.
    pub keep_alive: Duration,
    /// The timeout for a connection to an endpoint, including its TLS handshake.
    pub connect_timeout: Duration,
    /// How long an idle upstream connection is kept. Shorter than the usual server timeout, so that the balancer closes
    /// first.
    pub upstream_idle: Duration,
    /// Idle connections kept per endpoint and worker.
    pub upstream_idle_max: usize,
    /// Maximum client connections. Further connections wait in the kernel's accept queue.
    pub connections_max: usize,
    /// Maximum size of a request or response head. Read buffers are at least this large.
    pub buffer_bytes_max: usize,
    /// Maximum number of fields in a request or response head.
    pub fields_max: usize,
    /// Maximum concurrent streams on one client's HTTP/2 connection.
    pub streams_max: u32,
    /// The time that requests in flight get to finish during a shutdown.
    pub drain_grace: Duration,
    /// Whether a response of 502, 503 or 504 counts as a failure of its endpoint.
    pub gateway_failures: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            header_timeout: Duration::from_secs(10),
            keep_alive: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(2),
            upstream_idle: Duration::from_secs(30),
            upstream_idle_max: 256,
            connections_max: 16_384,
            buffer_bytes_max: 64 * 1024,
            fields_max: balancer_http1::FIELDS_MAX,
            // Browsers expect about 100.
            streams_max: 128,
            drain_grace: Duration::from_secs(30),
            gateway_failures: false,
        }
    }
}
