//! The JSON objects of Consul's responses. Indexes and ports are numbers, and no list or map is `null`, except
//! the tagged addresses of an external node.

use std::borrow::Cow;

use compact_str::{CompactString, format_compact};
use registry_catalog::{CheckKind, Health, Status};
use serde::{Serialize, Serializer};
use sha2::{Digest, Sha256};

use super::{Instance, NODE_MAINTENANCE_CHECK, Weights, status_name};

/// Returns Consul's index for a catalog revision. Clients treat index 0 as absent, so indexes are ahead by one.
fn index(revision: u64) -> u64 {
    revision.saturating_add(1)
}

/// Returns the id of a node: a UUID (RFC 9562, version 8) derived from its name, so that all registry nodes agree.
pub fn node_id(name: &str) -> CompactString {
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&Sha256::digest(name)[..16]);
    bytes[6] = bytes[6] & 0x0f | 0x80;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    format_compact!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// An object without fields.
#[derive(Clone, Copy, Debug, Serialize)]
struct Empty {}

#[derive(Clone, Copy, Debug)]
struct ServiceMeta<'a>(Instance<'a>);

impl Serialize for ServiceMeta<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.meta())
    }
}

#[derive(Clone, Copy, Debug)]
struct NodeMeta<'a>(Instance<'a>);

impl Serialize for NodeMeta<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.node_meta())
    }
}

/// `null` if there are none, because some Java clients require `wan` in any object.
#[derive(Clone, Copy, Debug)]
struct NodeAddresses<'a>(Instance<'a>);

impl Serialize for NodeAddresses<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut addresses = self.0.node_tagged_addresses().peekable();
        if addresses.peek().is_some() {
            serializer.collect_map(addresses)
        } else {
            serializer.serialize_none()
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct ServiceAddresses<'a>(Instance<'a>);

impl ServiceAddresses<'_> {
    fn is_empty(&self) -> bool {
        self.0.tagged_addresses().next().is_none()
    }
}

impl Serialize for ServiceAddresses<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct Tagged<'a> {
            address: &'a str,
            port: u16,
        }
        serializer.collect_map(
            self.0.tagged_addresses().map(|(tag, address, port)| (tag, Tagged { address, port })),
        )
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Indexes {
    create_index: u64,
    modify_index: u64,
}

impl Indexes {
    fn of(instance: Instance<'_>) -> Indexes {
        let record = instance.record();
        Indexes { create_index: index(record.reg_rev), modify_index: index(record.mod_rev) }
    }
}

/// The node of an instance.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Node<'a> {
    #[serde(rename = "ID")]
    id: CompactString,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: NodeAddresses<'a>,
    meta: NodeMeta<'a>,
    #[serde(flatten)]
    indexes: Indexes,
}

impl<'a> Node<'a> {
    /// Describes the node of `instance`.
    pub fn of(instance: Instance<'a>, datacenter: &'a str) -> Node<'a> {
        Node {
            id: node_id(instance.node()),
            node: instance.node(),
            address: instance.node_address(),
            datacenter,
            tagged_addresses: NodeAddresses(instance),
            meta: NodeMeta(instance),
            indexes: Indexes::of(instance),
        }
    }
}

/// An instance without its node and checks.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service<'a> {
    /// Empty, because the other kinds belong to the service mesh.
    kind: &'static str,
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    address: &'a str,
    #[serde(skip_serializing_if = "ServiceAddresses::is_empty")]
    tagged_addresses: ServiceAddresses<'a>,
    meta: ServiceMeta<'a>,
    port: u16,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenter: Option<&'a str>,
    /// Changes with any other field. Only `agent/service/ID` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_hash: Option<String>,
    #[serde(flatten)]
    indexes: Option<Indexes>,
}

impl<'a> Service<'a> {
    /// Describes `instance` as the catalog and health endpoints do.
    pub fn of(instance: Instance<'a>) -> Service<'a> {
        Service {
            kind: "",
            id: instance.id(),
            service: instance.spec().service.as_str(),
            tags: &instance.spec().tags,
            address: instance.address(),
            tagged_addresses: ServiceAddresses(instance),
            meta: ServiceMeta(instance),
            port: instance.port(),
            weights: instance.weights(),
            enable_tag_override: instance.allows_tag_override(),
            datacenter: None,
            content_hash: None,
            indexes: Some(Indexes::of(instance)),
        }
    }

    /// Describes `instance` as the agent endpoints do.
    pub fn agent(instance: Instance<'a>, datacenter: &'a str) -> Service<'a> {
        Service { datacenter: Some(datacenter), indexes: None, ..Service::of(instance) }
    }

    /// Adds the hash of the other fields.
    pub fn with_content_hash(self) -> Service<'a> {
        let digest = Sha256::digest(serde_json::to_vec(&self).expect("the views have only string keys"));
        let hash = digest[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte));
        Service { content_hash: Some(format!("{hash:016x}")), ..self }
    }
}

/// A check of an instance or of a node. It omits the definition, whose headers may hold credentials.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check<'a> {
    node: &'a str,
    /// The id, which is unique on its node.
    #[serde(rename = "CheckID")]
    pub check_id: Cow<'a, str>,
    name: Cow<'a, str>,
    /// The status.
    #[serde(rename = "Status", serialize_with = "serialize_status")]
    pub health: Health,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    #[serde(rename = "Type")]
    kind: &'static str,
    definition: Empty,
    #[serde(flatten)]
    indexes: Indexes,
}

fn serialize_status<S: Serializer>(health: &Health, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(status_name(*health))
}

impl<'a> Check<'a> {
    /// Returns the check that stands for the maintenance of the instance's node, if it is in maintenance.
    pub fn node_maintenance(instance: Instance<'a>) -> Option<Check<'a>> {
        instance.node_maintenance().map(|check| Check {
            notes: &check.notes,
            kind: "maintenance",
            ..Check::of_node(instance, &check.id, &check.name, check.health)
        })
    }

    fn of_node(instance: Instance<'a>, check_id: &'a str, name: &'a str, health: Health) -> Check<'a> {
        let check = Check::new(instance, check_id.into(), name.into(), health);
        Check { service_id: "", service_name: "", service_tags: &[], ..check }
    }

    fn new(instance: Instance<'a>, check_id: Cow<'a, str>, name: Cow<'a, str>, health: Health) -> Check<'a> {
        Check {
            node: instance.node(),
            check_id,
            name,
            health,
            notes: "",
            output: "",
            service_id: instance.id(),
            service_name: instance.spec().service.as_str(),
            service_tags: &instance.spec().tags,
            kind: "",
            definition: Empty {},
            indexes: Indexes::of(instance),
        }
    }
}

/// Returns the checks of the instance's node. `serfHealth` always passes, and an external node does not have it.
pub fn node_checks(instance: Instance<'_>) -> impl Iterator<Item = Check<'_>> {
    let alive = (!instance.is_external()).then(|| Check {
        output: "Agent alive and reachable",
        ..Check::of_node(instance, "serfHealth", "Serf Health Status", Health::Passing)
    });
    alive.into_iter().chain(Check::node_maintenance(instance))
}

/// Returns the checks of an instance, without those of its node.
///
/// An instance from another API has one check for its lease and health, because Fabio routes only to instances with a
/// check. Draining and maintenance add the check that Consul uses for maintenance. Clients match its id and its name.
pub fn checks(instance: Instance<'_>) -> Vec<Check<'_>> {
    let (spec, id) = (instance.spec(), instance.id());
    let mut checks = Vec::new();
    if instance.is_consul() {
        let own = spec.checks().iter().filter(|check| check.id != NODE_MAINTENANCE_CHECK);
        checks.extend(own.map(|check| Check {
            notes: &check.notes,
            output: &check.output,
            kind: match check.kind {
                CheckKind::Reported => "",
                CheckKind::Ttl { .. } => "ttl",
                CheckKind::Http { .. } => "http",
                CheckKind::Tcp { .. } => "tcp",
                CheckKind::Grpc { .. } => "grpc",
            },
            ..Check::new(instance, check.id.as_str().into(), check.name.as_str().into(), check.health)
        }));
    } else {
        let (check_id, name) = (format!("service:{id}"), format!("Service '{}' check", spec.service));
        checks
            .push(Check { kind: "ttl", ..Check::new(instance, check_id.into(), name.into(), spec.health()) });
    }
    let notes = match spec.status {
        Status::Up => return checks,
        Status::Draining => "draining",
        Status::Maintenance => instance.record().maintenance_reason().unwrap_or_default(),
    };
    let (check_id, name) = (format!("{}{id}", super::MAINTENANCE_CHECK_PREFIX), "Service Maintenance Mode");
    let maintenance = Check::new(instance, check_id.into(), name.into(), Health::Critical);
    checks.push(Check { notes, kind: "maintenance", ..maintenance });
    checks
}

/// An element of `health/service/NAME`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthEntry<'a> {
    node: Node<'a>,
    service: Service<'a>,
    checks: Vec<Check<'a>>,
}

impl<'a> HealthEntry<'a> {
    /// Describes `instance` with its node and all checks.
    pub fn of(instance: Instance<'a>, datacenter: &'a str) -> HealthEntry<'a> {
        let checks = node_checks(instance).chain(checks(instance)).collect();
        HealthEntry { node: Node::of(instance, datacenter), service: Service::of(instance), checks }
    }
}

/// An element of `catalog/service/NAME`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CatalogEntry<'a> {
    #[serde(rename = "ID")]
    id: CompactString,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: NodeAddresses<'a>,
    node_meta: NodeMeta<'a>,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: &'a str,
    #[serde(skip_serializing_if = "ServiceAddresses::is_empty")]
    service_tagged_addresses: ServiceAddresses<'a>,
    service_weights: Weights,
    service_meta: ServiceMeta<'a>,
    service_port: u16,
    service_enable_tag_override: bool,
    #[serde(flatten)]
    indexes: Indexes,
}

impl<'a> CatalogEntry<'a> {
    /// Describes `instance` and its node in one flat object.
    pub fn of(instance: Instance<'a>, datacenter: &'a str) -> CatalogEntry<'a> {
        let (node, service) = (Node::of(instance, datacenter), Service::of(instance));
        CatalogEntry {
            id: node.id,
            node: node.node,
            address: node.address,
            datacenter,
            tagged_addresses: NodeAddresses(instance),
            node_meta: node.meta,
            service_kind: service.kind,
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights,
            service_meta: service.meta,
            service_port: service.port,
            service_enable_tag_override: service.enable_tag_override,
            indexes: node.indexes,
        }
    }
}
