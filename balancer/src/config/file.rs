//! The configuration file as it stands there: its keys, and what is said about one that is none.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_saphyr::{Location, Spanned};

use super::Error;
use crate::picker::Strategy;
use crate::pool::Protocol;

/// The file's keys. The first seven are the original's; their names never change.
#[derive(Deserialize, Debug, Default)]
#[serde(deny_unknown_fields, rename_all = "camelCase", default)]
pub struct File {
    pub port: Option<u16>,
    pub strategy: Option<Strategy>,
    #[serde(rename = "serviceRegistryURL")]
    pub service_registry_url: Option<OneOrMany>,
    pub service_registry_type: Option<RegistryType>,
    pub health_check_interval: Option<Span>,
    pub backend_health_path: Option<String>,
    pub health_check_timeout: Option<Span>,

    pub host: Option<IpAddr>,
    pub listeners: Option<Vec<super::listeners::Keys>>,
    pub admin: Option<SocketAddr>,
    pub name: Option<String>,
    pub workers: Option<usize>,
    pub io_uring: Option<bool>,
    pub state_dir: Option<PathBuf>,
    pub health_check_rise: Option<u32>,
    pub health_check_fall: Option<u32>,
    pub healthy_statuses: Option<Vec<u16>>,
    pub header_timeout: Option<Span>,
    pub keep_alive_timeout: Option<Span>,
    pub connect_timeout: Option<Span>,
    pub response_timeout: Option<Span>,
    pub body_idle_timeout: Option<Span>,
    pub tunnel_idle_timeout: Option<Span>,
    pub drain_grace: Option<Span>,
    pub max_connections: Option<usize>,
    pub access_log: Option<String>,
    pub health_check_type: Option<super::load_balancing::ProbeKind>,
    pub hash_on: Option<super::load_balancing::HashKey>,
    pub hash_balance_factor: Option<u32>,
    pub sticky_secret: Option<OneOrMany>,
    pub zone: Option<String>,
    pub zone_healthy_min: Option<u32>,
    pub slow_start: Option<Span>,
    pub outlier_detection: Option<super::load_balancing::OutlierFile>,
    pub max_requests_per_endpoint: Option<u32>,
    pub queue: Option<super::load_balancing::QueueFile>,
    pub tracing: Option<Tracing>,
    pub debug_headers: Option<bool>,
    pub server_timing: Option<bool>,
    pub protocols: Option<BTreeMap<String, Spoken>>,
    pub routes: Option<Vec<Spanned<super::schema::RouteFile>>>,

    /// Where it was read.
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

#[derive(Deserialize, Debug)]
#[serde(untagged, expecting = "expected a URL, a comma-separated list of them, or a list")]
pub enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

/// The protocol that the original was told to use. Both are understood; flux picks, since every node speaks both.
#[derive(Debug)]
pub struct RegistryType;

impl<'de> Deserialize<'de> for RegistryType {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match text.to_ascii_lowercase().as_str() {
            "http" | "grpc" => Ok(RegistryType),
            _ => Err(serde::de::Error::custom(format!("serviceRegistryType is http or grpc, not {text:?}"))),
        }
    }
}

/// One of `protocols`: `http1`, `h2c` or `grpc`, in any case.
#[derive(Debug, Clone, Copy)]
pub struct Spoken(pub Protocol);

impl<'de> Deserialize<'de> for Spoken {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Protocol::named(&text).map(Spoken).ok_or_else(|| {
            serde::de::Error::custom(format!("a service is spoken to in http1, h2c or grpc, not {text:?}"))
        })
    }
}

/// A duration, as Go writes it.
#[derive(Debug, Clone, Copy)]
pub struct Span(pub Duration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        super::duration::parse(&text).map(Span).map_err(serde::de::Error::custom)
    }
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
    let file = read.map_err(|e| misplaced(path, e.location(), explain(e.without_snippet())))?;
    Ok(File { origin: path.to_owned(), ..file })
}

pub fn misplaced(path: &str, at: Option<Location>, message: String) -> Error {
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
        // The place stands in front already.
        other => match other.to_string().split(" at line ").next().unwrap_or_default() {
            "invalid u16" => "this is no whole number from 0 to 65535".to_owned(),
            "invalid IP address syntax" => "this is no IP address, such as 10.0.0.5".to_owned(),
            "invalid socket address syntax" => {
                "this is no IP address with a port, such as 127.0.0.1:8060".to_owned()
            }
            said => said.to_owned(),
        },
    }
}

fn unknown(what: &str, got: &str, expected: &[&str]) -> String {
    match closest(got, expected) {
        Some(near) => format!("{what} {got:?}, did you mean {near:?}?"),
        None => format!("{what} {got:?}; known are {}", expected.join(", ")),
    }
}

/// The candidate that differs least, if it differs in no more than a third of its letters; case is free.
fn closest<'a>(got: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let got = got.to_lowercase().replace(['-', '_'], "");
    let distance = |c: &str| edits(&got, &c.to_lowercase().replace('_', ""));
    let best = candidates.iter().copied().min_by_key(|c| distance(c))?;
    (distance(best) <= best.len() / 3).then_some(best)
}

/// Levenshtein distance, the two-row form.
fn edits(a: &str, b: &str) -> usize {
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
