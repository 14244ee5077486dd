//! A catalog record in Consul's terms, whichever API registered it.
//!
//! Consul's clients expect a node for every instance. An instance from another API gets the host of its URL as its node.

use registry_catalog::{Check, Foreign, Health, Protocol, Record, Spec, Status};
use serde::Serialize;

use super::{NODE_MAINTENANCE_CHECK, attribute};

/// A record as Consul's clients see it.
#[derive(Clone, Copy, Debug)]
pub struct Instance<'a> {
    record: &'a Record,
    /// Set only for an instance that was registered through Consul's API.
    consul: Option<&'a Foreign>,
}

/// The weights of an instance, by the status of its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Weights {
    /// The weight while all checks pass.
    pub passing: u64,
    /// The weight while a check warns.
    pub warning: u64,
}

impl Weights {
    /// Returns the weights of `spec` as they were registered. Consul's default is 1.
    pub fn of(spec: &Spec) -> Weights {
        let weight = |key| match consul(spec) {
            Some(foreign) => foreign.attributes.get(key).and_then(|weight| weight.parse().ok()).unwrap_or(1),
            None => spec.weight.into(),
        };
        Weights { passing: weight(attribute::WEIGHT_PASSING), warning: weight(attribute::WEIGHT_WARNING) }
    }
}

impl<'a> Instance<'a> {
    /// Wraps `record`.
    pub fn of(record: &'a Record) -> Instance<'a> {
        Instance { record, consul: consul(&record.spec) }
    }

    /// Returns the record.
    pub fn record(self) -> &'a Record {
        self.record
    }

    /// Returns the record's spec.
    pub fn spec(self) -> &'a Spec {
        &self.record.spec
    }

    /// Returns whether the instance was registered through Consul's API.
    pub fn is_consul(self) -> bool {
        self.consul.is_some()
    }

    /// Returns whether the instance was registered with `catalog/register`, and so has no agent.
    pub fn is_external(self) -> bool {
        self.attribute(attribute::EXTERNAL).is_some()
    }

    /// Returns the service id, which is unique on its node.
    pub fn id(self) -> &'a str {
        self.consul.map_or(self.spec().id.as_str(), |foreign| &foreign.client_id)
    }

    /// Returns the name of the node.
    pub fn node(self) -> &'a str {
        self.consul.map_or_else(|| self.host(), |foreign| &foreign.node)
    }

    /// Returns the address of the node.
    pub fn node_address(self) -> &'a str {
        self.attribute(attribute::NODE_ADDRESS).unwrap_or_else(|| self.host())
    }

    /// Returns the metadata of the node.
    pub fn node_meta(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.group(attribute::NODE_META)
    }

    /// Returns the tagged addresses of the node. As in Consul, an agent's node has its address as `lan` and `wan`.
    pub fn node_tagged_addresses(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let of_agent = (!self.is_external()).then(|| ["lan", "wan"].map(|tag| (tag, self.node_address())));
        of_agent.into_iter().flatten().chain(self.group(attribute::NODE_TAGGED_ADDRESS))
    }

    /// Returns the check that stands for the maintenance of the node, if it is in maintenance.
    pub fn node_maintenance(self) -> Option<&'a Check> {
        self.spec().check(NODE_MAINTENANCE_CHECK)
    }

    /// Returns the tag, the address and the port of each tagged address of the service.
    pub fn tagged_addresses(self) -> impl Iterator<Item = (&'a str, &'a str, u16)> {
        self.group(attribute::TAGGED_ADDRESS).filter_map(|(tag, value)| {
            let (port, address) = value.split_once(' ')?;
            Some((tag, address, port.parse().ok()?))
        })
    }

    /// Returns the address as it was registered. If it is empty, clients use the node's address.
    pub fn address(self) -> &'a str {
        match self.consul {
            Some(_) => self.attribute(attribute::ADDRESS).unwrap_or_default(),
            None => self.host(),
        }
    }

    /// Returns the host name or IP address to connect to. An IPv6 address has no brackets.
    pub fn host(self) -> &'a str {
        self.endpoint().0
    }

    /// Returns the port to connect to, or 0 if there is none.
    pub fn port(self) -> u16 {
        self.endpoint().1
    }

    /// Returns the weights as they were registered. Consul's default is 1.
    pub fn weights(self) -> Weights {
        Weights::of(self.spec())
    }

    /// Returns the registered `EnableTagOverride`.
    pub fn allows_tag_override(self) -> bool {
        self.attribute(attribute::TAG_OVERRIDE).is_some_and(|value| value != "false")
    }

    /// Returns the service's metadata. An instance from another API also has its zone and version there, and `secure`
    /// if it uses HTTPS, because Spring Cloud Consul reads those keys.
    pub fn meta(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let spec = self.spec();
        let secure = if is_https(&spec.url) { "true" } else { "" };
        let derived = [("secure", secure), ("version", spec.version.as_str()), ("zone", spec.zone.as_str())];
        let derived = derived.into_iter().filter(move |(key, value)| {
            !self.is_consul() && !value.is_empty() && spec.metadata.get(key).is_none()
        });
        spec.metadata.iter().chain(derived)
    }

    /// Returns whether the instance has `tag`, ignoring ASCII case.
    pub fn has_tag(self, tag: &str) -> bool {
        self.spec().tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }

    /// Returns the status of the worst check. Draining and maintenance are critical.
    pub fn health(self) -> Health {
        match self.spec().status {
            Status::Up => self.spec().health(),
            Status::Draining | Status::Maintenance => Health::Critical,
        }
    }

    fn attribute(self, key: &str) -> Option<&'a str> {
        self.consul?.attributes.get(key)
    }

    /// Returns the attributes whose keys start with `prefix`, without it.
    fn group(self, prefix: &'static str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let attributes = self.consul.into_iter().flat_map(|foreign| foreign.attributes.iter());
        attributes.filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value)))
    }

    /// The URL takes precedence over `host` and `port`, because the balancers connect to it.
    fn endpoint(self) -> (&'a str, u16) {
        let spec = self.spec();
        let Some((_, rest)) = spec.url.split_once("://") else { return (&spec.host, spec.port) };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let address = authority.rsplit('@').next().unwrap_or_default();
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port.parse().ok()),
            _ => (address, None),
        };
        (host.trim_matches(['[', ']']), port.unwrap_or(if is_https(&spec.url) { 443 } else { 80 }))
    }
}

fn consul(spec: &Spec) -> Option<&Foreign> {
    spec.foreign.as_deref().filter(|foreign| foreign.protocol == Protocol::Consul)
}

fn is_https(url: &str) -> bool {
    url.get(.."https:".len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"))
}
