//! The parts of the catalog that the balancer uses. Records are saved to disk, so fields may only be added.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use flux_probe::Definition;
pub use flux_probe::Kind as Probe;
use flux_records::deadline::DrainDeadline;
use flux_records::wait::Succession;

use crate::pool::{Deploy, Protocol, Shares};

mod probe_options;
mod tags;

pub use probe_options::ProbeOptions;
pub use tags::RouteTags;

/// The TTL of records that were saved without one: the SDK's default.
pub const TTL_MS_DEFAULT: u64 = 10_000;

/// The `traffic` settings: percentages by service and version.
pub type Traffic = BTreeMap<String, Shares>;

/// The earlier `traffic` settings by service, newest first.
pub type PreviousTraffic = BTreeMap<String, Vec<Shares>>;

/// The running deploys by service.
pub type Deploys = BTreeMap<String, Deploy>;

/// The limit on requests in flight at each instance, for the services that have one.
pub type RequestLimits = BTreeMap<String, u32>;

/// A registered instance, reduced to the fields that the balancer uses.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Record {
    /// The instance id, unique in the catalog.
    pub id: String,
    /// The service name.
    pub service: String,
    /// The base URL.
    pub url: String,
    /// The address to use if the host name of the URL does not resolve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback_address: Option<IpAddr>,
    /// The probe path, or empty for the default.
    pub health_path: String,
    /// The relative share of traffic, at least 1.
    pub weight: u32,
    /// The zone, or empty.
    #[serde(default)]
    pub zone: String,
    /// The version of the instance's software, or empty.
    #[serde(default)]
    pub version: String,
    /// The probe type, if the instance specifies one.
    #[serde(default, with = "probe_name")]
    pub probe: Option<Probe>,
    /// The other settings of the probe.
    #[serde(flatten, deserialize_with = "ProbeOptions::deserialize_shared")]
    pub probe_options: Arc<ProbeOptions>,
    /// Whether the health path is that of a Consul check. Every 2xx passes such a check, and the registry follows its
    /// redirects and drains the instance if they end in a failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_consul_check: bool,
    /// Whether its supervisor has registered it before the end of a deploy's checks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_being_checked: bool,
    /// Set if it is a supervisor's copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succession: Option<Succession>,
    /// The number of its slot among the copies of its supervisor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u32>,
    /// See [`flux_client::rotation::has_automatic_port`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_automatic_port: bool,
    /// The deadline of its drains, if it has one of its own. Not validated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Box<str>>,
    /// The upstream protocol, if the instance specifies one. `grpc` is stored as
    /// [`Protocol::H2c`] with [`Probe::Grpc`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Protocol>,
    /// The status that the instance has in the registry.
    pub intent: InstanceStatus,
    /// Changes each time the instance registers again.
    pub incarnation: u64,
    /// The lease TTL in milliseconds, unless it is [`TTL_MS_DEFAULT`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The tags.
    #[serde(default, skip_serializing_if = "RouteTags::is_blank")]
    pub tags: RouteTags,
}

impl Record {
    /// Returns the lease TTL.
    pub fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms.unwrap_or(TTL_MS_DEFAULT))
    }

    /// Returns the deadline of its drains.
    pub fn deadline(&self) -> DrainDeadline {
        DrainDeadline::from_label(self.deadline.as_deref())
    }

    /// Whether it stops before its successor starts.
    pub fn is_being_replaced(&self) -> bool {
        self.succession.is_some_and(|succession| succession.is_planned)
    }

    /// Returns what the record says about its health check, apart from the path.
    pub fn definition(&self) -> Definition {
        let ProbeOptions { service, host, port, scheme, timeout, statuses } = (*self.probe_options).clone();
        Definition { kind: self.probe, service, host, port, scheme, timeout, statuses }
    }

    /// Whether `other` is probed in the same way.
    pub fn has_same_probe(&self, other: &Record) -> bool {
        (&self.health_path, self.is_consul_check, self.definition())
            == (&other.health_path, other.is_consul_check, other.definition())
    }
}

/// The status of an instance in the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceStatus {
    /// The instance accepts requests.
    Serve,
    /// The instance finishes its requests and gets no new ones.
    Drain,
    /// The instance is in maintenance.
    Maintain,
}

/// Saves a probe type by its name.
mod probe_name {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    use super::Probe;

    pub fn serialize<S: Serializer>(probe: &Option<Probe>, to: S) -> Result<S::Ok, S::Error> {
        probe.map(Probe::name).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Probe>, D::Error> {
        let parse = |name: String| Probe::from_name(&name).ok_or_else(|| Error::custom("unknown probe type"));
        Option::deserialize(from)?.map(parse).transpose()
    }
}

/// A change of the catalog.
#[derive(Clone, Debug)]
pub enum Change {
    /// Replaces the whole catalog.
    Reset {
        /// The catalog's revision.
        revision: u64,
        /// All records.
        records: Vec<Record>,
    },
    /// Applies events in order.
    Events {
        /// The catalog's revision after them.
        revision: u64,
        /// The events.
        events: Vec<Event>,
    },
    /// Advances the revision without a change.
    Progress {
        /// The catalog's revision.
        revision: u64,
    },
}

/// One event of a [`Change::Events`].
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "events are applied at once, and most are puts")]
pub enum Event {
    /// An instance was registered or updated.
    Put(Record),
    /// The instance with this id was deregistered or moved.
    Gone(String),
    /// The lease of the instance with this id expired.
    Expired(String),
}
