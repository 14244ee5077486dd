//! Finds the instance that a call means by a service id or a check id.
//!
//! Consul's ids are unique only within a node, so the caller's own instance comes first. Otherwise the call may take the
//! only instance with that id in the catalog. That serves operators, and clients whose requests leave from several addresses.

use std::{net::IpAddr, sync::Arc};

use axum::http::StatusCode;
use flux_records::wording::some_of;
use registry_catalog::{InstanceId, Protocol, Record, Spec};
use registry_core::registry::{Consistency, Error};
use registry_formats::consul::{Instance, quote};

use crate::adapters::consul::{call::Call, reply::Failure};

/// The readable instances that have an id, and the caller's node.
pub struct Matches {
    records: Vec<Arc<Record>>,
    node: String,
}

impl Matches {
    /// Returns the instance on the caller's node.
    pub fn own(&self) -> Option<&Record> {
        self.records.iter().map(|record| &**record).find(|record| Instance::of(record).node() == self.node)
    }

    /// Returns the instance that a read or a change of maintenance means.
    pub fn for_operator(&self) -> Option<&Record> {
        self.own().or_else(|| self.unique())
    }

    /// Returns the instance that a TTL report or a deregistration means. An instance without an `Address` is at its
    /// node's address, so such a call from elsewhere comes from another replica with the same id.
    pub fn for_owner(&self) -> Option<&Record> {
        self.own().or_else(|| self.unique().filter(|record| !Instance::of(record).address().is_empty()))
    }

    /// Fails with the names of the nodes if any instance has the id. `kind` is `service` or `check`.
    pub fn require_none(&self, kind: &str, id: &str) -> Result<(), Failure> {
        if self.records.is_empty() {
            return Ok(());
        }
        let nodes = some_of(self.records.iter().map(|record| quote(Instance::of(record).node())));
        Err(Failure::not_found(format!(
            "Unknown {kind} ID {} on the node {}. It is registered on {nodes}. Call from the address that registered \
             it, or remove it with catalog/deregister and its Node",
            quote(id),
            self.node
        )))
    }

    fn unique(&self) -> Option<&Record> {
        let [record] = &self.records[..] else { return None };
        is_shared(Instance::of(record)).then_some(&**record)
    }
}

/// Returns the address that stands for the caller's agent.
pub fn agent(call: &Call) -> Result<IpAddr, Failure> {
    call.peer.ok_or_else(|| Failure::bad_request("the agent endpoints need a connection over IP"))
}

/// Returns the caller's instances.
pub async fn own(call: &Call) -> Result<Vec<Arc<Record>>, Failure> {
    let node = agent(call)?.to_string();
    Ok(call.registry.list_node(Protocol::Consul, &node, Consistency::Linearizable).await?.value)
}

/// Returns the instances with the service id `id`.
pub async fn services(call: &Call, id: &str) -> Result<Matches, Failure> {
    let records = call.registry.find_foreign(Protocol::Consul, id, Consistency::Linearizable).await?.value;
    Ok(Matches { records, node: agent(call)?.to_string() })
}

/// Returns the registrations of `spec` from other addresses. One process listens at an `Address` and a port, so a client that
/// repeats them with an id of its own has only moved, as a container or a CI job does.
pub async fn same_instance_elsewhere(call: &Call, spec: &Spec) -> Result<Vec<Arc<Record>>, Failure> {
    let id = spec.foreign.as_ref().map_or("", |foreign| &foreign.client_id);
    // Every replica has the default id, so the search would cost as much as the service has instances.
    if is_default_id(id, spec.service.as_str(), spec.port) {
        return Ok(Vec::new());
    }
    let Matches { mut records, node } = services(call, id).await?;
    records.retain(|record| {
        let other = Instance::of(record);
        (&record.spec.service, &record.spec.host, record.spec.port) == (&spec.service, &spec.host, spec.port)
            && other.node() != node
            && !other.address().is_empty()
            && is_shared(other)
    });
    Ok(records)
}

/// Returns the instance that a read or a change of maintenance means by the service id `id`.
pub async fn service(call: &Call, id: &str) -> Result<Record, Failure> {
    services(call, id).await?.for_operator().cloned().ok_or_else(|| unknown_service(id))
}

/// Returns the instances with the check `id`.
pub async fn checks(call: &Call, id: &str) -> Result<Matches, Failure> {
    let mut records = call.registry.find_check(id, Consistency::Linearizable).await?.value;
    records.retain(|record| Instance::of(record).is_consul());
    Ok(Matches { records, node: agent(call)?.to_string() })
}

/// Fails if `id` is that of a readable instance of another API, which Consul's API lists but cannot change. With `node`,
/// the instance must be on that node.
pub async fn refuse_other_api(call: &Call, id: &str, node: Option<&str>) -> Result<(), Failure> {
    let Ok(id) = InstanceId::new(id) else { return Ok(()) };
    match call.registry.get(id, Consistency::Linearizable, 0).await {
        Ok(found) => found.value.as_deref().map_or(Ok(()), |record| refuse_listed(record, node)),
        Err(Error::PermissionDenied { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Like [`refuse_other_api`], for a record.
pub fn refuse_listed(record: &Record, node: Option<&str>) -> Result<(), Failure> {
    let instance = Instance::of(record);
    if instance.is_consul() || node.is_some_and(|node| !node.eq_ignore_ascii_case(instance.node())) {
        return Ok(());
    }
    let id = quote(instance.id());
    let why =
        format!("the instance {id} is registered through another API; change it there, or with registryctl");
    Err(Failure::new(StatusCode::CONFLICT, why))
}

pub fn unknown_service(id: &str) -> Failure {
    Failure::not_found(format!("Unknown service ID {}. Call from the address that registered it", quote(id)))
}

pub fn unknown_check(id: &str) -> Failure {
    Failure::not_found(format!("Unknown check ID {}. Call from the address that registered it", quote(id)))
}

/// Returns whether callers at other addresses may mean `instance` by its id. Every replica of a service has the same
/// default id: `NAME` in Consul and `NAME-PORT` in Spring. A replica that deregisters before it registers, or twice,
/// must not remove another one.
fn is_shared(instance: Instance<'_>) -> bool {
    !is_default_id(instance.id(), instance.spec().service.as_str(), instance.port())
        && !instance.is_external()
}

fn is_default_id(id: &str, service: &str, port: u16) -> bool {
    id.strip_prefix(service).is_some_and(|suffix| suffix.is_empty() || suffix == format!("-{port}"))
}
