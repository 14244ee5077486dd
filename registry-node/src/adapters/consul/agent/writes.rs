//! The agent endpoints that register services and checks, set maintenance and report the status of TTL checks.

use axum::{
    body::Body,
    extract::{Path, State},
};
use registry_catalog::{Health, Spec, Status, clip_output};
use registry_core::registry::Error;
use registry_formats::consul::{Instance, MAINTENANCE_CHECK_PREFIX, NODE_MAINTENANCE_CHECK, registration};

use super::{find, host, store};
use crate::adapters::{
    consul::{Consul, call::Call, reply::Failure},
    read_body,
};

/// `agent/service/register`.
pub async fn register(State(consul): State<Consul>, call: Call, body: Body) -> Result<(), Failure> {
    let (body, limits) = (read_body(&consul.limits, body).await?, consul.limits.spec());
    let spec = registration::service(&body, find::agent(&call)?, &limits)?;
    let foreign = spec.foreign.as_deref().expect("the reader returns a Consul instance");
    let replaces = call.query.flag("replace-existing-checks")?.unwrap_or(false);
    consul.permit_checks(&spec)?;
    let inherited = host::inherited(&call).await?;
    let earlier = find::same_instance_elsewhere(&call, &spec).await?;
    let change = |stored: Option<&Spec>| {
        let spec = match (stored, earlier.first()) {
            (Some(stored), _) if !replaces => &registration::keep_checks(&spec, stored, &limits)?,
            (None, Some(earlier)) => &registration::continue_from(&spec, &earlier.spec, &limits)?,
            _ => &spec,
        };
        Ok(Some(registration::add_checks(spec, inherited.as_slice(), &limits)?))
    };
    store::update(&call, &foreign.node, &foreign.client_id, change).await?;
    for record in &earlier {
        store::remove(&call, Instance::of(record).node(), &foreign.client_id).await?;
    }
    store::align_weights(&call, &spec.service).await
}

/// `agent/service/deregister/ID`. An id that no readable instance has succeeds.
pub async fn deregister(call: Call, Path(id): Path<String>) -> Result<(), Failure> {
    let matches = find::services(&call, &id).await?;
    if let Some(record) = matches.for_owner() {
        return store::remove(&call, Instance::of(record).node(), &id).await;
    }
    // The search omits what the caller may not read. The write then reports the missing grant.
    store::remove(&call, &find::agent(&call)?.to_string(), &id).await?;
    matches.require_none("service", &id)?;
    find::refuse_other_api(&call, &id, None).await
}

/// `agent/service/maintenance/ID`.
pub async fn maintenance(call: Call, Path(id): Path<String>) -> Result<(), Failure> {
    let (status, reason) = match host::requested(&call)? {
        Some(reason) => (Status::Maintenance, reason),
        None => (Status::Up, call.query.get("reason").unwrap_or_default()),
    };
    let record = find::service(&call, &id).await?;
    let caller = store::caller(&call, clip_output(reason));
    match call.registry.set_status(record.spec.id.clone(), status, None, caller).await {
        Err(Error::NotFound { .. }) => Err(find::unknown_service(&id)),
        result => Ok(result.map(drop)?),
    }
}

/// `agent/check/register`. The service must be the caller's own, because the rules for probes trust the node's address.
pub async fn register_check(State(consul): State<Consul>, call: Call, body: Body) -> Result<(), Failure> {
    let (body, limits) = (read_body(&consul.limits, body).await?, consul.limits.spec());
    let agent = find::agent(&call)?;
    let added = registration::service_check(&body, agent, &limits)?;
    let (node, service) = (agent.to_string(), &added.service_id);
    let change = |stored: Option<&Spec>| {
        let spec = added.add_to(stored.ok_or_else(|| find::unknown_service(service))?, &limits)?;
        consul.permit_checks(&spec)?;
        Ok(Some(spec))
    };
    store::update(&call, &node, service, change).await
}

/// `agent/check/deregister/ID`. An id that no readable instance has succeeds.
pub async fn deregister_check(
    State(consul): State<Consul>,
    call: Call,
    Path(id): Path<String>,
) -> Result<(), Failure> {
    if id == NODE_MAINTENANCE_CHECK {
        return host::set_maintenance(&consul, &call, None).await;
    }
    let matches = find::checks(&call, &id).await?;
    match (matches.for_owner(), id.strip_prefix(MAINTENANCE_CHECK_PREFIX)) {
        (Some(record), _) => {
            store::remove_check(&call, Instance::of(record), &id, &consul.limits.spec()).await
        }
        (None, Some(service)) => end_maintenance(&call, service).await,
        (None, None) => matches.require_none("check", &id),
    }
}

/// Removes the check that stands for the maintenance of the service `id`.
async fn end_maintenance(call: &Call, id: &str) -> Result<(), Failure> {
    let matches = find::services(call, id).await?;
    let Some(record) = matches.for_operator() else {
        matches.require_none("service", id)?;
        return find::refuse_other_api(call, id, None).await;
    };
    match call.registry.set_status(record.spec.id.clone(), Status::Up, None, store::caller(call, "")).await {
        Err(Error::NotFound { .. }) => Ok(()),
        result => Ok(result.map(drop)?),
    }
}

/// `agent/check/pass/ID`, `warn` and `fail`.
pub async fn report(call: Call, Path(id): Path<String>, health: Health) -> Result<(), Failure> {
    beat(&call, &id, health, call.query.get("note").unwrap_or_default()).await
}

/// `agent/check/update/ID`.
pub async fn update_check(
    State(consul): State<Consul>,
    call: Call,
    Path(id): Path<String>,
    body: Body,
) -> Result<(), Failure> {
    let (health, output) = registration::check_update(&read_body(&consul.limits, body).await?)?;
    beat(&call, &id, health, &output).await
}

/// Reports the status of a TTL check. This node's copy nearly always has the caller's check, which saves a round trip to
/// the leader. If the copy lags, that must not lead to an error or to another node's check.
async fn beat(call: &Call, id: &str, health: Health, output: &str) -> Result<(), Failure> {
    let instance = match call.registry.find_check_on_node(&find::agent(call)?.to_string(), id).await {
        Ok(Some(own)) => own.spec.id.clone(),
        _ => {
            find::checks(call, id).await?.for_owner().ok_or_else(|| find::unknown_check(id))?.spec.id.clone()
        }
    };
    match call.registry.report_check(instance, id, health, output, store::caller(call, "")).await {
        Err(Error::NotFound { .. }) => Err(find::unknown_check(id)),
        result => Ok(result.map(drop)?),
    }
}
