//! The names in the zone, and what each refers to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use compact_str::CompactString;
use hickory_proto::{op::ResponseCode, rr::Name};

use super::{
    host_name::{HostName, encode_name},
    request::Request,
};

/// The zone of one domain and one datacenter.
#[derive(Debug)]
pub struct Zone {
    /// The labels of the domain, in lower case.
    domain: Vec<String>,
    /// The size of the encoded domain.
    pub(super) domain_bytes: usize,
    datacenter: String,
    /// The encoded name `addr.DATACENTER.DOMAIN`.
    address_suffix: Vec<u8>,
    server: Option<IpAddr>,
}

/// The instances that a name selects. Both names are in lower case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Selector {
    /// The service.
    pub service: CompactString,
    /// The tag that the instances must have.
    pub tag: Option<CompactString>,
}

/// What a name in the zone refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// Instances of a service. The answer needs [`Records::of_service`](super::Records::of_service).
    Service(Selector),
    /// A node, in lower case. The answer needs [`Nodes::records`](super::Nodes::records).
    Node(CompactString),
    /// A name that stands for this address.
    Address(IpAddr),
    /// The domain itself.
    Apex,
    /// A name that exists without records, such as `service.consul`. A resolver that asks for one label after another
    /// (RFC 9156) would stop at NXDOMAIN.
    Empty,
    /// A name that does not exist.
    Unknown,
}

impl Zone {
    /// Creates a zone. `server` is the address of `ns.DOMAIN`. Returns `None` if the names of SRV targets would be
    /// invalid or too long.
    pub fn new(domain: &str, datacenter: &str, server: Option<IpAddr>) -> Option<Zone> {
        let (domain, datacenter) = (domain.to_ascii_lowercase(), datacenter.to_ascii_lowercase());
        let suffix = format!("addr.{datacenter}.{domain}");
        encode_name(&format!("{:032x}.{suffix}", 0))?;
        Some(Zone {
            domain_bytes: encode_name(&domain)?.len(),
            domain: domain.split('.').map(str::to_owned).collect(),
            datacenter,
            address_suffix: encode_name(&suffix)?,
            server,
        })
    }

    /// Returns what the name in `request` refers to, or the error to respond with.
    pub fn subject(&self, request: &Request) -> Result<Subject, ResponseCode> {
        self.interpret(&request.question()?.name.iter().collect::<Vec<_>>())
    }

    /// Returns what `name` refers to, or `None` if it is outside the zone.
    pub fn subject_of(&self, name: &HostName) -> Option<Subject> {
        self.interpret(&name.labels().collect::<Vec<_>>()).ok()
    }

    /// Returns the encoded size of the longest end of `name` that no service or node has chosen, such as `service.dc1.consul`.
    /// A resolver may forward only that part, and then rejects a negative response whose SOA record names a parent of it.
    pub(super) fn fixed_suffix_bytes(&self, name: &Name) -> usize {
        let own = Vec::from_iter(name.iter().rev().skip(self.domain.len()));
        let is = |label: &[u8], word: &str| label.eq_ignore_ascii_case(word.as_bytes());
        let kind =
            own.iter().position(|label| ["service", "node", "addr"].iter().any(|word| is(label, word)));
        let datacenter = own.first().filter(|label| is(label, &self.datacenter)).map(|_| 0);
        let fixed = kind.or(datacenter).map_or(&[][..], |last| &own[..=last]);
        self.domain_bytes + fixed.iter().map(|label| 1 + label.len()).sum::<usize>()
    }

    fn interpret(&self, labels: &[&[u8]]) -> Result<Subject, ResponseCode> {
        let own = labels.len().checked_sub(self.domain.len()).ok_or(ResponseCode::Refused)?;
        let (labels, domain) = labels.split_at(own);
        if !domain.iter().zip(&self.domain).all(|(asked, own)| asked.eq_ignore_ascii_case(own.as_bytes())) {
            return Err(ResponseCode::Refused);
        }
        let text = |label: &&[u8]| {
            let mut label = CompactString::from_utf8(label).ok()?;
            label.make_ascii_lowercase();
            (!label.contains(char::is_control)).then_some(label)
        };
        let Some(labels) = labels.iter().map(text).collect::<Option<Vec<_>>>() else {
            return Ok(Subject::Unknown);
        };
        let labels: Vec<&str> = labels.iter().map(CompactString::as_str).collect();
        Ok(match labels[..] {
            [] => Subject::Apex,
            ["ns"] => self.server.map_or(Subject::Empty, Subject::Address),
            [ref rest @ .., last] if last == self.datacenter => match in_datacenter(rest) {
                // The datacenter may be named `service` or `node`.
                Subject::Unknown => in_datacenter(&labels),
                subject => subject,
            },
            [.., "dc" | "ns" | "ap"] => self.in_locality(&labels),
            _ => in_datacenter(&labels),
        })
    }

    /// Interprets labels that end in pairs such as `dc1.dc`, which name the datacenter, the namespace and the partition.
    fn in_locality(&self, mut labels: &[&str]) -> Subject {
        loop {
            labels = match *labels {
                [ref rest @ .., name, "dc"] if name == self.datacenter => rest,
                [ref rest @ .., "default", "ns" | "ap"] => rest,
                ["dc" | "ns" | "ap"] => return Subject::Empty,
                _ => return in_datacenter(labels),
            }
        }
    }

    /// Returns the encoded name that stands for `address`.
    pub(super) fn address_name(&self, address: IpAddr) -> Vec<u8> {
        let digits = match address {
            IpAddr::V4(address) => format!("{:08x}", address.to_bits()),
            IpAddr::V6(address) => format!("{:032x}", address.to_bits()),
        };
        [&[digits.len() as u8], digits.as_bytes(), &self.address_suffix].concat()
    }
}

/// Interprets the labels before the datacenter, or before the domain if the name has no datacenter.
fn in_datacenter(labels: &[&str]) -> Subject {
    let service = |service: &str, tag: Option<CompactString>| {
        Subject::Service(Selector { service: service.into(), tag })
    };
    let is_prefixed = |label: &str| label.len() > 1 && label.starts_with('_');
    match *labels {
        [] | ["service" | "node" | "addr"] => Subject::Empty,
        // This is the parent of `_NAME._TAG`.
        [tag] if is_prefixed(tag) => Subject::Empty,
        [name, tag, "service"] | [name, tag] if is_prefixed(name) && is_prefixed(tag) => {
            service(&name[1..], (tag != "_tcp").then(|| tag[1..].into()))
        }
        [ref tag @ .., name, "service"] => service(name, (!tag.is_empty()).then(|| tag.join(".").into())),
        [ref name @ .., "node"] => Subject::Node(name.join(".").into()),
        [digits, "addr"] => parse_address(digits).map_or(Subject::Unknown, Subject::Address),
        _ => Subject::Unknown,
    }
}

fn parse_address(digits: &str) -> Option<IpAddr> {
    // `from_str_radix` also accepts a sign.
    let bits = u128::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))?;
    match digits.len() {
        8 => Some(Ipv4Addr::from_bits(bits as u32).into()),
        32 => Some(Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}
