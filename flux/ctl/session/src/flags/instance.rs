//! The flags that describe an instance, shared by `register` and `run`.

use std::net::Ipv6Addr;
use std::time::Duration;

use clap::{Args, ValueEnum};
use flux_client::{Client, Instance, Status, WEIGHT_DEFAULT};
use flux_records::slot::METADATA_KEYS_MAX;
use flux_records::{ON_AUTOMATIC_PORT, ON_FIXED_PORT, SUPERVISOR_KEY};
use http::Uri;

use crate::flags::health::HealthFlags;
use crate::flags::values::duration;
use crate::{CliError, Session};

pub use flux_records::drain::TURN_SERVICE;

/// The `--why` option.
#[derive(Clone, Debug, Args)]
pub struct Reason {
    /// Reason for the change, recorded in the history. At most 256 bytes.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub why: String,
}

impl Reason {
    /// Returns a client that records this reason.
    pub fn apply(&self, client: &Client) -> Client {
        client.because(self.why.as_str())
    }
}

/// Adds [`SUPERVISOR_KEY`], if that leaves room for the key that the first health check may add.
pub fn mark_supervised(instance: &mut Instance, has_fixed_port: bool) {
    if instance.metadata.len() + 1 < METADATA_KEYS_MAX {
        let value = if has_fixed_port { ON_FIXED_PORT } else { ON_AUTOMATIC_PORT };
        instance.metadata.insert(SUPERVISOR_KEY.to_owned(), value.to_owned());
    }
}

#[derive(Clone, Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct InstanceFlags {
    /// Service name.
    pub service: String,
    /// The instance's id, which is unique across all services. An existing instance with this id is replaced
    /// [default: SERVICE-HOST-PORT].
    #[arg(long)]
    pub id: Option<String>,
    /// The host name or IP address of the instance [default: that of --url; for `run` and `install`, otherwise the
    /// address that reaches the registry].
    #[arg(long, value_parser = host)]
    pub host: Option<String>,
    /// Base URL for requests [default: http://HOST:PORT].
    #[arg(long)]
    pub url: Option<String>,
    /// The path of the health check [default: /health, but for `register` the balancer's setting].
    #[arg(long, value_name = "PATH", default_value = "", hide_default_value = true)]
    health_path: String,
    #[command(flatten)]
    health: HealthFlags,
    /// How long the instance stays registered without a heartbeat, from 3s to 1h [default: 10s with heartbeats,
    /// otherwise 30s]. For a job, the silence of its host after which a run is lost, from 10s [default: 1m].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub ttl: Option<Duration>,
    /// Share of traffic relative to other instances, from 1 to 1000.
    #[arg(long, default_value_t = WEIGHT_DEFAULT, value_parser = clap::value_parser!(u32).range(1..=1000))]
    weight: u32,
    /// Availability zone, for balancers that prefer their own zone.
    #[arg(long, default_value = "", hide_default_value = true)]
    zone: String,
    /// The version of the release that the instance runs.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub version: String,
    /// A tag by which routes and clients can select the instance. May be repeated.
    #[arg(long = "tag", value_name = "TAG")]
    tags: Vec<String>,
    /// An entry of the instance's metadata. May be repeated.
    #[arg(long = "meta", value_name = "KEY=VALUE", value_parser = key_value)]
    metadata: Vec<(String, String)>,
    /// The status with which the instance is registered.
    #[arg(long, value_enum, ignore_case = true, default_value = "up")]
    status: StatusName,
    #[command(flatten)]
    pub reason: Reason,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub enum StatusName {
    Up,
    Draining,
    Maintenance,
}

impl From<StatusName> for Status {
    fn from(name: StatusName) -> Status {
        match name {
            StatusName::Up => Status::Up,
            StatusName::Draining => Status::Draining,
            StatusName::Maintenance => Status::Maintenance,
        }
    }
}

impl InstanceFlags {
    /// Builds the instance, deriving the host and port from the URL or the URL from them.
    pub fn build(
        &self,
        default_host: Option<&str>,
        port: Option<u16>,
        default_ttl: Duration,
    ) -> Result<Instance, CliError> {
        let usage = |what: String, hint: &str| CliError::Usage { what, hint: hint.to_owned() };
        let url = self.url.as_deref().map(|url| {
            let invalid =
                |flaw| usage(format!("--url {url:?} {flaw}"), "use a URL such as http://10.0.0.7:8082");
            let parsed = url.parse::<Uri>().ok().filter(|uri| uri.scheme().is_some());
            let parsed = parsed.ok_or_else(|| invalid("is not a valid URL"))?;
            let port =
                parsed.authority().zip(parsed.host()).and_then(|(all, host)| all.as_str().rsplit_once(host));
            match (port, parsed.port_u16()) {
                (Some((_, "" | ":")), _) | (_, Some(1..)) => Ok(parsed),
                _ => Err(invalid("has an invalid port: expected 1 to 65535")),
            }
        });
        let url = url.transpose()?;
        let host = self.host.as_deref().or_else(|| url.as_ref()?.host()).or(default_host);
        // The host field holds an IPv6 address without brackets.
        let host = host.map(|host| host.trim_matches(['[', ']']).to_owned());
        let (Some(host), Some(port)) = (host, port.or_else(|| port_of(url.as_ref()?))) else {
            return Err(usage(
                "the instance has no address".to_owned(),
                "give --host and --port, or --url http://HOST:PORT",
            ));
        };
        let mut instance = Instance::new(&self.service, host, port);
        instance.id = self.id.clone().unwrap_or(instance.id);
        instance.url = self.url.clone().unwrap_or(instance.url);
        instance.health_path.clone_from(&self.health_path);
        instance.ttl = self.ttl.unwrap_or(default_ttl);
        instance.weight = self.weight;
        instance.zone.clone_from(&self.zone);
        instance.version.clone_from(&self.version);
        instance.tags.clone_from(&self.tags);
        instance.metadata = self.metadata.iter().cloned().collect();
        self.health.add_to(&mut instance.metadata)?;
        instance.status = self.status.into();
        Ok(instance)
    }

    /// Returns whether a flag is given that matters only to a record in the catalog.
    pub fn describes_record(&self) -> bool {
        [&self.health_path, &self.zone, &self.reason.why].iter().any(|text| !text.is_empty())
            || !(self.health.is_empty() && self.tags.is_empty() && self.metadata.is_empty())
            || (self.weight, Status::from(self.status)) != (WEIGHT_DEFAULT, Status::Up)
    }

    /// Warns about names with surrounding spaces. They are stored as given, so routes without the spaces do not match.
    /// Also warns about unused health flags.
    pub fn warn_about_spaces(&self, session: &Session<'_>) {
        for warning in self.health.unused(&self.health_path, &self.metadata) {
            session.log(&format!("warning: {warning}"));
        }
        let id = self.id.as_deref().unwrap_or_default();
        let names = [
            ("the service", &*self.service),
            ("--id", id),
            ("--zone", &self.zone),
            ("--version", &self.version),
        ];
        for (what, name) in names.into_iter().filter(|(_, name)| name.trim() != *name) {
            session.log(&format!(
                "warning: {what} {name:?} is stored with its spaces; did you mean {:?}?",
                name.trim()
            ));
        }
    }
}

/// Parses `--host`, which is joined with the port to form a URL.
fn host(text: &str) -> Result<String, &'static str> {
    let address = text.trim_matches(['[', ']']).split('%').next().unwrap_or_default();
    match text {
        _ if address.parse::<Ipv6Addr>().is_ok() => Ok(text.to_owned()),
        _ if text.contains("://") => Err("a host has no scheme; remove it, or use --url"),
        _ if text.contains(':') => Err("a host has no port; give that with --port"),
        _ if text.contains(['/', '?', '#', '@']) => Err("a host has no path or user; use --url for a path"),
        _ if text.contains(char::is_whitespace) => Err("a host has no spaces"),
        _ => Ok(text.to_owned()),
    }
}

fn port_of(url: &Uri) -> Option<u16> {
    url.port_u16().or_else(|| match url.scheme_str() {
        Some("http") => Some(80),
        Some("https") => Some(443),
        _ => None,
    })
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}
