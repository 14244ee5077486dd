//! The catalog's data model: names, specs and records. `commands` has the changes to them.
//!
//! Names are validated on construction. Values are stored and sent through the frozen structs in `codec`.

mod commands;
mod foreign;
pub(crate) mod keys;
pub(crate) mod lineage;
pub(crate) mod presence;
pub(crate) mod routes;
pub(crate) mod rows;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use compact_str::CompactString;
use flux_records::{
    drain::MAINTENANCE_KEY,
    slot::{CLAIM_KEY, ORDER_KEY, RETIRING_KEY, SLOT_KEY},
};
use serde::{Deserialize, Serialize};

pub use self::{
    commands::{Applied, Command, Effect, Event, EventKind, Origin, Outcome, Proposal, Refusal},
    foreign::{
        ATTRIBUTES_MAX, CHECK_HEADERS_MAX, CHECK_NAME_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX, CHECKS_MAX, Check,
        CheckKind, Foreign, Health, Protocol, clip_output,
    },
};
use super::metadata::Metadata;

/// Maximum length of an instance id or service name, in bytes. Names are used as map keys, log fields and path
/// segments.
pub const NAME_BYTES_MAX: usize = 256;
/// Maximum weight. The minimum is 1.
pub const WEIGHT_MAX: u32 = 1_000;
/// Default weight of an instance.
pub const WEIGHT_DEFAULT: u32 = 100;

/// Percentages of traffic by version.
pub type Traffic = BTreeMap<String, u32>;

/// The configurable bounds that [`Spec::validate`] enforces.
#[derive(Clone, Copy, Debug)]
pub struct SpecLimits {
    /// Minimum lease TTL.
    pub ttl_min: Duration,
    /// Maximum lease TTL.
    pub ttl_max: Duration,
    /// Maximum size of one record.
    pub record_bytes_max: usize,
    /// Maximum number of metadata keys in one record.
    pub metadata_keys_max: usize,
}

impl Default for SpecLimits {
    fn default() -> Self {
        Self {
            ttl_min: Duration::from_secs(3),
            ttl_max: Duration::from_secs(3600),
            record_bytes_max: 16 << 10,
            metadata_keys_max: 64,
        }
    }
}

/// A validation error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {why}")]
pub struct Invalid {
    /// The name of the field in the API.
    pub field: &'static str,
    /// The problem, worded to follow the field name, such as "is empty".
    pub why: String,
}

impl Invalid {
    /// Creates an error for `field`.
    pub fn new(field: &'static str, why: impl Into<String>) -> Invalid {
        Invalid { field, why: why.into() }
    }
}

/// An instance id, unique in the catalog: 1..=256 bytes without control characters. Ids of up to 24 bytes are stored
/// inline, so maps compare them without following a pointer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct InstanceId(CompactString);

impl InstanceId {
    /// Validates `id`.
    pub fn new(id: impl AsRef<str>) -> Result<InstanceId, Invalid> {
        checked_name("id", id.as_ref()).map(InstanceId)
    }

    /// Returns the id as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A service name: 1..=256 bytes without control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ServiceName(CompactString);

impl ServiceName {
    /// Validates `name`.
    pub fn new(name: impl AsRef<str>) -> Result<ServiceName, Invalid> {
        checked_name("service", name.as_ref()).map(ServiceName)
    }

    /// Returns the name as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether an instance accepts traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The instance accepts requests.
    #[default]
    Up,
    /// The instance finishes requests in flight and accepts no new ones.
    Draining,
    /// An operator has taken the instance out of service. It stays registered. Only a change to
    /// `Up` or a deregistration ends this status.
    Maintenance,
}

/// The actor, reason and time of a change. Only `identity` can affect an outcome.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Provenance {
    /// The actor: a program, a person or an address.
    pub by: CompactString,
    /// The reason that the actor gave. May be empty.
    pub why: CompactString,
    /// Unix time in milliseconds, from the clock of the node that received the request.
    pub at_ms: u64,
    /// The authenticated identity: a token's name, `root` or `anonymous`. Empty if authentication is off, and for the
    /// registry's own changes.
    pub identity: CompactString,
}

/// The client-supplied description of an instance. The API layer checks it once with [`Spec::validate`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spec {
    /// The instance id, unique in the catalog.
    pub id: InstanceId,
    /// The service that the instance belongs to.
    pub service: ServiceName,
    /// The host name or address. May be empty.
    pub host: CompactString,
    /// The port, or 0 if unknown.
    pub port: u16,
    /// The base URL: `http://` or `https://`, an authority and an optional path. Only a foreign instance may have
    /// none, and then receives no requests from balancers.
    pub url: CompactString,
    /// The health check path. If empty, the balancer uses its default.
    pub health_path: CompactString,
    /// The lease TTL in milliseconds.
    pub ttl_ms: u32,
    /// Share of traffic relative to the others, 1..=1000.
    pub weight: u32,
    /// The zone in which the instance runs. May be empty.
    pub zone: CompactString,
    /// The version of the instance's software. May be empty.
    pub version: CompactString,
    /// Free-form tags.
    pub tags: Vec<String>,
    /// Free-form key-value pairs.
    pub metadata: Metadata,
    /// The status that the instance or an operator has set. Routing uses [`Spec::effective_status`].
    pub status: Status,
    /// Set if the instance was registered through Consul's or Eureka's API.
    pub foreign: Option<Arc<Foreign>>,
}

/// A registered instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The registered spec with the current status. It is shared with the command that registered it.
    pub spec: Arc<Spec>,
    /// The revision that registered this incarnation: the fencing token of heartbeats and deregistrations.
    pub reg_rev: u64,
    /// The revision that last changed the record; never less than `reg_rev`.
    pub mod_rev: u64,
    /// The provenance of the last change. While a foreign instance is in maintenance, it is that of the change that
    /// began the maintenance.
    pub changed: Arc<Provenance>,
}

/// A service and how many instances it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSummary {
    /// The service name.
    pub name: ServiceName,
    /// The number of registered instances.
    pub instances: usize,
    /// The number of instances whose effective status is up.
    pub up: usize,
}

impl Spec {
    /// Creates a spec with the defaults: no host, weight 100 and a TTL of 30 s.
    pub fn new(id: InstanceId, service: ServiceName, url: impl Into<CompactString>) -> Spec {
        Spec {
            id,
            service,
            host: CompactString::default(),
            port: 0,
            url: url.into(),
            health_path: CompactString::default(),
            ttl_ms: 30_000,
            weight: WEIGHT_DEFAULT,
            zone: CompactString::default(),
            version: CompactString::default(),
            tags: Vec::new(),
            metadata: Metadata::default(),
            status: Status::Up,
            foreign: None,
        }
    }

    /// Returns `host`, or else the host of the URL.
    pub fn address(&self) -> &str {
        if self.host.is_empty() { flux_records::host_of_url(&self.url) } else { &self.host }
    }

    /// Checks the constraints that the types do not enforce, and reports the first invalid field by its API name.
    pub fn validate(&self, limits: &SpecLimits) -> Result<(), Invalid> {
        check_host("host", &self.host)?;
        if !self.url.is_empty() || self.foreign.is_none() {
            check_url("url", &self.url)?;
        }
        check_visible("health_path", &self.health_path)?;
        check_range("ttl_ms", self.ttl_ms, limits.ttl_min.as_millis(), limits.ttl_max.as_millis())?;
        check_range("weight", self.weight, 1, WEIGHT_MAX.into())?;
        check_printable("zone", &self.zone)?;
        check_printable("version", &self.version)?;
        // A client may send back a record with the keys that the catalog has added. It turns a claim into one of those.
        let added = [MAINTENANCE_KEY, CLAIM_KEY, SLOT_KEY, ORDER_KEY, RETIRING_KEY];
        let keys = self.metadata.iter().filter(|(key, _)| !added.contains(key)).count();
        if keys > limits.metadata_keys_max {
            let why = format!("has {keys} keys; at most {} are allowed", limits.metadata_keys_max);
            return Err(Invalid::new("metadata", why));
        }
        if let Some(foreign) = &self.foreign {
            foreign.validate()?;
        }
        let bytes = self.bytes();
        if bytes > limits.record_bytes_max {
            let why = format!("has {bytes} bytes; at most {} are allowed", limits.record_bytes_max);
            return Err(Invalid::new("instance", why));
        }
        Ok(())
    }

    /// Returns the record size: the bytes of all strings, plus 8 for each string other than the id and service. A
    /// check's output counts as [`CHECK_OUTPUT_BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        let fixed = [&self.host, &self.url, &self.health_path, &self.zone, &self.version];
        let tags = self.tags.iter().map(String::len);
        let texts = fixed.into_iter().map(CompactString::len).chain(tags).map(|bytes| bytes + 8);
        let pairs = self.metadata.text_bytes() + 16 * self.metadata.len();
        let foreign = self.foreign.as_deref().map_or(0, Foreign::bytes);
        self.id.as_str().len() + self.service.as_str().len() + foreign + pairs + texts.sum::<usize>()
    }
}

impl Record {
    /// Returns the service that the instance belongs to.
    pub fn service(&self) -> &ServiceName {
        &self.spec.service
    }
}

impl AsRef<str> for InstanceId {
    #[inline]
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl AsRef<str> for ServiceName {
    #[inline]
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl fmt::Debug for InstanceId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, out)
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl fmt::Debug for ServiceName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, out)
    }
}

impl TryFrom<String> for InstanceId {
    type Error = Invalid;
    fn try_from(id: String) -> Result<InstanceId, Invalid> {
        InstanceId::new(id)
    }
}

impl TryFrom<String> for ServiceName {
    type Error = Invalid;
    fn try_from(name: String) -> Result<ServiceName, Invalid> {
        ServiceName::new(name)
    }
}

impl From<ServiceName> for String {
    fn from(name: ServiceName) -> String {
        name.0.into()
    }
}

/// Checks a name: 1..=256 bytes without control characters.
pub fn check_name(field: &'static str, name: &str) -> Result<(), Invalid> {
    if name.is_empty() {
        return Err(Invalid::new(field, "is empty"));
    }
    check_label(field, name)
}

/// Checks a display name, which may be empty: at most 256 bytes without control characters.
pub fn check_label(field: &'static str, label: &str) -> Result<(), Invalid> {
    check_length(field, label)?;
    check_printable(field, label)
}

/// Checks a node address: a URL of at most 256 bytes.
pub fn check_address(field: &'static str, url: &str) -> Result<(), Invalid> {
    check_length(field, url)?;
    check_url(field, url)
}

fn checked_name(field: &'static str, name: &str) -> Result<CompactString, Invalid> {
    check_name(field, name)?;
    Ok(name.into())
}

fn check_host(field: &'static str, host: &str) -> Result<(), Invalid> {
    check_visible(field, host)?;
    check_length(field, host)
}

fn check_length(field: &'static str, text: &str) -> Result<(), Invalid> {
    match text.len() {
        ..=NAME_BYTES_MAX => Ok(()),
        bytes => Err(Invalid::new(field, format!("has {bytes} bytes; at most {NAME_BYTES_MAX} are allowed"))),
    }
}

/// Checks a URL without fully parsing it. It rejects URLs that no client could connect to, and URLs that could inject
/// bytes into a request line.
fn check_url(field: &'static str, url: &str) -> Result<(), Invalid> {
    if url.is_empty() {
        return Err(Invalid::new(field, "is empty"));
    }
    check_visible(field, url)?;
    let Some((scheme, rest)) = url.split_once("://") else {
        return Err(Invalid::new(field, "has no scheme; http:// or https:// is expected"));
    };
    if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
        return Err(Invalid::new(field, "must use http or https"));
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.is_empty() || authority.starts_with(':') {
        return Err(Invalid::new(field, "has no host"));
    }
    Ok(())
}

fn check_range(field: &'static str, value: u32, min: u128, max: u128) -> Result<(), Invalid> {
    if (min..=max).contains(&value.into()) {
        return Ok(());
    }
    Err(Invalid::new(field, format!("is {value}; the allowed range is {min} to {max}")))
}

fn check_visible(field: &'static str, text: &str) -> Result<(), Invalid> {
    let plain = text.bytes().all(|byte| byte.is_ascii_graphic());
    match !plain && text.chars().any(|c| c.is_control() || c.is_whitespace()) {
        true => Err(Invalid::new(field, "contains white space or a control character")),
        false => Ok(()),
    }
}

fn check_printable(field: &'static str, text: &str) -> Result<(), Invalid> {
    let plain = text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    match !plain && text.chars().any(char::is_control) {
        true => Err(Invalid::new(field, "contains a control character")),
        false => Ok(()),
    }
}
