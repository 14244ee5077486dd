//! Finds the instance that a call means by a service id or a check id.
//!
//! Consul's ids are unique only within a node, so the caller's own instance comes first. Otherwise the call takes the only
//! instance with that id in the catalog. That serves operators, and clients whose requests leave from several addresses.

use std::{net::IpAddr, sync::Arc};

use registry_catalog::{Protocol, Record};
use registry_core::registry::Consistency;
use registry_formats::consul::{Instance, quote};

use crate::adapters::consul::{call::Call, reply::Failure};

/// Returns the address that stands for the caller's agent.
pub fn agent(call: &Call) -> Result<IpAddr, Failure> {
    call.peer.ok_or_else(|| Failure::bad_request("the agent endpoints need a connection over IP"))
}

/// Returns the caller's instances.
pub async fn own(call: &Call) -> Result<Vec<Arc<Record>>, Failure> {
    let node = agent(call)?.to_string();
    Ok(call.registry.list_node(Protocol::Consul, &node, Consistency::Linearizable).await?.value)
}

/// Returns the instance with the service id `id`.
pub async fn service(call: &Call, id: &str) -> Result<Option<Arc<Record>>, Failure> {
    let records = call.registry.find_foreign(Protocol::Consul, id, Consistency::Linearizable).await?.value;
    Ok(choose(records, &agent(call)?.to_string()))
}

/// Returns the instance with the check `id`.
pub async fn check(call: &Call, id: &str, consistency: Consistency) -> Result<Option<Arc<Record>>, Failure> {
    let mut records = call.registry.find_check(id, consistency).await?.value;
    records.retain(|record| Instance::of(record).is_consul());
    Ok(choose(records, &agent(call)?.to_string()))
}

pub fn unknown_service(id: &str) -> Failure {
    Failure::not_found(format!("Unknown service ID {}. Call from the address that registered it", quote(id)))
}

pub fn unknown_check(id: &str) -> Failure {
    Failure::not_found(format!("Unknown check ID {}. Call from the address that registered it", quote(id)))
}

fn choose(mut records: Vec<Arc<Record>>, node: &str) -> Option<Arc<Record>> {
    match records.iter().position(|record| Instance::of(record).node() == node) {
        Some(own) => Some(records.swap_remove(own)),
        None if records.len() == 1 => records.pop().filter(|record| is_shared(Instance::of(record))),
        None => None,
    }
}

/// Returns whether callers at other addresses may mean `instance` by its id. Every replica of a service has the same
/// default id: `NAME` in Consul and `NAME-PORT` in Spring. A replica that deregisters before it registers, or twice,
/// must not remove another one.
fn is_shared(instance: Instance<'_>) -> bool {
    let suffix = instance.id().strip_prefix(instance.spec().service.as_str());
    let is_default =
        suffix.is_some_and(|suffix| suffix.is_empty() || suffix == format!("-{}", instance.port()));
    !is_default && !instance.is_external()
}
