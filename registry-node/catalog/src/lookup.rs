//! Lookups by the keys of other registries' APIs, and the indexes behind them. The indexes are derived from the records,
//! so they are neither hashed nor stored.

use std::{borrow::Cow, sync::Arc};

use compact_str::CompactString;

use super::{
    Catalog, InstanceId, Protocol, Record, ServiceName, Spec, Status, WEIGHT_DEFAULT, cow_map::CowMap,
};

/// The attribute that holds Consul's `Weights.Passing`, if the client has given it.
pub const WEIGHT_ATTRIBUTE: &str = "weight_passing";

/// Returns `name` in ASCII lower case, the form in which lookups compare service names.
pub fn fold_name(name: &str) -> Cow<'_, str> {
    match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => Cow::Owned(name.to_ascii_lowercase()),
        false => Cow::Borrowed(name),
    }
}

/// Sets of values by a string key. No set is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Index<T>(CowMap<CompactString, CowMap<T, ()>>);

impl<T> Default for Index<T> {
    fn default() -> Self {
        Index(CowMap::default())
    }
}

impl<T: AsRef<str> + Clone> Index<T> {
    pub fn insert(&mut self, key: &str, value: &T) {
        self.0.get_or_insert_with(&key.into(), CowMap::default).insert(value.clone(), ());
    }

    pub fn remove(&mut self, key: &str, value: &T) {
        let Some(values) = self.0.get_mut(key) else { return };
        values.remove(value);
        if values.is_empty() {
            self.0.remove(key);
        }
    }

    pub fn contains(&self, key: &str) -> bool {
        self.0.get(key).is_some()
    }

    fn get<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a T> + use<'a, T> {
        self.0.get(key).into_iter().flat_map(CowMap::keys)
    }

    /// Iterates over the values that `key` has here and `other_key` has in `other`, at the cost of the smaller set.
    fn common<'a>(
        &'a self,
        key: &str,
        other: &'a Index<T>,
        other_key: &str,
    ) -> impl Iterator<Item = &'a T> + use<'a, T> {
        let sets = self.0.get(key).zip(other.0.get(other_key));
        let by_size = sets.map(|(a, b)| if a.len() <= b.len() { (a, b) } else { (b, a) });
        by_size.into_iter().flat_map(|(small, large)| small.keys().filter(|value| large.get(value).is_some()))
    }
}

/// The ids of the foreign instances by client id, node and check id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignIndex {
    client_ids: Index<InstanceId>,
    nodes: Index<InstanceId>,
    checks: Index<InstanceId>,
    /// The instances of Consul that are not draining and have the default weight, by service.
    unweighted: Index<InstanceId>,
    /// The other ones that are not draining.
    weighted: Index<InstanceId>,
}

impl ForeignIndex {
    pub fn insert(&mut self, spec: &Spec) {
        self.update(spec, Index::insert);
    }

    pub fn remove(&mut self, spec: &Spec) {
        self.update(spec, Index::remove);
    }

    fn update(&mut self, spec: &Spec, change: impl Fn(&mut Index<InstanceId>, &str, &InstanceId)) {
        let Some(foreign) = &spec.foreign else { return };
        change(&mut self.client_ids, &foreign.client_id, &spec.id);
        change(&mut self.nodes, &foreign.node, &spec.id);
        for check in &foreign.checks {
            change(&mut self.checks, &check.id, &spec.id);
        }
        if foreign.protocol == Protocol::Consul && spec.status != Status::Draining {
            let passing = foreign.attributes.get(WEIGHT_ATTRIBUTE);
            let is_default = spec.weight == WEIGHT_DEFAULT && passing.is_none_or(|passing| passing == "1");
            let index = if is_default { &mut self.unweighted } else { &mut self.weighted };
            change(index, spec.service.as_str(), &spec.id);
        }
    }
}

impl Catalog {
    /// Iterates over the services that have an instance and whose name equals `name`, ignoring ASCII case.
    pub fn services_named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a ServiceName> + use<'a> {
        self.names.get(&fold_name(name))
    }

    /// Returns the records of [`Catalog::services_named`], sorted by id.
    pub fn list_named(&self, name: &str) -> Vec<Arc<Record>> {
        let members = self.services_named(name).flat_map(|service| self.members(service));
        let mut records: Vec<_> = members.cloned().collect();
        if self.services_named(name).nth(1).is_some() {
            records.sort_by(|a, b| a.spec.id.cmp(&b.spec.id));
        }
        records
    }

    /// Returns a revision that rises whenever [`Catalog::list_named`] changes, removals included. It never falls, never
    /// exceeds the catalog's revision, and is equal on nodes that have applied the same entries. It is 0 in a new catalog.
    ///
    /// It can also rise without such a change. All names without instances share one revision, that of the last removal
    /// of any service's last instance.
    pub fn service_revision(&self, name: &str) -> u64 {
        self.revisions.get(&fold_name(name))
    }

    /// Iterates in id order over the instances of `protocol` that have this client id.
    pub fn find_foreign<'a>(
        &'a self,
        protocol: Protocol,
        client_id: &str,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.indexed(&self.foreign.client_ids, client_id).filter(move |record| uses(record, protocol))
    }

    /// Iterates in id order over the instances of `protocol` on this node. The name must match exactly.
    pub fn list_node<'a>(
        &'a self,
        protocol: Protocol,
        node: &str,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.indexed(&self.foreign.nodes, node).filter(move |record| uses(record, protocol))
    }

    /// Iterates in id order over the instances that have a check with this id.
    pub fn find_check<'a>(&'a self, check_id: &str) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.indexed(&self.foreign.checks, check_id)
    }

    /// Returns the instance that has this client id on a Consul node.
    pub fn find_on_node(&self, node: &str, client_id: &str) -> Option<&Arc<Record>> {
        self.on_consul_node(node, &self.foreign.client_ids, client_id).next()
    }

    /// Iterates in id order over the instances on a Consul node that have a check with this id.
    pub fn find_check_on_node<'a>(
        &'a self,
        node: &str,
        check_id: &str,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        self.on_consul_node(node, &self.foreign.checks, check_id)
    }

    /// Returns the instances of `service` that have Consul's default weight, if another one has a different weight.
    /// Draining instances are left out, because writing one again would end the barrier of its drain.
    pub fn unweighted_beside_weighted(&self, service: &ServiceName) -> Vec<Arc<Record>> {
        if !self.foreign.weighted.contains(service.as_str()) {
            return Vec::new();
        }
        self.indexed(&self.foreign.unweighted, service.as_str()).cloned().collect()
    }

    fn on_consul_node<'a>(
        &'a self,
        node: &str,
        index: &'a Index<InstanceId>,
        key: &str,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        let records = self.foreign.nodes.common(node, index, key).filter_map(|id| self.get(id));
        records.filter(|record| uses(record, Protocol::Consul))
    }

    fn indexed<'a>(
        &'a self,
        index: &'a Index<InstanceId>,
        key: &str,
    ) -> impl Iterator<Item = &'a Arc<Record>> + use<'a> {
        index.get(key).map(|id| self.get(id).expect("every indexed id is in `records`"))
    }
}

fn uses(record: &Record, protocol: Protocol) -> bool {
    record.spec.foreign.as_ref().is_some_and(|foreign| foreign.protocol == protocol)
}
