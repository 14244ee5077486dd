//! The records of one name, encoded once for many responses.

use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

use compact_str::CompactString;
use hickory_proto::rr::RecordType;
use registry_catalog::{Health, Record, fold_name};

use super::{
    host_name::{Family, HostName},
    request::Request,
    zone::Zone,
};
use crate::{
    consul::{Instance, node, weights},
    eureka,
};

/// Maximum number of records of one type for one name. No message can hold more.
const RECORDS_MAX: usize = 4096;
/// The factor from an instance's weight to its SRV weight. HAProxy divides SRV weights by 256, which would turn our
/// weights of up to 1,000 into 1 to 4.
const WEIGHT_SCALE: u32 = 64;
const SRV_PRIORITY: u16 = 1;
/// The size of the priority, weight and port before the target of an SRV record.
pub(super) const SRV_FIELDS_BYTES: usize = 6;
/// Maximum number of host names that are resolved for an address query. The answer has the first that has an address.
const ALIASES_RESOLVED_MAX: usize = 4;
/// Maximum number of host names that are resolved for an SRV query. No UDP response holds more.
const TARGETS_RESOLVED_MAX: usize = 256;

/// The data of one record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Data {
    pub bytes: Box<[u8]>,
    /// For an SRV record whose target has a known address, that address.
    pub target_address: Option<IpAddr>,
}

impl Data {
    pub fn new(bytes: impl Into<Box<[u8]>>) -> Data {
        Data { bytes: bytes.into(), target_address: None }
    }
}

/// The records of a name, by type. A name without any does not exist.
#[derive(Clone, Debug, Default)]
pub struct Records {
    a: Vec<Data>,
    aaaa: Vec<Data>,
    cname: Vec<Data>,
    srv: Vec<Data>,
    /// The addresses of the only name in `cname`, if it has been resolved.
    pub(super) aliased: Vec<IpAddr>,
}

/// Where an instance or a node can be reached.
enum Host {
    Address(IpAddr),
    Name(HostName),
}

impl Host {
    /// A Eureka client registers both a host name and an address. The address needs no further lookup.
    fn of(instance: Instance<'_>) -> Option<Host> {
        let address = eureka::fallback_address(instance.spec()).map(|address| address.to_canonical());
        address.map(Host::Address).or_else(|| Host::parse(instance.host()))
    }

    /// Returns `None` for text that is neither an IP address nor a host name.
    fn parse(host: &str) -> Option<Host> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Some(Host::Address(address.to_canonical()));
        }
        HostName::parse(host).map(Host::Name)
    }
}

impl Records {
    /// Returns the records of the instances that take requests and have `tag`, in the order of `instances`.
    pub fn of_service(zone: &Zone, instances: &[Arc<Record>], tag: Option<&str>) -> Records {
        let mut records = Records::default();
        let mut selected = Vec::from_iter(instances.iter().map(|record| Instance::of(record)));
        selected.retain(|instance| {
            instance.health() != Health::Critical && tag.is_none_or(|tag| instance.has_tag(tag))
        });
        crate::passing::prefer_passing(&mut selected, |instance| instance.spec());
        for instance in selected {
            let Some(host) = Host::of(instance) else { continue };
            let (target, target_address) = match &host {
                Host::Address(address) => (zone.address_name(*address), Some(*address)),
                Host::Name(name) => (name.0.to_vec(), None),
            };
            let weight = weights::current(instance.spec()).saturating_mul(WEIGHT_SCALE);
            let weight = u16::try_from(weight).unwrap_or(u16::MAX);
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
    pub fn of_address(address: IpAddr) -> Records {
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
        match asked {
            RecordType::SRV => (asked, &self.srv),
            RecordType::A | RecordType::AAAA | RecordType::CNAME | RecordType::ANY if self.is_alias() => {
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

    /// Returns the host names whose addresses belong in the response to `request`, and the families to try in order.
    pub fn unresolved(
        &self,
        request: &Request,
        rng: &mut fastrand::Rng,
    ) -> (Vec<HostName>, &'static [Family]) {
        let mut aliases = || {
            let mut chosen = rng.choose_multiple(self.aliases(), ALIASES_RESOLVED_MAX);
            rng.shuffle(&mut chosen);
            chosen
        };
        match request.query.as_ref().map(|query| query.query_type).filter(|_| !self.cname.is_empty()) {
            Some(RecordType::A) => (aliases(), &[Family::V4]),
            Some(RecordType::AAAA) => (aliases(), &[Family::V6]),
            Some(RecordType::SRV) => {
                let names = self.cname.iter().take(TARGETS_RESOLVED_MAX);
                (names.map(|data| HostName(data.bytes.clone())).collect(), &[Family::V4, Family::V6])
            }
            _ => (Vec::new(), &[]),
        }
    }

    /// Returns these records with the addresses that were `found` for [`Records::unresolved`], in its order.
    pub fn resolved(&self, found: &[(HostName, Vec<IpAddr>)]) -> Records {
        let mut records = self.clone();
        let mut found = found.iter().filter(|(_, addresses)| !addresses.is_empty());
        let targets: HashMap<&[u8], IpAddr> =
            found.clone().map(|(name, addresses)| (&*name.0, addresses[0])).collect();
        for data in &mut records.srv {
            data.target_address =
                data.target_address.or(targets.get(&data.bytes[SRV_FIELDS_BYTES..]).copied());
        }
        if let Some((name, addresses)) = found.next().filter(|_| self.is_alias()) {
            (records.cname, records.aliased) = (vec![Data::new(name.0.clone())], addresses.clone());
        }
        records
    }

    /// Returns the addresses of `family`.
    pub fn addresses(&self, family: Family) -> Vec<IpAddr> {
        let parse = |data: &Data| match family {
            Family::V4 => <[u8; 4]>::try_from(&*data.bytes).ok().map(IpAddr::from),
            Family::V6 => <[u8; 16]>::try_from(&*data.bytes).ok().map(IpAddr::from),
        };
        let list = if family == Family::V4 { &self.a } else { &self.aaaa };
        list.iter().filter_map(parse).collect()
    }

    /// Returns the host names of which an address query gets one. There are none if the name has an address.
    pub fn aliases(&self) -> impl ExactSizeIterator<Item = HostName> {
        let names = if self.is_alias() { &self.cname[..] } else { &[] };
        names.iter().map(|data| HostName(data.bytes.clone()))
    }

    /// A name has either addresses or a single alias.
    fn is_alias(&self) -> bool {
        self.a.is_empty() && self.aaaa.is_empty() && !self.cname.is_empty()
    }

    fn add(&mut self, host: Host) {
        match host {
            Host::Address(IpAddr::V4(address)) => self.a.push(Data::new(address.octets())),
            Host::Address(IpAddr::V6(address)) => self.aaaa.push(Data::new(address.octets())),
            Host::Name(name) => self.cname.push(Data::new(name.0)),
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
        let nodes = node::one_per_node(instances.iter().map(|record| Instance::of(record)));
        Nodes(nodes.map(|one| (fold_name(one.node()).into(), one.node_address().into())).collect())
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
