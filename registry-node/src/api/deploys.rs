//! The deploy API: the roster, barriers and service settings. Each call is one function from a request message to a
//! response message, which gRPC and REST share. `settings` serves the service settings and `tables` the
//! tables, and `overview` adds the views for operators.

mod client;
mod convert;
mod hosts;
mod overview;
mod pauses;
mod rollouts;
mod routes;
mod settings;
mod tables;
mod traffic;

use axum::{
    Router, extract,
    routing::{get, post, put},
};
use proto::registry::v1::{
    self as pb,
    deploys_server::{Deploys, DeploysServer},
};
use registry_catalog::{InstanceId, barriers::Barrier, check_label, check_name};
use registry_core::{consensus, registry::Error};
use tonic::codec::CompressionEncoding::Gzip;
use tower::util::MapRequest;

use self::client::{Client, grpc, rest};
use super::{
    Api,
    convert::{header, reg_rev, service_filter},
    request::within,
};

/// Routes for the REST calls and the gRPC service.
pub fn routes(api: &Api) -> Router<Api> {
    let service = DeploysServer::new(api.clone())
        .max_decoding_message_size(api.limits.message_bytes_max)
        .accept_compressed(Gzip);
    let limit = api.limits.body_timeout;
    let timed = move |request: extract::Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/v1/balancers", get(rest!(list_participants)))
        .route("/v1/balancers/{id}", put(rest!(join)).delete(rest!(leave)))
        .route("/v1/balancers/{id}/acknowledge", post(rest!(acknowledge)))
        .route("/v1/instances/{id}/wait", post(rest!(wait_ready)))
        .route("/v1/instances/{id}/drain", post(rest!(drain)))
        .route("/v1/settings/wait", post(rest!(wait_settings)))
        .route_service("/registry.v1.Deploys/{*call}", MapRequest::new(service, timed))
        .merge(pauses::routes(api))
        .merge(rollouts::routes(api))
        .merge(settings::routes(api))
        .merge(routes::routes(api))
        .merge(hosts::routes(api))
        .merge(tables::routes(api))
        .merge(traffic::routes(api))
        .merge(overview::routes(api))
}

/// The `operation` functions of the submodules.
const OTHER_OPERATIONS: &[fn(&http::Method, &str) -> Option<&'static str>] = &[
    // Each is asked in turn.
    |_, path| overview::operation(path),
    routes::operation,
    pauses::operation,
    rollouts::operation,
    hosts::operation,
    tables::operation,
];

/// Returns the operation label of a REST route or gRPC path of this API.
pub fn operation(method: &http::Method, path: &str) -> Option<&'static str> {
    Some(match path.strip_prefix("/registry.v1.Deploys/").unwrap_or(path) {
        "/v1/balancers/{id}" if method == http::Method::DELETE => "leave",
        "/v1/services/{service}/settings" if method == http::Method::PATCH => "set_settings",
        "Join" | "/v1/balancers/{id}" => "join",
        "Leave" => "leave",
        "Acknowledge" | "/v1/balancers/{id}/acknowledge" => "acknowledge",
        "ListParticipants" | "/v1/balancers" => "list_participants",
        "WaitReady" | "/v1/instances/{id}/wait" => "wait_ready",
        "Drain" | "/v1/instances/{id}/drain" => "drain",
        "SetServiceSettings" | "/registry.v1.Settings/UpdateSettings" => "set_settings",
        "GetServiceSettings" | "/registry.v1.Settings/GetSettings" | "/v1/services/{service}/settings" => {
            "get_settings"
        }
        "ListServiceSettings" | "/registry.v1.Settings/ListSettings" | "/v1/settings" => "list_settings",
        "/registry.v1.Traffic/ListTraffic" | "/v1/traffic" => "list_traffic",
        "WaitSettings" | "/v1/settings/wait" => "wait_settings",
        _ => OTHER_OPERATIONS.iter().find_map(|operation| operation(method, path))?,
    })
}

/// Returns whether an operation can wait for long. Such calls count as streams, so that they cannot crowd out the
/// heartbeats on their connection.
pub fn waits(operation: &str) -> bool {
    matches!(
        operation,
        "wait_ready" | "drain" | "follow" | "list_settings" | "wait_settings" | "read_rows" | "wait_table"
    )
}

async fn join(request: pb::JoinRequest, client: Client) -> Result<pb::JoinResponse, Error> {
    let pb::JoinRequest { id, name, service } = request;
    check_name("id", &id)?;
    check_label("name", &name)?;
    let name = if name.is_empty() { id.clone() } else { name };
    let caller = client.caller(String::new(), String::new())?;
    let answer = client.registry.join(id, name, service_filter(service)?, caller).await?;
    Ok(pb::JoinResponse { header: Some(header(&answer.header)) })
}

async fn leave(request: pb::LeaveRequest, client: Client) -> Result<pb::LeaveResponse, Error> {
    let pb::LeaveRequest { id, by, why } = request;
    check_name("id", &id)?;
    let answer = client.registry.leave(id, client.caller(by, why)?).await?;
    Ok(pb::LeaveResponse { header: Some(header(&answer.header)), found: answer.value })
}

async fn acknowledge(
    mut request: pb::AcknowledgeRequest,
    client: Client,
) -> Result<pb::AcknowledgeResponse, Error> {
    let cluster_id = std::mem::take(&mut request.cluster_id);
    client.registry.acknowledge(&cluster_id, convert::acknowledgement(request)?).await.map(convert::receipt)
}

async fn list_participants(
    _: pb::ListParticipantsRequest,
    client: Client,
) -> Result<pb::ListParticipantsResponse, Error> {
    client.registry.participants().await.map(convert::participants)
}

async fn wait_ready(request: pb::WaitReadyRequest, client: Client) -> Result<pb::BarrierResponse, Error> {
    let (id, reachable_only) = (InstanceId::new(request.id)?, request.reachable_only);
    let barrier = Barrier::Ready { id, reg_rev: reg_rev(request.reg_rev), reachable_only };
    wait_for(barrier, request.deadline_ms, request.by, client).await
}

async fn wait_for(
    barrier: Barrier,
    deadline_ms: Option<u32>,
    by: String,
    client: Client,
) -> Result<pb::BarrierResponse, Error> {
    let by = client.caller(by, String::new())?.by;
    let wait = client.registry.wait_for(barrier, convert::deadline(deadline_ms)?, by);
    client.until_shutdown(Box::pin(wait)).await.map(convert::verdict)
}

async fn drain(request: pb::DrainRequest, client: Client) -> Result<pb::BarrierResponse, Error> {
    let (id, timeout) = (InstanceId::new(request.id)?, convert::deadline(request.deadline_ms)?);
    let caller = client.caller(request.by, request.why)?;
    let drain = client.registry.drain(id, reg_rev(request.reg_rev), request.force, timeout, caller);
    let stopped = || {
        let why =
            "this node is shutting down; the instance may be draining, so repeat the call on another node";
        Err(consensus::Error::Unknown { why: why.into() }.into())
    };
    client.stop.run_until_cancelled(Box::pin(drain)).await.unwrap_or_else(stopped).map(convert::drained)
}

async fn set_settings(
    request: pb::SetServiceSettingsRequest,
    client: Client,
) -> Result<pb::ServiceSettingsResponse, Error> {
    settings::update(request.into(), client).await.map(Into::into)
}

async fn get_settings(
    request: pb::GetServiceSettingsRequest,
    client: Client,
) -> Result<pb::ServiceSettingsResponse, Error> {
    settings::get(request.into(), client).await.map(Into::into)
}

async fn list_settings(
    request: pb::ListServiceSettingsRequest,
    client: Client,
) -> Result<pb::ListServiceSettingsResponse, Error> {
    settings::list(request.into(), client).await.map(Into::into)
}

async fn wait_settings(
    request: pb::WaitSettingsRequest,
    client: Client,
) -> Result<pb::BarrierResponse, Error> {
    let barrier = Barrier::Settings { revision: request.settings_revision };
    wait_for(barrier, request.deadline_ms, request.by, client).await
}

grpc! {
    Deploys:
    join: join(JoinRequest) -> JoinResponse,
    leave: leave(LeaveRequest) -> LeaveResponse,
    acknowledge: acknowledge(AcknowledgeRequest) -> AcknowledgeResponse,
    list_participants: list_participants(ListParticipantsRequest) -> ListParticipantsResponse,
    wait_ready: wait_ready(WaitReadyRequest) -> BarrierResponse,
    drain: drain(DrainRequest) -> BarrierResponse,
    set_service_settings: set_settings(SetServiceSettingsRequest) -> ServiceSettingsResponse,
    get_service_settings: get_settings(GetServiceSettingsRequest) -> ServiceSettingsResponse,
    list_service_settings: list_settings(ListServiceSettingsRequest) -> ListServiceSettingsResponse,
    wait_settings: wait_settings(WaitSettingsRequest) -> BarrierResponse,
}
