//! Consul's nodes. The catalog has none, so each instance carries a copy of its node's address, metadata and maintenance.

use std::{collections::BTreeMap, sync::Arc};

use registry_catalog::{
    Check, CheckKind, Health, InstanceId, Record, ServiceName, Spec, SpecLimits, clip_output,
};

use super::{Error, Instance, NODE_MAINTENANCE_CHECK, address, attribute};

/// The service that lists the registry's own nodes.
pub const SERVERS: &str = "consul";

/// Returns a record of the service [`SERVERS`] on `host`. It has no port, so that a proxy that routes to every service
/// does not publish one of the registry.
pub fn server(host: &str) -> Arc<Record> {
    let (id, service) = (InstanceId::new(SERVERS), ServiceName::new(SERVERS));
    let spec = Spec::new(id.expect("the name is valid"), service.expect("the name is valid"), "");
    let spec = Arc::new(Spec { host: host.into(), weight: 1, ..spec });
    Arc::new(Record { spec, reg_rev: 0, mod_rev: 0, changed: Arc::default() })
}

/// Returns the instance that describes each node, sorted by node: the latest of `catalog/register`, or else of an agent,
/// or else of another API. Only the first kind needs a grant for the other services on the node.
pub fn one_per_node<'a>(instances: impl Iterator<Item = Instance<'a>>) -> impl Iterator<Item = Instance<'a>> {
    let rank =
        |instance: Instance<'_>| (instance.is_external(), instance.is_consul(), instance.record().reg_rev);
    let mut nodes = BTreeMap::new();
    for instance in instances {
        let best = nodes.entry(registry_catalog::fold_name(instance.node())).or_insert(instance);
        if rank(instance) > rank(*best) {
            *best = instance;
        }
    }
    nodes.into_values()
}

/// Returns the check that puts an instance into the maintenance of its node.
pub fn maintenance(reason: &str) -> Check {
    Check {
        id: NODE_MAINTENANCE_CHECK.into(),
        name: "Node Maintenance Mode".into(),
        notes: clip_output(reason).into(),
        kind: CheckKind::Reported,
        health: Health::Critical,
        output: clip_output(reason).into(),
        remove_after_ms: None,
    }
}

/// What `catalog/register` says about a node.
#[derive(Clone, Debug, Default)]
pub struct Description {
    /// Empty if it is not given.
    pub(super) address: String,
    /// The attributes for `NodeMeta` and `TaggedAddresses`.
    pub(super) attributes: Vec<(String, String)>,
}

impl Description {
    /// The prefixes of the attributes. A description replaces only the groups that it has.
    const GROUPS: [&str; 2] = [attribute::NODE_META, attribute::NODE_TAGGED_ADDRESS];

    /// Returns the description that `instance` carries.
    pub fn of(instance: Instance<'_>) -> Description {
        let stored = instance.spec().foreign.iter().flat_map(|foreign| foreign.attributes.iter());
        let stored = stored.filter(|(key, _)| Self::GROUPS.iter().any(|group| key.starts_with(group)));
        let attributes = stored.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Description { address: instance.node_address().to_owned(), attributes }
    }

    /// Returns whether it says nothing.
    pub fn is_empty(&self) -> bool {
        self.address.is_empty() && self.attributes.is_empty()
    }

    /// Returns whether it gives the node's address.
    pub fn has_address(&self) -> bool {
        !self.address.is_empty()
    }

    /// Returns whether it says anything that `instance` does not carry.
    pub fn changes(&self, instance: Instance<'_>) -> bool {
        let known = Description::of(instance);
        (self.has_address() && self.address != known.address)
            || self.attributes.iter().any(|pair| !known.attributes.contains(pair))
    }

    /// Returns `spec` on a node with this description. A service without an address of its own moves with the node.
    pub fn apply(&self, spec: &Spec, limits: &SpecLimits) -> Result<Spec, Error> {
        let mut spec = spec.clone();
        let Some(foreign) = spec.foreign.as_mut().map(Arc::make_mut) else { return Ok(spec) };
        let is_given = |group: &str| self.attributes.iter().any(|(key, _)| key.starts_with(group));
        let is_replaced =
            |key: &str| Self::GROUPS.iter().any(|group| key.starts_with(group) && is_given(group));
        let kept = foreign.attributes.iter().filter(|(key, _)| !is_replaced(key));
        let given = self.attributes.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let address = self.has_address().then_some((attribute::NODE_ADDRESS, self.address.as_str()));
        let moves = address.is_some() && foreign.attributes.get(attribute::ADDRESS).is_none();
        foreign.attributes = kept.chain(given).chain(address).collect();
        if moves {
            spec.host = self.address.as_str().into();
            spec.url = address::url(&spec.host, spec.port, &spec.metadata).into();
        }
        spec.validate(limits)?;
        Ok(spec)
    }
}
