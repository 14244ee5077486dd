//! The instance record and its conversion to and from protobuf.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::Duration;

use proto::metadata;
use proto::registry::v1 as wire;
use serde::Serialize;

use crate::Error;

/// The default lease TTL of [`Instance::new`]: 10 s. A [`Registration`](crate::Registration) sends a heartbeat every
/// third of the TTL, which leaves time to retry two lost heartbeats.
pub const TTL_DEFAULT: Duration = Duration::from_secs(10);

/// The default [`Instance::weight`].
pub const WEIGHT_DEFAULT: u32 = 100;

/// One running copy of a service.
///
/// ```
/// # use flux_client as flux;
/// use std::time::Duration;
///
/// let instance = flux::Instance::new("pay", "10.0.0.1", 8082)
///     .health_path("/health")
///     .ttl(Duration::from_secs(30))
///     .zone("eu-1");
/// assert_eq!(instance.id, "pay-10.0.0.1-8082");
/// assert_eq!(instance.url, "http://10.0.0.1:8082");
/// ```
///
/// The limits below are checked at registration. The whole record may be at most 16 KiB.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Instance {
    /// The instance id, 1 to 256 bytes. It is unique across all services.
    pub id: String,
    /// The service name, 1 to 256 bytes.
    pub service: String,
    /// The host name or IP address. May be empty, in which case only `url` gives the address.
    pub host: String,
    /// The port, or 0 if unknown.
    pub port: u16,
    /// The base URL. Balancers append the request path to it. It is empty only for an instance that was registered
    /// without a port through another [protocol](Instance::registered_through).
    pub url: String,
    /// The health check path. Empty selects the balancer's default.
    pub health_path: String,
    /// The lease TTL, from 3 s to 1 h. The instance expires after this long without a heartbeat.
    #[serde(rename = "ttl_ms", serialize_with = "as_millis")]
    pub ttl: Duration,
    /// The share of traffic relative to other instances, from 1 to 1000.
    pub weight: u32,
    /// The availability zone, for balancers that prefer their own zone. May be empty.
    pub zone: String,
    /// The instance's software version. May be empty.
    pub version: String,
    /// Free-form labels for selecting instances.
    pub tags: Vec<String>,
    /// Free-form key-value pairs, at most 64.
    pub metadata: BTreeMap<String, String>,
    /// Whether the instance should receive requests.
    pub status: Status,
    /// The revision that created this registration (the create revision), or 0 before registration. It serves as a
    /// fencing token, because registering the id again assigns a higher value.
    #[doc(alias = "create_revision", alias = "fencing_token")]
    pub reg_rev: u64,
    /// The revision that last changed the record, or 0 before registration.
    #[doc(alias = "mod_revision")]
    pub mod_rev: u64,
}

/// Whether an instance should receive requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Status {
    /// Receives requests.
    #[default]
    Up,
    /// Finishes requests in flight and receives no new ones. See also [`Instance::is_unhealthy`].
    Draining,
    /// Taken out of rotation by an operator. Stays registered.
    Maintenance,
}

impl Instance {
    /// Creates an instance with the URL `http://host:port` and the id `service-host-port`.
    ///
    /// It has the TTL [`TTL_DEFAULT`], the weight [`WEIGHT_DEFAULT`], the status [`Status::Up`] and the balancer's
    /// default health check path. Pass an IPv6 address without brackets.
    pub fn new(service: impl Into<String>, host: impl Into<String>, port: u16) -> Instance {
        let (service, host) = (service.into(), host.into());
        let url = match host.parse::<Ipv6Addr>() {
            Ok(_) => format!("http://[{host}]:{port}"),
            Err(_) => format!("http://{host}:{port}"),
        };
        Instance {
            id: format!("{service}-{host}-{port}"),
            url,
            service,
            host,
            port,
            health_path: String::new(),
            ttl: TTL_DEFAULT,
            weight: WEIGHT_DEFAULT,
            zone: String::new(),
            version: String::new(),
            tags: Vec::new(),
            metadata: BTreeMap::new(),
            status: Status::Up,
            reg_rev: 0,
            mod_rev: 0,
        }
    }

    /// Sets the id, 1 to 256 bytes.
    pub fn id(mut self, id: impl Into<String>) -> Instance {
        self.id = id.into();
        self
    }

    /// Sets the base URL.
    pub fn url(mut self, url: impl Into<String>) -> Instance {
        self.url = url.into();
        self
    }

    /// Sets the health check path.
    pub fn health_path(mut self, path: impl Into<String>) -> Instance {
        self.health_path = path.into();
        self
    }

    /// Sets the lease TTL, from 3 s to 1 h. The default is 10 s.
    pub fn ttl(mut self, ttl: Duration) -> Instance {
        self.ttl = ttl;
        self
    }

    /// Sets the relative share of traffic, from 1 to 1000. The default is 100.
    pub fn weight(mut self, weight: u32) -> Instance {
        self.weight = weight;
        self
    }

    /// Sets the zone.
    pub fn zone(mut self, zone: impl Into<String>) -> Instance {
        self.zone = zone.into();
        self
    }

    /// Sets the software version.
    pub fn version(mut self, version: impl Into<String>) -> Instance {
        self.version = version.into();
        self
    }

    /// Adds a tag.
    pub fn tag(mut self, tag: impl Into<String>) -> Instance {
        self.tags.push(tag.into());
        self
    }

    /// Adds or replaces a metadata entry.
    pub fn meta(mut self, key: impl Into<String>, value: impl Into<String>) -> Instance {
        self.metadata.insert(key.into(), value.into());
        self
    }

    /// Sets the initial status. The default is [`Status::Up`].
    pub fn status(mut self, status: Status) -> Instance {
        self.status = status;
        self
    }

    /// Returns `consul` or `eureka` if the instance was registered through that API. The registry refuses such a record
    /// in a native registration.
    pub fn registered_through(&self) -> Option<&str> {
        self.metadata.get(metadata::PROTOCOL).map(String::as_str).filter(|name| metadata::is_protocol(name))
    }

    /// Returns whether it is unhealthy only because the reports of its TTL checks have ceased.
    pub(crate) fn has_missed_ttl(&self) -> bool {
        self.read_only(metadata::MISSED_TTL).is_some()
    }

    /// Returns whether the status is [`Status::Draining`] only because a Consul or Eureka check is critical. Such an
    /// instance is up again as soon as the check passes.
    pub fn is_unhealthy(&self) -> bool {
        self.read_only(metadata::STATUS).is_some()
    }

    /// Describes the Consul or Eureka check that is critical or warns, if there is one.
    pub fn health_reason(&self) -> Option<&str> {
        self.read_only(metadata::HEALTH_REASON)
    }

    fn read_only(&self, key: &str) -> Option<&str> {
        self.registered_through().and(self.metadata.get(key)).map(String::as_str)
    }

    /// Rejects obviously invalid records before they are sent.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let limit = |what: &str, value: &str| match value.len() {
            1..=256 => Ok(()),
            0 => Err(Error::invalid(format!("the instance has no {what}"))),
            n => Err(Error::invalid(format!("the {what} is {n} bytes long, the limit is 256"))),
        };
        limit("id", &self.id)?;
        limit("service", &self.service)?;
        if self.url.is_empty() {
            return Err(Error::invalid("the instance has no url"));
        }
        // The protocol would treat these zero values as requests for the defaults.
        if self.ttl < Duration::from_millis(1) {
            return Err(Error::invalid("the instance has no ttl: set it to between 3 s and 1 h"));
        }
        if self.weight == 0 {
            return Err(Error::invalid("the instance has no weight: set it to between 1 and 1000"));
        }
        Ok(())
    }
}

impl Status {
    /// Returns the lowercase name used in `registryctl` tables and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Status::Up => "up",
            Status::Draining => "draining",
            Status::Maintenance => "maintenance",
        }
    }
}

impl From<wire::Instance> for Instance {
    fn from(i: wire::Instance) -> Instance {
        let status = Status::from(i.status());
        Instance {
            id: i.id,
            service: i.service,
            host: i.host,
            port: u16::try_from(i.port).unwrap_or(0),
            url: i.url,
            health_path: i.health_path,
            ttl: Duration::from_millis(u64::from(i.ttl_ms)),
            weight: if i.weight == 0 { WEIGHT_DEFAULT } else { i.weight },
            zone: i.zone,
            version: i.version,
            tags: i.tags,
            metadata: i.metadata.into_iter().collect(),
            status,
            reg_rev: i.reg_rev,
            mod_rev: i.mod_rev,
        }
    }
}

impl From<&Instance> for wire::Instance {
    fn from(i: &Instance) -> wire::Instance {
        wire::Instance {
            id: i.id.clone(),
            service: i.service.clone(),
            host: i.host.clone(),
            port: u32::from(i.port),
            url: i.url.clone(),
            health_path: i.health_path.clone(),
            ttl_ms: u32::try_from(i.ttl.as_millis()).unwrap_or(u32::MAX),
            weight: i.weight,
            zone: i.zone.clone(),
            version: i.version.clone(),
            tags: i.tags.clone(),
            metadata: i.metadata.clone().into_iter().collect(),
            status: wire::instance::Status::from(i.status).into(),
            ..Default::default()
        }
    }
}

impl From<wire::instance::Status> for Status {
    fn from(status: wire::instance::Status) -> Status {
        match status {
            wire::instance::Status::Draining => Status::Draining,
            wire::instance::Status::Maintenance => Status::Maintenance,
            wire::instance::Status::Up | wire::instance::Status::Unspecified => Status::Up,
        }
    }
}

impl From<Status> for wire::instance::Status {
    fn from(status: Status) -> wire::instance::Status {
        match status {
            Status::Up => wire::instance::Status::Up,
            Status::Draining => wire::instance::Status::Draining,
            Status::Maintenance => wire::instance::Status::Maintenance,
        }
    }
}

pub(crate) fn as_millis<S: serde::Serializer>(ttl: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}
