//! What an instance that is registered through Consul's or Eureka's API has beyond a native one.

use std::{fmt, mem, sync::Arc};

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use super::{
    Invalid, Metadata, Record, Spec, Status, check_host, check_label, check_name, check_url, check_visible,
};

/// Maximum number of checks of one instance.
pub const CHECKS_MAX: usize = 8;
/// Maximum length of a check's output, in bytes. See [`clip_output`].
pub const CHECK_OUTPUT_BYTES_MAX: usize = 256;
/// Maximum length of a check's id or name, in bytes. Consul's defaults add a few words to an id or a service name.
pub const CHECK_NAME_BYTES_MAX: usize = 512;
/// Maximum number of request headers of one HTTP check.
pub const CHECK_HEADERS_MAX: usize = 32;
/// Maximum number of attributes of one instance.
pub const ATTRIBUTES_MAX: usize = 64;

/// The API through which a foreign instance was registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// Consul's HTTP API.
    Consul,
    /// Eureka's REST API.
    Eureka,
}

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Health {
    /// The check succeeds.
    #[default]
    Passing,
    /// The check reports a problem, but the instance still receives traffic.
    Warning,
    /// The check fails, and the instance receives no traffic.
    Critical,
}

/// The part of a [`Spec`] that only instances of another registry's API have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// The API through which the instance was registered.
    pub protocol: Protocol,
    /// The scope in which `client_id` is unique: the node for Consul, the application for Eureka.
    pub node: CompactString,
    /// The id that the client knows. The adapter derives [`Spec::id`] from it and `node`.
    pub client_id: CompactString,
    /// Whether the instance has no lease, and so is never removed for missing heartbeats.
    pub persistent: bool,
    /// At most [`CHECKS_MAX`] checks with different ids.
    pub checks: Vec<Check>,
    /// Fields of the protocol that the catalog only stores, so that the adapter can return them.
    pub attributes: Metadata,
}

/// A health check and its last result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The id that the client knows.
    pub id: CompactString,
    /// The display name. May be empty.
    pub name: CompactString,
    /// The client's description of the check. May be empty.
    pub notes: CompactString,
    /// The source of the check's results.
    pub kind: CheckKind,
    /// The last result.
    pub health: Health,
    /// The last stored output, at most [`CHECK_OUTPUT_BYTES_MAX`] bytes.
    pub output: CompactString,
    /// If set, the leader removes the instance after the check has been critical for this long.
    pub remove_after_ms: Option<u64>,
}

impl Check {
    /// The output of a check whose reports have ceased. Consul's clients know this text.
    pub const MISSED_TTL: &str = "TTL expired";

    /// Returns whether it is critical because its reports have ceased, and not because one has said so.
    pub fn has_missed_ttl(&self) -> bool {
        matches!(self.kind, CheckKind::Ttl { .. })
            && self.health == Health::Critical
            && self.output == Self::MISSED_TTL
    }
}

/// The source of a check's results. `Debug` omits the URL and the headers, which may hold secrets.
#[derive(Clone, PartialEq, Eq)]
pub enum CheckKind {
    /// The client states the result when it registers.
    Reported,
    /// The client reports results, and the check becomes critical when it stops.
    Ttl {
        /// The longest time between two reports.
        ttl_ms: u32,
    },
    /// The leader sends an HTTP request.
    Http {
        /// An `http://` or `https://` URL.
        url: CompactString,
        /// The request method. Empty means GET.
        method: CompactString,
        /// The names and values of request headers. They may hold secrets, so only a backup returns them.
        headers: Vec<(String, String)>,
        /// Whether any server certificate is accepted.
        tls_skip_verify: bool,
        /// The name to verify the certificate against. Empty means the URL's host.
        tls_server_name: CompactString,
        /// Whether a redirect is the result of the probe, instead of being followed.
        disable_redirects: bool,
        /// The time between two probes.
        interval_ms: u32,
        /// The time limit of one probe.
        timeout_ms: u32,
    },
    /// The leader opens a TCP connection.
    Tcp {
        /// The host and port.
        address: CompactString,
        /// The time between two probes.
        interval_ms: u32,
        /// The time limit of one probe.
        timeout_ms: u32,
    },
    /// The leader calls `grpc.health.v1.Health/Check`.
    Grpc {
        /// The host and port.
        address: CompactString,
        /// The service to ask about, at most 256 bytes. Empty means the whole server.
        service: CompactString,
        /// Whether the connection uses TLS.
        tls: bool,
        /// Whether any server certificate is accepted.
        tls_skip_verify: bool,
        /// The name to verify the certificate against. Empty means the host of `address`.
        tls_server_name: CompactString,
        /// The time between two probes.
        interval_ms: u32,
        /// The time limit of one probe.
        timeout_ms: u32,
    },
}

/// Returns the longest prefix of `output` that a check can store.
pub fn clip_output(output: &str) -> &str {
    let end = (0..=CHECK_OUTPUT_BYTES_MAX.min(output.len())).rfind(|end| output.is_char_boundary(*end));
    &output[..end.unwrap_or(0)]
}

impl Spec {
    /// Returns the checks. A native instance has none.
    pub fn checks(&self) -> &[Check] {
        self.foreign.as_ref().map_or(&[], |foreign| &foreign.checks)
    }

    /// Returns the check with this id.
    pub fn check(&self, id: &str) -> Option<&Check> {
        self.checks().iter().find(|check| check.id == id)
    }

    /// Returns the health of the worst check, or passing if there are no checks.
    pub fn health(&self) -> Health {
        self.checks().iter().map(|check| check.health).max().unwrap_or_default()
    }

    /// Returns the status that decides routing: an instance that is up but critical counts as draining.
    pub fn effective_status(&self) -> Status {
        match self.status {
            Status::Up if self.health() == Health::Critical => Status::Draining,
            status => status,
        }
    }

    /// Returns whether the instance has no lease.
    pub fn is_persistent(&self) -> bool {
        self.foreign.as_ref().is_some_and(|foreign| foreign.persistent)
    }

    /// Copies the result of each check of `stored` that this spec defines again with the same id and kind.
    pub(crate) fn keep_results(&mut self, stored: &Spec) {
        let Some(foreign) = &mut self.foreign else { return };
        for check in &mut Arc::make_mut(foreign).checks {
            if let Some(old) = stored.check(&check.id)
                && check.kind != CheckKind::Reported
                && mem::discriminant(&check.kind) == mem::discriminant(&old.kind)
            {
                (check.health, check.output) = (old.health, old.output.clone());
            }
        }
    }
}

impl Record {
    /// Returns the reason for the maintenance, which may be empty, or `None` if the instance is not in maintenance.
    /// For a native instance, registering again replaces the reason.
    pub fn maintenance_reason(&self) -> Option<&str> {
        (self.spec.status == Status::Maintenance).then_some(self.changed.why.as_str())
    }
}

impl Foreign {
    pub(super) fn validate(&self) -> Result<(), Invalid> {
        check_name("node", &self.node)?;
        check_name("id", &self.client_id)?;
        check_count("attributes", self.attributes.len(), ATTRIBUTES_MAX)?;
        check_count("checks", self.checks.len(), CHECKS_MAX)?;
        for (index, check) in self.checks.iter().enumerate() {
            check.validate()?;
            if self.checks[..index].iter().any(|earlier| earlier.id == check.id) {
                let why = format!("{:?} is repeated; give each check its own id", check.id);
                return Err(Invalid::new("check id", why));
            }
        }
        Ok(())
    }

    /// Returns this part of [`Spec::bytes`]. Each output counts at its limit, so that a change of health cannot make a
    /// valid record too large to be restored from a backup.
    pub(super) fn bytes(&self) -> usize {
        let attributes = self.attributes.iter().map(|(key, value)| text_bytes([key, value]));
        let checks = self.checks.iter().map(|check| {
            text_bytes([&check.id, &check.name, &check.notes]) + CHECK_OUTPUT_BYTES_MAX + check.kind.bytes()
        });
        text_bytes([&self.node, &self.client_id]) + attributes.chain(checks).sum::<usize>()
    }
}

impl Check {
    fn validate(&self) -> Result<(), Invalid> {
        if self.id.is_empty() {
            return Err(Invalid::new("check id", "is empty"));
        }
        for (field, text) in [("check id", &self.id), ("check name", &self.name)] {
            check_bytes(field, text, CHECK_NAME_BYTES_MAX)?;
            super::check_printable(field, text)?;
        }
        check_bytes("check output", &self.output, CHECK_OUTPUT_BYTES_MAX)?;
        self.kind.validate()
    }
}

impl CheckKind {
    fn validate(&self) -> Result<(), Invalid> {
        match self {
            CheckKind::Reported => Ok(()),
            CheckKind::Ttl { ttl_ms } => check_positive("check TTL", *ttl_ms),
            CheckKind::Http { url, method, headers, tls_server_name, interval_ms, timeout_ms, .. } => {
                check_url("check URL", url)?;
                check_label("check method", method)?;
                check_token("check method", method)?;
                check_headers(headers)?;
                check_host("check TLS server name", tls_server_name)?;
                check_positive("check interval", *interval_ms)?;
                check_positive("check timeout", *timeout_ms)
            }
            CheckKind::Tcp { address, interval_ms, timeout_ms } => {
                check_name("check address", address)?;
                check_visible("check address", address)?;
                check_positive("check interval", *interval_ms)?;
                check_positive("check timeout", *timeout_ms)
            }
            CheckKind::Grpc { address, service, tls_server_name, interval_ms, timeout_ms, .. } => {
                check_name("check address", address)?;
                check_visible("check address", address)?;
                check_label("check gRPC service", service)?;
                check_host("check TLS server name", tls_server_name)?;
                check_positive("check interval", *interval_ms)?;
                check_positive("check timeout", *timeout_ms)
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            CheckKind::Reported | CheckKind::Ttl { .. } => 0,
            CheckKind::Http { url, method, headers, tls_server_name, .. } => {
                let headers = headers.iter().map(|(name, value)| text_bytes([name, value]));
                text_bytes([url, method, tls_server_name]) + headers.sum::<usize>()
            }
            CheckKind::Tcp { address, .. } => text_bytes([address]),
            CheckKind::Grpc { address, service, tls_server_name, .. } => {
                text_bytes([address, service, tls_server_name])
            }
        }
    }
}

impl fmt::Debug for CheckKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckKind::Reported => out.write_str("Reported"),
            CheckKind::Ttl { ttl_ms } => write!(out, "Ttl({ttl_ms} ms)"),
            CheckKind::Http { interval_ms, .. } => write!(out, "Http(every {interval_ms} ms)"),
            CheckKind::Tcp { address, interval_ms, .. } => {
                write!(out, "Tcp({address} every {interval_ms} ms)")
            }
            CheckKind::Grpc { address, interval_ms, .. } => {
                write!(out, "Grpc({address} every {interval_ms} ms)")
            }
        }
    }
}

fn text_bytes<const N: usize>(texts: [&str; N]) -> usize {
    texts.iter().map(|text| text.len() + 8).sum()
}

/// The errors never quote a header, which may hold a secret.
fn check_headers(headers: &[(String, String)]) -> Result<(), Invalid> {
    check_count("check headers", headers.len(), CHECK_HEADERS_MAX)?;
    for (name, value) in headers {
        check_name("check header name", name)?;
        check_token("check header name", name)?;
        if value.bytes().any(|byte| byte.is_ascii_control() && byte != b'\t') {
            return Err(Invalid::new("check header value", "contains a control character"));
        }
    }
    Ok(())
}

/// Checks that `text` has only the characters of a token (RFC 9110, section 5.6.2).
fn check_token(field: &'static str, text: &str) -> Result<(), Invalid> {
    match text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)) {
        true => Ok(()),
        false => Err(Invalid::new(field, "contains a character that HTTP does not allow there")),
    }
}

fn check_count(field: &'static str, count: usize, max: usize) -> Result<(), Invalid> {
    match count <= max {
        true => Ok(()),
        false => Err(Invalid::new(field, format!("has {count} entries; at most {max} are allowed"))),
    }
}

fn check_bytes(field: &'static str, text: &str, max: usize) -> Result<(), Invalid> {
    match text.len() <= max {
        true => Ok(()),
        false => Err(Invalid::new(field, format!("has {} bytes; at most {max} are allowed", text.len()))),
    }
}

fn check_positive(field: &'static str, ms: u32) -> Result<(), Invalid> {
    match ms {
        0 => Err(Invalid::new(field, "is 0; it must be at least 1 ms")),
        _ => Ok(()),
    }
}
