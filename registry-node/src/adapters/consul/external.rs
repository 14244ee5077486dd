//! `catalog/register` and `catalog/deregister`: services without an agent, such as a managed database.
//!
//! The catalog has no nodes, so a node's address and checks are stored with each of its services. A request that concerns several
//! services changes them one by one. After a failure the client can repeat it.

use std::{collections::BTreeSet, sync::Arc};

use axum::{Router, body::Body, extract::State, response::Response, routing::put};
use registry_catalog::{Check, CheckKind, Protocol, Record, Spec};
use registry_core::registry::Consistency;
use registry_formats::consul::{
    Instance,
    node::{self, Description},
    quote, registration,
};

use super::{
    Consul,
    agent::{find, store},
    call::{Call, check_datacenter},
    reply::{Failure, json},
};
use crate::adapters::read_body;

/// Returns the routes.
pub fn routes() -> Router<Consul> {
    Router::new()
        .route("/v1/catalog/register", put(register))
        .route("/v1/catalog/deregister", put(deregister))
}

async fn register(State(consul): State<Consul>, call: Call, body: Body) -> Result<Response, Failure> {
    let (body, limits) = (read_body(&consul.limits, body).await?, consul.limits.spec());
    let mut request = registration::external(&body, &limits)?;
    check_datacenter(&request.datacenter, &consul.settings.datacenter)?;
    let others = on_node(&call, &request.node).await?;
    let externals = || others.iter().map(|record| Instance::of(record)).filter(|one| one.is_external());
    match (node::one_per_node(externals()).next(), &mut request.service) {
        (Some(known), Some(new)) if !request.description.has_address() => {
            *new = request.description.apply(&Description::of(known).apply(new, &limits)?, &limits)?;
        }
        (None, None) if request.checks.is_empty() => {
            return Err(registration::External::without_service().into());
        }
        _ => {}
    }
    let new_id = request.service.as_ref().and_then(|spec| Some(spec.foreign.as_ref()?.client_id.as_str()));
    let ids: BTreeSet<&str> = others.iter().map(|record| Instance::of(record).id()).chain(new_id).collect();
    let applies = |target: &str, id: &str| target.is_empty() || target == id;
    if let Some(lost) = request.checks.iter().find(|one| !ids.iter().any(|id| applies(&one.service_id, id))) {
        let (check, node) = (quote(&lost.check.id), quote(&request.node));
        let why = format!("the service of the check {check} is not on the node {node}; register it first");
        return Err(Failure::bad_request(why));
    }
    for id in ids {
        let checks = request.checks.iter().filter(|one| applies(&one.service_id, id));
        let checks: Vec<Check> = checks.map(|one| one.check.clone()).collect();
        let new = request.service.as_ref().filter(|_| new_id == Some(id));
        let moves = externals().any(|one| one.id() == id && request.description.changes(one));
        if new.is_none() && checks.is_empty() && !moves {
            continue;
        }
        let change = |stored: Option<&Spec>| {
            refuse_agent_checks(stored, &checks)?;
            let spec = match (new, stored) {
                (Some(new), Some(stored)) => &registration::keep_checks(new, stored, &limits)?,
                (None, Some(stored)) if moves => &request.description.apply(stored, &limits)?,
                (Some(spec), None) | (None, Some(spec)) => spec,
                (None, None) => return Ok(None),
            };
            Ok(Some(registration::add_checks(spec, &checks, &limits)?))
        };
        store::update(&call, &request.node, id, change).await?;
    }
    if let Some(spec) = &request.service {
        store::align_weights(&call, &spec.service).await?;
    }
    Ok(json(&true))
}

/// Fails if one of `checks` would replace a TTL, HTTP or TCP check, which would then never become critical.
fn refuse_agent_checks(stored: Option<&Spec>, checks: &[Check]) -> Result<(), Failure> {
    let mut replaced = checks.iter().filter_map(|check| stored?.check(&check.id));
    match replaced.find(|old| !matches!(old.kind, CheckKind::Reported)) {
        Some(old) => Err(Failure::bad_request(format!(
            "the check {} is a TTL, HTTP or TCP check; change it through agent/check, or choose another CheckID",
            quote(&old.id)
        ))),
        None => Ok(()),
    }
}

/// Succeeds also if the node, the service or the check is unknown, but not if it belongs to another API.
async fn deregister(State(consul): State<Consul>, call: Call, body: Body) -> Result<Response, Failure> {
    let request = registration::removal(&read_body(&consul.limits, body).await?)?;
    check_datacenter(&request.datacenter, &consul.settings.datacenter)?;
    if !request.service_id.is_empty() {
        store::remove(&call, &request.node, &request.service_id).await?;
        find::refuse_other_api(&call, &request.service_id, Some(&request.node)).await?;
        return Ok(json(&true));
    }
    let records = on_node(&call, &request.node).await?;
    if records.is_empty() && request.check_id.is_empty() {
        let all = call.registry.lookup(None, Consistency::Linearizable).await?.value.records;
        all.iter().try_for_each(|record| find::refuse_listed(record, Some(&request.node)))?;
    }
    for record in records {
        let instance = Instance::of(&record);
        if request.check_id.is_empty() {
            store::remove(&call, &request.node, instance.id()).await?;
        } else if record.spec.check(&request.check_id).is_some() {
            store::remove_check(&call, instance, &request.check_id, &consul.limits.spec()).await?;
        }
    }
    Ok(json(&true))
}

async fn on_node(call: &Call, node: &str) -> Result<Vec<Arc<Record>>, Failure> {
    Ok(call.registry.list_node(Protocol::Consul, node, Consistency::Linearizable).await?.value)
}
