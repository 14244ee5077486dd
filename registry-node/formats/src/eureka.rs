//! Eureka's REST API: its paths, credentials, registrations and documents, in JSON and XML.
//!
//! An application is a service with its name in upper case. An instance's own status is a check that only the instance
//! reports, and an override that takes it out of service is [`Status::Maintenance`](registry_catalog::Status).

mod document;
mod instance;
mod registration;
mod request;
pub mod status;
#[cfg(test)]
mod tests;
mod writer;
mod xml_reader;

use registry_catalog::{Foreign, InstanceId, Invalid, NAME_BYTES_MAX, Protocol, Spec};

pub use self::{
    document::{application, applications, delta, instance, virtual_host},
    instance::{aliases, client_id, dirty_timestamp, fallback_address},
    registration::{BODY_BYTES_MAX, merge_metadata, read_registration},
    request::{Call, PathError, Target, basic_token},
    writer::Format,
};

/// The keys of [`Foreign::attributes`](registry_catalog::Foreign). They are stored, so they must not change.
pub(crate) mod key {
    pub const STATUS: &str = "status";
    /// The status override, unless it is `OUT_OF_SERVICE`, which maintenance implies.
    pub const OVERRIDE: &str = "overriddenStatus";
    pub const IP_ADDRESS: &str = "ipAddr";
    pub const PORT: &str = "port";
    pub const PORT_ENABLED: &str = "port.enabled";
    pub const SECURE_PORT: &str = "securePort";
    pub const SECURE_PORT_ENABLED: &str = "securePort.enabled";
    pub const COUNTRY: &str = "countryId";
    pub const DATA_CENTER: &str = "dataCenter";
    /// The prefix of the data center's metadata.
    pub const DATA_CENTER_METADATA: &str = "dataCenter.";
    pub const RENEWAL_INTERVAL: &str = "renewalIntervalInSecs";
    pub const DURATION: &str = "durationInSecs";
    pub const DIRTY_TIMESTAMP: &str = "lastDirtyTimestamp";
    pub const VIP: &str = "vipAddress";
    pub const SECURE_VIP: &str = "secureVipAddress";
    /// Optional text fields, which are stored under their own names and returned as they were sent.
    pub const TEXTS: [&str; 8] = [
        "appGroupName",
        "asgName",
        "homePageUrl",
        "statusPageUrl",
        "healthCheckUrl",
        "secureHealthCheckUrl",
        VIP,
        SECURE_VIP,
    ];
}

/// Eureka's default interval between heartbeats, in seconds.
const RENEWAL_INTERVAL_DEFAULT: u32 = 30;

/// Ends Spring's default id of an instance with `server.port=0`. All such instances of a host would share it, so a
/// registration gets its real port there.
pub const RANDOM_PORT_SUFFIX: &str = ":0";

/// The status of an instance. The variants are in alphabetical order, which is their order in the hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceStatus {
    /// The instance is unhealthy or is shutting down.
    Down,
    /// The instance was taken out of service on purpose.
    OutOfService,
    /// The instance is not ready yet.
    Starting,
    /// No status. As an override, this means that there is none.
    Unknown,
    /// The instance accepts requests.
    Up,
}

impl InstanceStatus {
    const ALL: [Self; 5] = [Self::Down, Self::OutOfService, Self::Starting, Self::Unknown, Self::Up];

    /// Returns the name on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Down => "DOWN",
            Self::OutOfService => "OUT_OF_SERVICE",
            Self::Starting => "STARTING",
            Self::Unknown => "UNKNOWN",
            Self::Up => "UP",
        }
    }

    /// Returns whether an override with this value takes the instance out of service.
    pub fn is_override(self) -> bool {
        !matches!(self, Self::Up | Self::Unknown)
    }

    fn parse(field: &'static str, text: &str) -> Result<Self, Invalid> {
        let known = Self::ALL.into_iter().find(|status| status.as_str().eq_ignore_ascii_case(text));
        known.ok_or_else(|| Invalid::new(field, "must be UP, DOWN, STARTING, OUT_OF_SERVICE or UNKNOWN"))
    }
}

/// Returns the catalog's id of an instance. Eureka's ids are unique only within an application.
pub fn instance_id(app: &str, id: &str) -> Result<InstanceId, Invalid> {
    // Escaping the separator keeps the ids of different applications distinct.
    let app = app.to_ascii_lowercase().replace('%', "%25").replace(':', "%3A");
    let full = format!("eureka:{app}:{id}");
    if full.len() > NAME_BYTES_MAX {
        let why = format!(
            "is too long: `eureka:APP:ID` has {} bytes, and at most {NAME_BYTES_MAX} are allowed",
            full.len()
        );
        return Err(Invalid::new("instanceId", why));
    }
    InstanceId::new(full).map_err(|invalid| Invalid::new("instanceId", invalid.why))
}

/// Returns the application in a result of [`instance_id`].
pub fn application_of(id: &InstanceId) -> Option<String> {
    Some(id.as_str().split(':').nth(1)?.replace("%3A", ":").replace("%25", "%"))
}

/// Returns whether the client of `spec` may know it by `id`, which is an id of the catalog.
pub fn may_be_known_as(spec: &Spec, id: &InstanceId) -> bool {
    let stem = id.as_str().strip_suffix(RANDOM_PORT_SUFFIX);
    spec.id == *id || stem.is_some_and(|stem| spec.id.as_str() == format!("{stem}:{}", spec.port))
}

fn eureka(spec: &Spec) -> Option<&Foreign> {
    spec.foreign.as_deref().filter(|foreign| foreign.protocol == Protocol::Eureka)
}

fn attribute<'a>(spec: &'a Spec, name: &str) -> Option<&'a str> {
    eureka(spec)?.attributes.get(name)
}
