//! The top-level keys of the configuration file, and which keys may be left without a value.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::Deserialize;

use super::error::Error;
use super::values::{GoDuration, HashKey, LogFormatName, ProbeKind, ProtocolName, RegistryType};
use super::yaml::{self, Spanned};
use crate::picker::Strategy;

/// The contents of the file. The first seven keys are those of the legacy Go balancer, and must keep their names.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct File {
    pub port: Option<u16>,
    pub strategy: Option<Strategy>,
    #[serde(rename = "serviceRegistryURL")]
    pub service_registry_url: Option<Vec<String>>,
    pub service_registry_type: Option<RegistryType>,
    pub health_check_interval: Option<GoDuration>,
    pub backend_health_path: Option<String>,
    pub health_check_timeout: Option<GoDuration>,

    pub host: Option<IpAddr>,
    pub listeners: Option<Vec<super::listeners::ListenerFile>>,
    pub admin: Option<SocketAddr>,
    pub name: Option<String>,
    pub workers: Option<usize>,
    pub io_uring: Option<bool>,
    pub state_dir: Option<PathBuf>,
    pub health_check_rise: Option<u32>,
    pub health_check_fall: Option<u32>,
    pub healthy_statuses: Option<Vec<u16>>,
    pub header_timeout: Option<GoDuration>,
    pub keep_alive_timeout: Option<GoDuration>,
    pub connect_timeout: Option<GoDuration>,
    pub response_timeout: Option<GoDuration>,
    pub body_idle_timeout: Option<GoDuration>,
    pub tunnel_idle_timeout: Option<GoDuration>,
    pub upstream_idle_timeout: Option<GoDuration>,
    pub stream_drain_timeout: Option<GoDuration>,
    pub max_header_bytes: Option<yaml::ByteSize>,
    pub max_headers: Option<usize>,
    pub upgrade_timeout: Option<GoDuration>,
    pub drain_grace: Option<GoDuration>,
    pub max_connections: Option<usize>,
    pub access_log: Option<String>,
    pub health_check_type: Option<ProbeKind>,
    pub hash_on: Option<HashKey>,
    pub hash_balance_factor: Option<u32>,
    pub sticky_secret: Option<Vec<String>>,
    pub sticky_while_draining: Option<bool>,
    pub sticky_drain_idle_timeout: Option<GoDuration>,
    pub name_servers: Option<Vec<String>>,
    pub zone: Option<String>,
    pub zone_healthy_min: Option<u32>,
    pub slow_start: Option<GoDuration>,
    pub outlier_detection: Option<OutlierFile>,
    pub max_requests_per_endpoint: Option<u32>,
    pub queue: Option<QueueFile>,
    pub tracing: Option<Tracing>,
    pub trusted_proxies: Option<Vec<crate::cidr::AddressRange>>,
    pub client_ip_header: Option<String>,
    pub via: Option<bool>,
    pub debug_headers: Option<bool>,
    pub server_timing: Option<bool>,
    pub protocols: Option<BTreeMap<String, ProtocolName>>,
    pub routes: Option<Vec<Spanned<super::schema::RouteFile>>>,
    pub log_format: Option<LogFormatName>,
    pub admin_token_file: Option<PathBuf>,
    pub registry_token: Option<super::secret::Secret>,
    pub registry_token_file: Option<PathBuf>,
    pub registry_ca_file: Option<PathBuf>,
    pub registry_cert_file: Option<PathBuf>,
    pub registry_key_file: Option<PathBuf>,
    pub upstream_networks: Option<Vec<crate::cidr::AddressRange>>,
    pub upstream_tls: Option<UpstreamTlsFile>,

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
    pub endpoint: String,
    #[serde(default = "sample_ratio")]
    pub sample_ratio: f64,
}

fn sample_ratio() -> f64 {
    0.01
}

/// The keys of `upstreamTls`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct UpstreamTlsFile {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub server_name: Option<String>,
    pub services: BTreeMap<String, TlsProfileFile>,
}

/// The keys of an entry of `upstreamTls.services`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct TlsProfileFile {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub server_name: Option<String>,
}

/// The keys of `queue`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct QueueFile {
    pub size: Option<usize>,
    pub timeout: Option<GoDuration>,
}

/// The keys of `outlierDetection`.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct OutlierFile {
    pub enabled: Option<bool>,
    pub window: Option<GoDuration>,
    pub failures: Option<u32>,
    pub failure_share: Option<u32>,
    pub consecutive_failures: Option<u32>,
    pub gateway_errors: Option<bool>,
    pub base_ejection: Option<GoDuration>,
    pub max_ejection: Option<GoDuration>,
    pub max_ejected: Option<u32>,
    pub panic_threshold: Option<u32>,
}

/// The parts that a file has. A reload that loses one suggests an incomplete file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sections {
    /// Whether the file has any key.
    pub any: bool,
    /// Whether it has `routes`.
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
    serverTiming logFormat protocols routes.name routes.strategy routes.hashOn routes.hashBalanceFactor routes.rewrite \
    routes.timeouts.response routes.timeouts.bodyIdle routes.redirect.status routes.respond.body \
    routes.respond.contentType routes.rateLimit.burst routes.retry.attempts routes.redirect.to routes.redirect.host \
    routes.redirect.path routes.redirect.prefix routes.requestHeaders.set routes.requestHeaders.add \
    routes.responseHeaders.set routes.responseHeaders.add";

/// Like [`MAY_BE_BLANK`], but an entry does not cover the keys below it. A route that is left without an action is still
/// an error.
const MAY_BE_BLANK_ITSELF: &str = "\
    routes.mirror routes.timeouts routes.retry routes.requestHeaders routes.responseHeaders routes.split \
    routes.redirect routes.respond routes.service";

fn may_be_blank(path: &str) -> bool {
    let covers =
        |key: &str| path.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    MAY_BE_BLANK_ITSELF.split(' ').any(|key| key == path) || MAY_BE_BLANK.split(' ').any(covers)
}

const POLICY: yaml::Policy = yaml::Policy {
    may_be_blank,
    // A response body may be a script.
    may_have_variables: |path| matches!(path, "stickySecret" | "registryToken" | "routes.respond.body"),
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

/// Parses `text`, the contents of the file `path`.
pub fn parse(path: &str, text: &str) -> Result<File, Error> {
    let document = read(text).map_err(|problem| Error::in_file(path, problem))?;
    let Some(file) = document.value else {
        let warning = format!("{path} has no settings, so requests go to all instances of all services");
        return Ok(File { warnings: vec![warning], ..File::default() });
    };
    let sections = Sections {
        any: true,
        routes: file.routes.is_some(),
        listeners: file.listeners.is_some(),
        port_or_host: file.port.is_some() || file.host.is_some(),
    };
    let warnings =
        document.warnings.into_iter().map(|problem| Error::in_file(path, problem).to_string()).collect();
    Ok(File { origin: path.to_owned(), sections, warnings, ..file })
}
