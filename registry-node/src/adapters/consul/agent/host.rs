//! `agent/maintenance`: the maintenance of the caller's node, which is a critical check of each of its instances.

use axum::extract::State;
use registry_catalog::{Check, Role, Spec};
use registry_formats::consul::{Instance, NODE_MAINTENANCE_CHECK, node, registration};

use super::{find, store};
use crate::adapters::consul::{Consul, call::Call, reply::Failure};

/// The notes of a maintenance check if the client gives no reason.
const REASON_DEFAULT: &str = "no reason was given";

/// Reads `enable` and `reason`. Returns the reason if maintenance is to begin.
pub fn requested(call: &Call) -> Result<Option<&str>, Failure> {
    let enable = call.query.flag("enable")?.filter(|_| call.query.get("enable") != Some(""));
    let missing = || Failure::bad_request("Missing value for enable; add ?enable=true or ?enable=false");
    let reason = call.query.get("reason").filter(|reason| !reason.is_empty());
    Ok(enable.ok_or_else(missing)?.then(|| reason.unwrap_or(REASON_DEFAULT)))
}

/// `agent/maintenance`.
pub async fn maintenance(State(consul): State<Consul>, call: Call) -> Result<(), Failure> {
    set_maintenance(&consul, &call, requested(&call)?).await
}

/// Begins the maintenance with `reason`, or ends it. Instances change one by one, and a failed call can be repeated.
pub async fn set_maintenance(consul: &Consul, call: &Call, reason: Option<&str>) -> Result<(), Failure> {
    // The maintenance also applies to services that register later, so a grant for the present ones is not enough.
    if !call.registry.identity().allows_all(Role::Register) {
        return Err(Failure::denied(
            "the maintenance of a node needs the grant register for all services; for one service, use \
             agent/service/maintenance",
        ));
    }
    let (records, limits) = (find::own(call).await?, consul.limits.spec());
    if reason.is_some() && records.is_empty() {
        return Err(Failure::not_found(format!(
            "No service is registered from {}, and a node exists only through its services. Call from the address \
             that registered them",
            find::agent(call)?
        )));
    }
    for instance in records.iter().map(|record| Instance::of(record)) {
        let Some(reason) = reason else {
            store::remove_check(call, instance, NODE_MAINTENANCE_CHECK, &limits).await?;
            continue;
        };
        let add = |stored: &Spec| registration::add_checks(stored, &[node::maintenance(reason)], &limits);
        store::update(call, instance.node(), instance.id(), |stored| Ok(stored.map(add).transpose()?))
            .await?;
    }
    Ok(())
}

/// Returns the check that a registration on the caller's node must have, if that node is in maintenance.
pub async fn inherited(call: &Call) -> Result<Option<Check>, Failure> {
    Ok(call.registry.node_check(&find::agent(call)?.to_string(), NODE_MAINTENANCE_CHECK).await?)
}
