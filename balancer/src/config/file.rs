//! The top-level keys of the configuration file, and which keys may be left without a value.
//!
//! The doc comments of the keys, here and in the other structs of the file, become the tables of the manual. Their links
//! are relative to `docs/reference`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use flux_routes::compression::Compression;
use flux_routes::error_pages::ErrorPagesFile;
use flux_routes::schema::{self, RouteFile};
use flux_routes::values::BodyLimit;
use serde::Deserialize;

use super::error::Error;
use super::policies::PolicyFile;
use super::request_buffering::RequestBufferingFile;
use super::values::{GoDuration, HashKey, LogFormatName, ProbeKind, ProtocolName, RegistryType};
use super::yaml::{self, List, Spanned};
use crate::picker::Strategy;

/// The contents of the file. The first seven keys are those of the legacy Go balancer, and must keep their names.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct File {
    /// Port of a single plain HTTP listener. Default: `8080`.
    pub port: Option<u16>,
    /// One of the [strategies](load-balancing.md#strategies). Default: `adaptive`.
    pub strategy: Option<Strategy>,
    /// Registry nodes: one URL, a list, or a comma-separated string. Paths are ignored. gRPC targets such as
    /// `dns:///host:9091` are accepted, except `unix`. Use `https` for TLS. Default: `http://127.0.0.1:8081`.
    #[serde(rename = "serviceRegistryURL")]
    pub service_registry_url: Option<List<String>>,
    /// `http` or `grpc`, in any case. Accepted for compatibility; the balancer selects the protocol itself. Default:
    /// none.
    pub service_registry_type: Option<RegistryType>,
    /// Time between checks of a healthy endpoint. Default: `5s`.
    pub health_check_interval: Option<GoDuration>,
    /// Path for instances that register without one. Default: `/health`.
    pub backend_health_path: Option<String>,
    /// Time limit for one check. Default: `2s`.
    pub health_check_timeout: Option<GoDuration>,

    /// IP address of the listener on `port`. Default: `0.0.0.0`.
    pub host: Option<IpAddr>,
    /// A list of [listeners](#listeners). Cannot be combined with `port` or `host`. Default: none.
    pub listeners: Option<List<super::listeners::ListenerFile>>,
    /// [Settings](#acme) for [automatic certificates](certificates.md). Default: none.
    pub acme: Option<super::acme::AcmeFile>,
    /// Address of the [admin API](balancer.md#admin-api). Default: `127.0.0.1:8060`.
    pub admin: Option<SocketAddr>,
    /// Address of the [metrics port](prometheus.md#the-metrics-port). Default: none.
    pub metrics: Option<SocketAddr>,
    /// Identifies this balancer in logs and to the registry. Default: `balancer`.
    pub name: Option<String>,
    /// Worker threads, 1 to 1024. Default: CPU cores, at least 2.
    pub workers: Option<usize>,
    /// Batches small writes with [io_uring](balancer.md#resources) where available. Default: `true`.
    pub io_uring: Option<bool>,
    /// Directory for the [saved state](balancer.md#saved-state). Created if missing. Balancers with different names can share
    /// it. Default: in the user's state directory.
    pub state_dir: Option<PathBuf>,
    /// Consecutive successes that restore an endpoint. Default: `2`.
    pub health_check_rise: Option<u32>,
    /// Consecutive failures that remove an endpoint. A refused connection removes it at once. Default: `3`.
    pub health_check_fall: Option<u32>,
    /// List of statuses that pass. Default: `[200]`.
    pub healthy_statuses: Option<List<u16>>,
    /// Total time to receive a request's headers. Default: `10s`.
    pub header_timeout: Option<GoDuration>,
    /// Idle time between requests on a client connection. Default: `60s`.
    pub keep_alive_timeout: Option<GoDuration>,
    /// Time to connect to an endpoint, including the TLS handshake and the first HTTP/2 SETTINGS frame. Default: `2s`.
    pub connect_timeout: Option<GoDuration>,
    /// Time from the end of the request to the response headers. Does not apply to gRPC and gRPC-Web calls, Connect
    /// streams, or requests with `Accept: text/event-stream`. Default: `30s`.
    pub response_timeout: Option<GoDuration>,
    /// Longest pause while reading or writing a body, in either direction. Also applies to a tunnel whose endpoint has
    /// closed. The default is 60 s, and 15 minutes for a client that pauses a download.
    pub body_idle_timeout: Option<GoDuration>,
    /// Idle time for upgraded connections, server-sent events, gRPC and gRPC-Web calls, and Connect streams. An idle
    /// stream is not an endpoint failure. Default: `1h`.
    pub tunnel_idle_timeout: Option<GoDuration>,
    /// Longest time that an [idle connection to an endpoint](proxy.md#idle-backend-connections) is kept. Default:
    /// `30s`.
    pub upstream_idle_timeout: Option<GoDuration>,
    /// Time into a drain after which WebSockets, event streams of a GET and quiet TCP connections are closed. Other
    /// streams end at their service's [deadline](requests.md#the-deadline). Default: `10s`.
    pub reconnect_after: Option<GoDuration>,
    /// Size of the start line and headers of a request or response, 1024 to 1048576. HTTP/2 counts 32 more bytes per
    /// header. A higher value also enlarges the buffer of each transfer in progress. Default: `65536`.
    pub max_header_bytes: Option<yaml::ByteSize>,
    /// Number of headers in a request or response, 16 to 4096. Default: `128`.
    pub max_headers: Option<usize>,
    /// Concurrent streams on one client's HTTP/2 connection, 1 to 10000. The client holds further requests back until one
    /// ends, so allow for all of its long-lived gRPC streams. Default: `128`.
    pub max_concurrent_streams: Option<u32>,
    /// Time for the new process of an [upgrade](balancer.md#upgrade-in-place) to become ready. Default: `30s`.
    pub upgrade_timeout: Option<GoDuration>,
    /// Time for open requests to finish at shutdown. Default: `30s`.
    pub drain_grace: Option<GoDuration>,
    /// Client connections, divided equally among the worker threads and capped by the [open file limit](balancer.md#resources).
    /// Further connections wait in the kernel. Default: `16384`.
    pub max_connections: Option<usize>,
    /// `off`, `stdout`, `stderr` or a file path. `false`, `no` and `none` mean `off`; `true`, `on` and `-` mean
    /// `stdout`. See [access log](balancer.md#access-log). Default: `off`.
    pub access_log: Option<String>,
    /// `http`, `tcp` or `grpc`. An instance's `health-check` metadata takes precedence. Default: `http`.
    pub health_check_type: Option<ProbeKind>,
    /// Key for `consistent_hash`: `clientIp`, `header:NAME` or `cookie:NAME`. Default: `clientIp`.
    pub hash_on: Option<HashKey>,
    /// Load bound for hashing, as a percentage of the average requests in flight: 101 to 1000, or 0 for no bound.
    /// Default: 150; 0 for sessions.
    pub hash_balance_factor: Option<u32>,
    /// Signs session cookies. At least 16 bytes, or a list of such secrets. May contain `${NAME}`. Default: none.
    pub sticky_secret: Option<List<String>>,
    /// A draining instance [keeps its sticky sessions](load-balancing.md#sessions-on-a-draining-instance) and gets no
    /// new ones. Default: `false`.
    pub sticky_while_draining: Option<bool>,
    /// The sessions of a draining instance end once it has had no request for this long. Default: `5m`.
    pub sticky_drain_idle_timeout: Option<GoDuration>,
    /// DNS servers for [host names](proxy.md#host-names) and for `acme`, as `IP` or `IP:PORT`. They replace those of the system.
    /// Default: none.
    pub name_servers: Option<List<String>>,
    /// This balancer's zone. Endpoints in it are preferred. Default: none.
    pub zone: Option<String>,
    /// Percentage of the zone's weight that must be healthy to keep all traffic local. Default: `70`.
    pub zone_healthy_min: Option<u32>,
    /// Time for a new endpoint to reach its full weight. Default: `0s`.
    pub slow_start: Option<GoDuration>,
    /// How long to [keep serving instances](load-balancing.md#expired-instances) that pass their health checks, if most of
    /// a service's leases expire together. Default: `1h`.
    pub keep_expired: Option<GoDuration>,
    /// Answers the [readiness URL](balancer.md#readiness-url) on every public listener. Default: `true`.
    pub readiness_url: Option<bool>,
    /// The [floating address](hosts.md#floating-address) of this host. The balancer only reports whether the host holds it.
    /// Default: none.
    pub floating_address: Option<IpAddr>,
    /// Overrides the [ejection settings](#outlierdetection). Default: none.
    pub outlier_detection: Option<OutlierFile>,
    /// Limit on requests in flight to one endpoint. Default: none.
    pub max_requests_per_endpoint: Option<u32>,
    /// Changes how requests [wait](#queue) while all endpoints are at `maxRequestsPerEndpoint` or their service's limit.
    /// Default: none.
    pub queue: Option<QueueFile>,
    /// Enables [tracing](#tracing). Default: none.
    pub tracing: Option<Tracing>,
    /// Addresses and CIDR ranges of the [proxies](proxy.md#trusted-proxies) that may name the client. Default: `[]`.
    pub trusted_proxies: Option<List<crate::cidr::AddressRange>>,
    /// The header in which `trustedProxies` name the client. Default: `x-forwarded-for`.
    pub client_ip_header: Option<String>,
    /// Adds [`Via`](proxy.md#via) to requests and responses. Default: `false`.
    pub via: Option<bool>,
    /// Adds [debug headers](balancer.md#debug-headers) to responses on request. Default: `false`.
    pub debug_headers: Option<bool>,
    /// Adds `Server-Timing` to every response. Default: `false`.
    pub server_timing: Option<bool>,
    /// Maps service names to `http1` (the default), `h2c` or `grpc`. `"*"` covers unnamed services. See [HTTP/2
    /// backends](proxy.md#http2-backends). Default: none.
    pub protocols: Option<BTreeMap<String, ProtocolName>>,
    /// A list of [routes](routes.md). Default: [the stored routes and a default pool](routes.md#without-routes-in-the-file).
    #[serde(deserialize_with = "yaml::spanned_list")]
    pub routes: Option<Vec<Spanned<RouteFile>>>,
    /// Serves the [routes that services store](routes.md#stored-routes) in the registry. Default: on, unless the file has
    /// `routes` or `tagRoutes`.
    pub registry_routes: Option<bool>,
    /// Serves the routes in [Traefik's and Fabio's tags](routes.md#routes-from-tags). Default: none.
    pub tag_routes: Option<super::route_sources::TagRoutesFile>,
    /// `text` or `json`, for the process log on standard error. An error in the configuration at startup is always
    /// text. Default: `text`.
    pub log_format: Option<LogFormatName>,
    /// File with the tokens that the admin API requires. Default: none.
    pub admin_token_file: Option<PathBuf>,
    /// The token for the registry. May contain `${NAME}`. Cannot be combined with `registryTokenFile`. Default: none.
    pub registry_token: Option<super::secret::Secret>,
    /// File with the token for the registry. Default: none.
    pub registry_token_file: Option<PathBuf>,
    /// CA certificates that verify registry nodes, in place of the system's. Default: none.
    pub registry_ca_file: Option<PathBuf>,
    /// Client certificate for the registry. Default: none.
    pub registry_cert_file: Option<PathBuf>,
    /// Private key of `registryCertFile`. Default: none.
    pub registry_key_file: Option<PathBuf>,
    /// Addresses and CIDR ranges that instances may have. Without it, all are allowed. Default: none.
    pub upstream_networks: Option<List<crate::cidr::AddressRange>>,
    /// [Settings](#upstreamtls) for `https` instances. Default: none.
    pub upstream_tls: Option<UpstreamTlsFile>,
    /// Maps names to [access policies](policies.md), which routes refer to. Default: none.
    pub policies: Option<BTreeMap<String, Spanned<PolicyFile>>>,
    /// Largest [request body](policies.md#body-limits). Default: none.
    pub max_body_bytes: Option<BodyLimit>,
    /// Changes the [limits](#requestbuffering) of buffered request bodies. Default: none.
    pub request_buffering: Option<RequestBufferingFile>,
    /// [Compresses responses](compression.md): `true`, `false` or a block. Default: `false`.
    pub compress: Option<Compression>,
    /// [Error pages](pauses.md#error-pages): a directory, `true`, `false` or a block. Without it, only routes from the
    /// registry have a page. Default: none.
    pub error_pages: Option<ErrorPagesFile>,

    /// The path of the file, for error messages.
    #[serde(skip)]
    pub origin: String,
    #[serde(skip)]
    pub sections: Sections,
    #[serde(skip)]
    pub warnings: Vec<String>,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Tracing {
    /// `http` or `https` URL of an OTLP collector. Spans are posted to `/v1/traces`. It is required without `tracesUrl`.
    /// Default: none.
    pub endpoint: Option<String>,
    /// The complete URL to which spans are posted, in place of `endpoint`. Default: none.
    pub traces_url: Option<String>,
    /// Fraction of new traces to record, 0 to 1. Default: `0.01`.
    #[serde(default = "sample_ratio")]
    pub sample_ratio: f64,
    /// Replaces the balancer's `name` as the spans' `service.name`. Default: none.
    pub service_name: Option<String>,
    /// Map of headers to send to the collector. `${NAME}` in a value is an environment variable. Default: none.
    pub headers: Option<BTreeMap<String, super::secret::Secret>>,
    /// CA certificates that verify the collector, in place of the system's. Default: none.
    pub ca_file: Option<PathBuf>,
    /// Client certificate for mutual TLS. Default: none.
    pub cert_file: Option<PathBuf>,
    /// Private key of `certFile`. Default: none.
    pub key_file: Option<PathBuf>,
}

fn sample_ratio() -> f64 {
    0.01
}

/// The keys of `upstreamTls`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct UpstreamTlsFile {
    /// CA certificates that verify instances. Default: the system's.
    pub ca_file: Option<PathBuf>,
    /// Client certificate for mutual TLS. Default: none.
    pub cert_file: Option<PathBuf>,
    /// Private key of `certFile`. Default: none.
    pub key_file: Option<PathBuf>,
    /// Name to send in SNI and to verify. May contain `{service}`. Default: the URL's host.
    pub server_name: Option<String>,
    /// Maps service names to [their own settings](#upstreamtlsservices). Default: none.
    pub services: BTreeMap<String, TlsProfileFile>,
}

/// The keys of an entry of `upstreamTls.services`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct TlsProfileFile {
    /// CA certificates that verify this service's instances. Default: as in `upstreamTls`.
    pub ca_file: Option<PathBuf>,
    /// Client certificate. Requires `keyFile`. Default: as in `upstreamTls`.
    pub cert_file: Option<PathBuf>,
    /// Private key of `certFile`. Default: as in `upstreamTls`.
    pub key_file: Option<PathBuf>,
    /// Name to send in SNI and to verify. Default: as in `upstreamTls`.
    pub server_name: Option<String>,
}

/// The keys of `queue`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct QueueFile {
    /// Waiting requests per pool, up to 100,000. With 0, a request gets 503 at once. Default: `100`.
    pub size: Option<usize>,
    /// Longest wait. Default: `1s`.
    pub timeout: Option<GoDuration>,
}

/// The keys of `outlierDetection`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct OutlierFile {
    /// Enables [ejection](load-balancing.md#ejection). Default: `true`.
    pub enabled: Option<bool>,
    /// Period in which failures are counted: whole seconds, up to 60. Default: `10s`.
    pub window: Option<GoDuration>,
    /// Failures in the window that eject an endpoint. 0 disables this rule. Default: `5`.
    pub failures: Option<u32>,
    /// Minimum percentage of the endpoint's requests that those failures must be. Default: `1`.
    pub failure_share: Option<u32>,
    /// Failures in a row that eject an endpoint, whatever their share. 0 disables this rule. Default: `0`.
    pub consecutive_failures: Option<u32>,
    /// Counts 502, 503, 504 and gRPC `UNAVAILABLE` as failures. Default: `false`.
    pub gateway_errors: Option<bool>,
    /// Duration of the first ejection, and the increase for each further one. Default: `5s`.
    pub base_ejection: Option<GoDuration>,
    /// Duration of the longest ejection, at least `baseEjection`. The duration resets after twice this time, counted
    /// from the start of the last ejection. Default: `60s`.
    pub max_ejection: Option<GoDuration>,
    /// Percentage of endpoints that may be ejected at once. One is always allowed, but never all. Default: `50`.
    pub max_ejected: Option<u32>,
    /// Health is ignored while less than this percentage of endpoints is up. Default: `0`.
    pub panic_threshold: Option<u32>,
}

/// The parts that a file has. A reload that loses one suggests an incomplete file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sections {
    /// Whether it has `routes`, or another source of routes.
    pub routes: bool,
    /// Whether it has `listeners`.
    pub listeners: bool,
    /// Whether it has `port` or `host`.
    pub port_or_host: bool,
}

/// The keys that count as absent if they have no value, because their defaults lift no restriction. An entry also covers
/// the keys below it. Any other key without a value is an error.
const MAY_BE_BLANK: &str = "\
    port strategy serviceRegistryURL serviceRegistryType healthCheckInterval backendHealthPath healthCheckTimeout \
    admin name workers ioUring stateDir healthCheckRise healthCheckFall healthyStatuses healthCheckType \
    headerTimeout keepAliveTimeout connectTimeout responseTimeout bodyIdleTimeout tunnelIdleTimeout drainGrace \
    accessLog hashOn hashBalanceFactor zone zoneHealthyMin slowStart outlierDetection queue tracing debugHeaders \
    serverTiming logFormat protocols";

fn may_be_blank(path: &str) -> bool {
    let covers =
        |key: &str| path.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    schema::may_be_blank(path) || MAY_BE_BLANK.split(' ').any(covers)
}

const POLICY: yaml::Policy = yaml::Policy {
    may_be_blank,
    // A response body may be a script.
    may_have_variables: |path| {
        matches!(path, "stickySecret" | "registryToken" | "routes.respond.body")
            || path.starts_with("tracing.headers.")
    },
};

/// Reads the document. `listeners` may be blank only if `port` or `host` asks for a plain HTTP listener in its place.
fn read(text: &str) -> Result<yaml::Document<File>, yaml::Problem> {
    yaml::read::<File>(text, POLICY).or_else(|problem| {
        let policy =
            yaml::Policy { may_be_blank: |path| path == "listeners" || may_be_blank(path), ..POLICY };
        let has_address = |file: &File| file.port.is_some() || file.host.is_some();
        let document = yaml::read::<File>(text, policy).ok();
        document.filter(|document| document.value.as_ref().is_some_and(has_address)).ok_or(problem)
    })
}

/// Names the upgrade step if `text` has a key that only earlier releases know.
fn removed_key(text: &str) -> Option<yaml::Problem> {
    let root = yaml::parse(text).ok()??;
    let yaml::Value::Map(entries) = &*root.value else { return None };
    let entry = entries.iter().find(|entry| &*entry.key == "streamDrainTimeout")?;
    let message = "streamDrainTimeout has been removed; replace it with reconnectAfter, which leaves gRPC calls and busy \
                   TCP connections their service's --deadline";
    Some(yaml::Problem::new(entry.at, message))
}

/// Parses `text`, the contents of the file `path`.
pub fn parse(path: &str, text: &str) -> Result<File, Error> {
    let document =
        read(text).map_err(|problem| Error::in_file(path, removed_key(text).unwrap_or(problem)))?;
    let Some(file) = document.value else {
        // A failed export or a full disk leaves such a file, and the defaults lack its routes, policies and TLS.
        let message = "the file has no settings; restore it, or start the balancer without a file".to_owned();
        return Err(Error::in_file(path, yaml::Problem { at: None, message }));
    };
    let sections = Sections {
        routes: file.routes.is_some() || file.registry_routes == Some(true) || file.tag_routes.is_some(),
        listeners: file.listeners.is_some(),
        port_or_host: file.port.is_some() || file.host.is_some(),
    };
    let warnings =
        document.warnings.into_iter().map(|problem| Error::in_file(path, problem).to_string()).collect();
    Ok(File { origin: path.to_owned(), sections, warnings, ..file })
}
