//! The top-level keys of the configuration file, and the parser with its error messages.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_saphyr::{Location, Spanned};

use super::error::Error;
use super::values::{GoDuration, HashKey, OneOrMany, ProbeKind, ProtocolName, RegistryType};
use crate::picker::Strategy;

/// The contents of the file. The first seven keys are those of the legacy Go balancer, and must keep their names.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct File {
    pub port: Option<u16>,
    pub strategy: Option<Strategy>,
    #[serde(rename = "serviceRegistryURL")]
    pub service_registry_url: Option<OneOrMany>,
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
    pub drain_grace: Option<GoDuration>,
    pub max_connections: Option<usize>,
    pub access_log: Option<String>,
    pub health_check_type: Option<ProbeKind>,
    pub hash_on: Option<HashKey>,
    pub hash_balance_factor: Option<u32>,
    pub sticky_secret: Option<OneOrMany>,
    pub sticky_while_draining: Option<bool>,
    pub sticky_drain_idle_timeout: Option<GoDuration>,
    pub name_servers: Option<super::schema::Many<String>>,
    pub zone: Option<String>,
    pub zone_healthy_min: Option<u32>,
    pub slow_start: Option<GoDuration>,
    pub outlier_detection: Option<OutlierFile>,
    pub max_requests_per_endpoint: Option<u32>,
    pub queue: Option<QueueFile>,
    pub tracing: Option<Tracing>,
    pub trusted_proxies: Option<super::schema::Many<crate::cidr::AddressRange>>,
    pub client_ip_header: Option<String>,
    pub via: Option<bool>,
    pub debug_headers: Option<bool>,
    pub server_timing: Option<bool>,
    pub protocols: Option<BTreeMap<String, ProtocolName>>,
    pub routes: Option<Vec<Spanned<super::schema::RouteFile>>>,

    /// The path of the file, for error messages.
    #[serde(skip)]
    pub origin: String,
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

pub fn load(path: &Path) -> Result<File, Error> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path)
        .map_err(|e| Error::Read { path: name.clone(), reason: e.to_string() })?;
    parse(&name, &text)
}

pub fn parse(path: &str, text: &str) -> Result<File, Error> {
    if text.lines().all(|l| l.trim().is_empty() || l.trim_start().starts_with('#')) {
        return Ok(File::default());
    }
    let read: Result<File, _> = serde_saphyr::from_str(text);
    let file = read.map_err(|e| parse_error(path, e.location(), explain(e.without_snippet())))?;
    Ok(File { origin: path.to_owned(), ..file })
}

pub fn parse_error(path: &str, at: Option<Location>, message: String) -> Error {
    let at = at.filter(|l| l.line() > 0);
    let place = at.map_or(String::new(), |l| format!("{}:{}: ", l.line(), l.column()));
    Error::Parse { path: path.to_owned(), place, message }
}

fn explain(error: &serde_saphyr::Error) -> String {
    match error {
        serde_saphyr::Error::SerdeUnknownField { field, expected, .. } => {
            unknown("unknown key", field, expected)
        }
        serde_saphyr::Error::SerdeUnknownVariant { variant, expected, .. } => {
            unknown("unknown value", variant, expected)
        }
        // Drop the parser's own position, because the message is already prefixed with one.
        other => match other.to_string().split(" at line ").next().unwrap_or_default() {
            "invalid u16" => "expected an integer from 0 to 65535".to_owned(),
            "invalid IP address syntax" => "expected an IP address, such as 10.0.0.5".to_owned(),
            "invalid socket address syntax" => {
                "expected an IP address with a port, such as 127.0.0.1:8060".to_owned()
            }
            message => message.to_owned(),
        },
    }
}

fn unknown(what: &str, got: &str, expected: &[&str]) -> String {
    match closest(got, expected) {
        Some(near) => format!("{what} {got:?}, did you mean {near:?}?"),
        None => format!("{what} {got:?}; expected one of {}", expected.join(", ")),
    }
}

/// Returns the most similar candidate, ignoring case, if at most a third of its letters differ.
fn closest<'a>(got: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let got = got.to_lowercase().replace(['-', '_'], "");
    let distance = |c: &str| edit_distance(&got, &c.to_lowercase().replace('_', ""));
    let best = candidates.iter().copied().min_by_key(|c| distance(c))?;
    (distance(best) <= best.len() / 3).then_some(best)
}

/// Returns the Levenshtein distance.
fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, &y) in b.iter().enumerate() {
            let replace = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = replace.min(row[j] + 1).min(row[j + 1] + 1);
        }
    }
    row[b.len()]
}
