//! The `Registry` service: registrations, heartbeats, reads and watches.

mod pipeline;
mod rest_watch;

use std::future;

use axum::{
    body::Body,
    extract::{Request, State},
    http::{StatusCode, Uri},
    response::Response,
};
use futures_util::StreamExt;
use proto::registry::v1 as pb;
use registry_catalog::InstanceId;
use registry_core::registry::{Caller, Error};
use serde::Deserialize;
use tonic_prost::ProstCodec;
use tower::service_fn;

pub use self::rest_watch::serve as watch_over_rest;
use super::{
    catalog::{list_all, read_history, reject_filters, service_parameter},
    client::Client,
    grpc,
    rest::{json, respond},
};
pub use crate::api::watch::serve as watch_over_grpc;
use crate::{
    api::{
        Api, convert,
        request::{Input, Message, Params},
        suspicious,
    },
    http::{
        body_budget::GrpcBody,
        input::{self, Both},
        reply::Problem,
        warnings,
    },
};

/// The fields of a registration that are not part of the instance.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct RegisterOptions {
    expected_revision: Option<u64>,
    by: String,
    why: String,
    client: String,
    seq: u64,
    /// The instance's weight, which is read here too to distinguish 0 from an absent value.
    weight: Option<u32>,
}

#[derive(Deserialize)]
pub struct ServiceFilter {
    service: Option<String>,
}

pub async fn register(request: pb::RegisterRequest, client: Client) -> Result<pb::RegisterResponse, Error> {
    let spec = convert::spec(request.instance, &client.api.limits)?;
    if client.is_rest {
        warnings::add(suspicious::values(&spec));
    }
    let caller = caller(&client, [request.by, request.why, request.client], request.seq)?;
    let answer = client.registry.register(spec, request.expected_revision, caller).await?;
    Ok(pb::RegisterResponse {
        header: Some(convert::header(&answer.header)),
        instance: Some(convert::instance(&answer.value)),
    })
}

pub async fn register_over_rest(
    sender: Client,
    uri: Uri,
    Message(Both(instance, options)): Message<Both<pb::Instance, RegisterOptions>>,
) -> Result<(StatusCode, Response), Problem> {
    let RegisterOptions { expected_revision, by, why, mut client, seq, weight } = options;
    let query = uri.query().unwrap_or_default();
    let fix = "use expected_revision for a conditional registration";
    input::reject_parameters(query, &["reg_rev", "mod_rev"], fix)?;
    // In the body, `client` alone may be a field of the sender's own, such as the name of its library.
    if seq == 0 && !client.is_empty() && !input::has_parameter(query, "client") {
        warnings::add(["client: has no effect without seq; send both to make a retry safe".to_owned()]);
        client.clear();
    }
    // A client may send back a record that it has read, so these fields are not an error in the body.
    if expected_revision.is_none() && (instance.reg_rev != 0 || instance.mod_rev != 0) {
        warnings::add([format!("regRev, modRev: are set by the registry and were ignored; {fix}")]);
    }
    if weight == Some(0) {
        warnings::add(["weight: is 0, which selects the default; set a status to stop traffic".to_owned()]);
    }
    let request = pb::RegisterRequest { instance: Some(instance), expected_revision, by, why, client, seq };
    Ok((StatusCode::CREATED, respond(register, request, sender).await?))
}

pub async fn heartbeat(
    request: pb::HeartbeatRequest,
    client: Client,
) -> Result<pb::HeartbeatResponse, Error> {
    let beats = request.beats.into_iter().map(convert::beat).collect::<Result<_, _>>()?;
    client.registry.heartbeat(beats).await.map(convert::heartbeat)
}

/// Renews one lease, and reports its loss as an error.
pub async fn heartbeat_over_rest(client: Client, Input(beat): Input<pb::Beat>) -> Result<Response, Problem> {
    let (api, id) = (client.api.clone(), beat.id.clone());
    let response = heartbeat(pb::HeartbeatRequest { beats: vec![beat] }, client)
        .await
        .map_err(|error| api.problem(error))?;
    match response.results().eq([pb::BeatResult::Renewed]) {
        true => Ok(json(&response)),
        false => Err(Problem::lease_lost(&id)),
    }
}

pub async fn deregister(
    request: pb::DeregisterRequest,
    client: Client,
) -> Result<pb::DeregisterResponse, Error> {
    let id = InstanceId::new(request.id)?;
    let caller = caller(&client, [request.by, request.why, request.client], request.seq)?;
    let answer = client.registry.deregister(id, convert::reg_rev(request.reg_rev), caller).await?;
    Ok(pb::DeregisterResponse { header: Some(convert::header(&answer.header)), found: answer.value })
}

pub async fn set_status(
    request: pb::SetStatusRequest,
    client: Client,
) -> Result<pb::SetStatusResponse, Error> {
    let (id, status) = (InstanceId::new(request.id)?, convert::new_status(request.status)?);
    let caller = caller(&client, [request.by, request.why, request.client], request.seq)?;
    let answer = client.registry.set_status(id, status, convert::reg_rev(request.reg_rev), caller).await?;
    Ok(pb::SetStatusResponse {
        header: Some(convert::header(&answer.header)),
        instance: Some(convert::instance(&answer.value)),
    })
}

pub async fn pipeline_over_grpc(State(api): State<Api>, request: Request) -> Response {
    let mut server = grpc::server(&api, ProstCodec::default());
    let request = request.map(|body| GrpcBody::new(body, api.limits.message_bytes_max));
    let open = move |mut request: tonic::Request<_>| {
        let client = Client::over_grpc(api.clone(), request.extensions_mut())?;
        let answers = pipeline::answers(
            api.clone(),
            &client.registry,
            request.into_inner(),
            client.actor(),
            client.stop,
        );
        answers.map(|answers| tonic::Response::new(answers.boxed())).map_err(|error| api.status(error))
    };
    server.streaming(service_fn(move |request| future::ready(open(request))), request).await.map(Body::new)
}

pub async fn list(request: pb::ListRequest, client: Client) -> Result<pb::ListResponse, Error> {
    list_all(&client, request, convert::list).await
}

pub async fn get(request: pb::GetRequest, client: Client) -> Result<pb::GetResponse, Error> {
    let (id, consistency) = (InstanceId::new(request.id)?, convert::consistency(request.consistency)?);
    let answer = client.registry.get(id.clone(), consistency, request.min_revision).await?;
    let record = answer.value.ok_or_else(|| Error::NotFound { id: id.to_string() })?;
    Ok(pb::GetResponse {
        header: Some(convert::header(&answer.header)),
        instance: Some(convert::instance(&record)),
    })
}

pub async fn history(request: pb::HistoryRequest, client: Client) -> Result<pb::HistoryResponse, Error> {
    read_history(&client.registry, request).await.map(convert::history)
}

pub async fn list_services(
    request: pb::ListServicesRequest,
    client: Client,
) -> Result<pb::ListServicesResponse, Error> {
    let consistency = convert::consistency(request.consistency)?;
    client.registry.services(consistency, request.min_revision).await.map(convert::services)
}

pub async fn list_services_over_rest(
    client: Client,
    uri: Uri,
    Params(Both(request, filter)): Params<Both<pb::ListServicesRequest, ServiceFilter>>,
) -> Result<Response, Problem> {
    let api = client.api.clone();
    reject_filters(&uri)?;
    let fix = "only lists of instances have pages";
    input::reject_parameters(uri.query().unwrap_or_default(), &["page_size", "page_token"], fix)?;
    let only =
        convert::service_filter(service_parameter(filter.service)).map_err(|error| api.problem(error))?;
    let mut response = list_services(request, client).await.map_err(|error| api.problem(error))?;
    response.services.retain(|service| only.as_ref().is_none_or(|only| service.name == only.as_str()));
    Ok(json(&response))
}

fn caller(sender: &Client, [by, why, client]: [String; 3], seq: u64) -> Result<Caller, Error> {
    if client.is_empty() && seq != 0 {
        warnings::add([format!(
            "seq: is {seq}, but has no effect without client; send both to make a retry safe"
        )]);
    }
    sender.numbered_caller(by, why, client, seq)
}
