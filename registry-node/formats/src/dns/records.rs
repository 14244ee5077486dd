//! The records of one name, encoded once for many responses.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use compact_str::CompactString;
use hickory_proto::rr::RecordType;
use registry_catalog::{Health, Protocol, Record, fold_name};

use super::zone::{Zone, encode_name};
use crate::{consul::Instance, eureka};

/// Maximum number of records of one type for one name. No message can hold more.
const RECORDS_MAX: usize = 4096;
/// The factor from an instance's weight to its SRV weight. HAProxy divides SRV weights by 256, which would turn our
/// weights of up to 1,000 into 1 to 4.
const WEIGHT_SCALE: u32 = 64;
const SRV_PRIORITY: u16 = 1;

/// The data of one record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Data {
    pub bytes: Box<[u8]>,
    /// For an SRV record whose target is in the zone, the address of that target.
    pub target_address: Option<IpAddr>,
}

impl Data {
    pub fn new(bytes: impl Into<Box<[u8]>>) -> Data {
        Data { bytes: bytes.into(), target_address: None }
    }
}

/// The records of a name, by type. A name without any does not exist.
#[derive(Debug, Default)]
pub struct Records {
    a: Vec<Data>,
    aaaa: Vec<Data>,
    cname: Vec<Data>,
    srv: Vec<Data>,
}

/// Where an instance or a node can be reached.
enum Host {
    Address(IpAddr),
    /// An encoded name.
    Name(Vec<u8>),
}

impl Host {
    /// A Eureka client registers both a host name and an address. The address needs no further lookup.
    fn of(instance: Instance<'_>) -> Option<Host> {
        let eureka = instance.spec().foreign.as_ref().filter(|foreign| foreign.protocol == Protocol::Eureka);
        let address = eureka.and_then(|foreign| foreign.attributes.get(eureka::key::IP_ADDRESS));
        match (Host::parse(instance.host()), address.and_then(Host::parse)) {
            (Some(Host::Name(_)) | None, Some(address @ Host::Address(_))) => Some(address),
            (host, _) => host,
        }
    }

    /// Returns `None` for text that is neither an IP address nor a host name.
    fn parse(host: &str) -> Option<Host> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Some(Host::Address(address.to_canonical()));
        }
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let name = encode_name(host.strip_suffix('.').unwrap_or(host));
        name.filter(|_| host.bytes().all(is_allowed)).map(Host::Name)
    }
}

impl Records {
    /// Returns the records of the instances that take requests and have `tag`, in the order of `instances`.
    pub fn of_service(zone: &Zone, instances: &[Arc<Record>], tag: Option<&str>) -> Records {
        let mut records = Records::default();
        for record in instances {
            let instance = Instance::of(record);
            if instance.health() == Health::Critical || tag.is_some_and(|tag| !instance.has_tag(tag)) {
                continue;
            }
            let Some(host) = Host::of(instance) else { continue };
            let (target, target_address) = match &host {
                Host::Address(address) => (zone.address_name(*address), Some(*address)),
                Host::Name(name) => (name.clone(), None),
            };
            let weight = u16::try_from(record.spec.weight.saturating_mul(WEIGHT_SCALE)).unwrap_or(u16::MAX);
            let fields = [SRV_PRIORITY, weight, instance.port()].map(u16::to_be_bytes);
            records
                .srv
                .push(Data { bytes: [fields.as_flattened(), &target].concat().into(), target_address });
            records.add(host);
        }
        for list in [&mut records.a, &mut records.aaaa, &mut records.cname, &mut records.srv] {
            let mut seen = HashSet::new();
            list.retain(|data| seen.len() < RECORDS_MAX && seen.insert(data.clone()));
            list.shrink_to_fit();
        }
        records
    }

    /// Returns the one record of `address`.
    pub(super) fn of_address(address: IpAddr) -> Records {
        let mut records = Records::default();
        records.add(Host::Address(address));
        records
    }

    /// Returns whether there is no record of any type.
    pub fn is_empty(&self) -> bool {
        self.lists().iter().all(|list| list.is_empty())
    }

    /// Returns the approximate memory use.
    pub fn bytes(&self) -> usize {
        self.lists().into_iter().flatten().map(|data| size_of::<Data>() + data.bytes.len()).sum()
    }

    /// Returns the records that answer a question of type `asked`, and their type.
    pub(super) fn select(&self, asked: RecordType, rng: &mut fastrand::Rng) -> (RecordType, &[Data]) {
        // A name has either addresses or a single alias.
        let is_alias = self.a.is_empty() && self.aaaa.is_empty() && !self.cname.is_empty();
        match asked {
            RecordType::SRV => (asked, &self.srv),
            RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY if is_alias => {
                let index = rng.usize(..self.cname.len());
                (RecordType::CNAME, &self.cname[index..=index])
            }
            // RFC 8482 allows one type in response to ANY.
            RecordType::ANY if self.a.is_empty() => (RecordType::AAAA, &self.aaaa),
            RecordType::A | RecordType::ANY => (RecordType::A, &self.a),
            RecordType::AAAA => (asked, &self.aaaa),
            _ => (asked, &[]),
        }
    }

    fn add(&mut self, host: Host) {
        match host {
            Host::Address(IpAddr::V4(address)) => self.a.push(Data::new(address.octets())),
            Host::Address(IpAddr::V6(address)) => self.aaaa.push(Data::new(address.octets())),
            Host::Name(name) => self.cname.push(Data::new(name)),
        }
    }

    fn lists(&self) -> [&Vec<Data>; 4] {
        [&self.a, &self.aaaa, &self.cname, &self.srv]
    }
}

/// The address of each node that Consul's API shows, by its name in lower case.
#[derive(Debug)]
pub struct Nodes(HashMap<CompactString, CompactString>);

impl Nodes {
    /// Collects the nodes of `instances`, whatever their health.
    pub fn of(instances: &[Arc<Record>]) -> Nodes {
        let mut nodes = HashMap::new();
        for instance in instances.iter().map(|record| Instance::of(record)) {
            nodes.entry(fold_name(instance.node()).into()).or_insert_with(|| instance.node_address().into());
        }
        Nodes(nodes)
    }

    /// Returns the record of the node `name`, which must be in lower case.
    pub fn records(&self, name: &str) -> Records {
        let mut records = Records::default();
        if let Some(host) = self.0.get(name).and_then(|address| Host::parse(address)) {
            records.add(host);
        }
        records
    }
}
