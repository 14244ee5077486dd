//! `/v1/session`: the sessions that hold locks.

use std::sync::Arc;

use axum::{
    Router,
    body::Body,
    extract::{Path, State},
    http::StatusCode,
    response::Response,
    routing::{get, put},
};
use registry_catalog::keys::Session;
use registry_core::registry::{Answer, Consistency, Error};
use registry_formats::consul::{
    Blocking, Instance, quote,
    session::{self, Definition, Refusal},
};
use serde_json::json;

use super::{
    Consul,
    agent::{find, store::caller},
    blocking::{respond_at, wait_for_store},
    call::Call,
    reply::{Failure, json, json_list},
};
use crate::adapters::read_body;

/// The client expects its agent's check to end the session when its host dies.
const NO_TTL: &str = "TTL is missing, and the session has no check that can fail, so a dead holder would keep its locks. \
    This registry has no agents, and serfHealth always passes. Set a TTL such as \"15s\" and renew the session, or name a \
    service's check in ServiceChecks. For a session that lasts until it is destroyed, send \"Checks\": [], or start the \
    nodes with --consul-sessions-without-ttl (consulSessionsWithoutTtl)";

pub(super) fn routes() -> Router<Consul> {
    Router::new()
        .route("/v1/session/create", put(create))
        .route("/v1/session/renew/{id}", put(renew))
        .route("/v1/session/destroy/{id}", put(destroy))
        .route("/v1/session/info/{id}", get(info))
        .route("/v1/session/list", get(list))
        .route("/v1/session/node/{node}", get(list))
}

async fn create(State(consul): State<Consul>, call: Call, body: Body) -> Result<Response, Failure> {
    let Definition { mut spec, checks, wants_no_checks } =
        match session::parse(&read_body(&consul.limits, body).await?) {
            Ok(definition) => definition,
            Err(Refusal::Invalid(error)) => return Err(error.into()),
            Err(ttl @ Refusal::Ttl(_)) => {
                return Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, ttl.to_string()));
            }
        };
    if spec.ttl_ms == 0
        && checks.is_empty()
        && !wants_no_checks
        && !consul.settings.consul_sessions_without_ttl
    {
        return Err(Failure::bad_request(NO_TTL));
    }
    if spec.node.is_empty() {
        spec.node = find::agent(&call)?.to_string();
    }
    for id in checks {
        let records = call.registry.find_check(&id, Consistency::Linearizable).await?.value;
        let Some(record) =
            records.iter().find(|record| Instance::of(record).node().eq_ignore_ascii_case(&spec.node))
        else {
            let why = format!(
                "Missing check '{id}' registration: no readable service on the node {} has it",
                quote(&spec.node)
            );
            return Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, why));
        };
        spec.checks.push((record.spec.id.clone(), id));
    }
    let created = Box::pin(call.registry.create_session(spec, caller(&call, ""))).await?.value;
    Ok(json(&json!({ "ID": &*created.id })))
}

async fn renew(call: Call, Path(id): Path<String>) -> Result<Response, Failure> {
    match Box::pin(call.registry.renew_session(&id)).await {
        Ok(renewed) => Ok(present(vec![renewed.value])),
        Err(Error::NoSession { id }) => Err(Failure::not_found(format!("Session id '{id}' not found"))),
        Err(error) => Err(error.into()),
    }
}

async fn destroy(call: Call, Path(id): Path<String>) -> Result<Response, Failure> {
    // The session may be a native one whose holder still runs.
    let by_holder = false;
    Box::pin(call.registry.end_session(&id, by_holder, caller(&call, ""))).await?;
    Ok(json(&true))
}

async fn info(State(consul): State<Consul>, call: Call, Path(id): Path<String>) -> Result<Response, Failure> {
    block(&consul, &call).await?;
    let Answer { header, value: found } = call.registry.get_session(&id, call.consistency()?).await?;
    Ok(respond_at(found.index, &header, &call.query, present(Vec::from_iter(found.value))))
}

async fn list(
    State(consul): State<Consul>,
    call: Call,
    node: Option<Path<String>>,
) -> Result<Response, Failure> {
    block(&consul, &call).await?;
    let Answer { header, value: mut found } = call.registry.list_sessions(call.consistency()?).await?;
    if let Some(Path(node)) = node {
        found.value.retain(|session| session.spec.node.eq_ignore_ascii_case(&node));
    }
    Ok(respond_at(found.index, &header, &call.query, present(found.value)))
}

async fn block(consul: &Consul, call: &Call) -> Result<(), Failure> {
    let Some(Blocking { index, wait }) = call.query.blocking()? else { return Ok(()) };
    let change = |deadline| call.registry.wait_for_sessions(index, deadline, call.peer);
    Ok(Box::pin(wait_for_store(consul, wait, call.consistency()?, change)).await?)
}

fn present(sessions: Vec<Arc<Session>>) -> Response {
    json_list(sessions, |out, one| serde_json::to_writer(out, &session::view(one)))
}
