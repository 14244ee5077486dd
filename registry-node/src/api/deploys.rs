//! The deploy API: the roster, barriers and service settings. Each call is one function from a request message to a
//! response message, which gRPC and REST share.

mod convert;

use std::time::Duration;

use axum::{
    Json, Router,
    extract::{self, State},
    routing::{get, post, put},
};
use proto::registry::v1::{
    self as pb,
    deploys_server::{Deploys, DeploysServer},
};
use registry_catalog::{InstanceId, ServiceName, barriers::Barrier, check_label, check_name};
use registry_core::{
    consensus,
    registry::{Caller, Error},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tower::util::MapRequest;

pub use self::convert::settings;
use super::{
    Api,
    convert::{caller, header, reg_rev, service_filter},
    request::{Connection, Input, RestConnection, default_by, within},
};

/// Maximum duration of a long poll of the settings. A longer `wait_ms` is shortened.
const POLL_MAX: Duration = Duration::from_secs(60);

/// Routes for the REST calls and the gRPC service.
pub fn routes(api: &Api) -> Router<Api> {
    /// Turns a call into a REST handler.
    macro_rules! rest {
        ($call:ident) => {
            async |State(api): State<Api>, via: RestConnection, Input(request)| {
                let response = $call(&api, request, Client::of("rest", via.0.as_ref())).await;
                response.map(Json).map_err(|error| api.problem(error))
            }
        };
    }
    let service = DeploysServer::new(api.clone()).max_decoding_message_size(api.limits.message_bytes_max);
    let limit = api.limits.body_timeout;
    let timed = move |request: extract::Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/v1/balancers", get(rest!(list_participants)))
        .route("/v1/balancers/{id}", put(rest!(join)).delete(rest!(leave)))
        .route("/v1/balancers/{id}/acknowledge", post(rest!(acknowledge)))
        .route("/v1/instances/{id}/wait", post(rest!(wait_ready)))
        .route("/v1/instances/{id}/drain", post(rest!(drain)))
        .route("/v1/services/{service}/settings", get(rest!(get_settings)).patch(rest!(set_settings)))
        .route("/v1/settings", get(rest!(list_settings)))
        .route("/v1/settings/wait", post(rest!(wait_settings)))
        .route_service("/registry.v1.Deploys/{*call}", MapRequest::new(service, timed))
}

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
        "SetServiceSettings" => "set_settings",
        "GetServiceSettings" | "/v1/services/{service}/settings" => "get_settings",
        "ListServiceSettings" | "/v1/settings" => "list_settings",
        "WaitSettings" | "/v1/settings/wait" => "wait_settings",
        _ => return None,
    })
}

/// Returns whether an operation can wait for long. Such calls count as streams, so that they cannot crowd out the
/// heartbeats on their connection.
pub fn waits(operation: &str) -> bool {
    matches!(operation, "wait_ready" | "drain" | "list_settings" | "wait_settings")
}

/// The origin of a call.
struct Client {
    /// The actor for a request without a `by` field.
    by: String,
    /// Cancelled at shutdown.
    stop: CancellationToken,
}

impl Client {
    fn of(protocol: &str, connection: Option<&Connection>) -> Client {
        let by = default_by(protocol, connection.map(|connection| connection.peer.ip()));
        Client { by, stop: connection.map(|connection| connection.stop.clone()).unwrap_or_default() }
    }

    fn caller(&self, by: String, why: String) -> Result<Caller, Error> {
        caller(by, why, String::new(), 0, self.by.clone())
    }

    /// Runs a read that waits. At shutdown it fails at once, so that the client continues on another node.
    async fn until_shutdown<T>(&self, wait: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let stopped = || Err(consensus::Error::NotReady { why: "shutdown is in progress".into() }.into());
        self.stop.run_until_cancelled(wait).await.unwrap_or_else(stopped)
    }
}

async fn join(api: &Api, request: pb::JoinRequest, client: Client) -> Result<pb::JoinResponse, Error> {
    let pb::JoinRequest { id, name, service } = request;
    check_name("id", &id)?;
    check_label("name", &name)?;
    let name = if name.is_empty() { id.clone() } else { name };
    let caller = client.caller(String::new(), String::new())?;
    let answer = api.registry.join(id, name, service_filter(service)?, caller).await?;
    Ok(pb::JoinResponse { header: Some(header(&answer.header)) })
}

async fn leave(api: &Api, request: pb::LeaveRequest, client: Client) -> Result<pb::LeaveResponse, Error> {
    let pb::LeaveRequest { id, by, why } = request;
    check_name("id", &id)?;
    let answer = api.registry.leave(id, client.caller(by, why)?).await?;
    Ok(pb::LeaveResponse { header: Some(header(&answer.header)), found: answer.value })
}

async fn acknowledge(
    api: &Api,
    mut request: pb::AcknowledgeRequest,
    _: Client,
) -> Result<pb::AcknowledgeResponse, Error> {
    let cluster_id = std::mem::take(&mut request.cluster_id);
    api.registry.acknowledge(&cluster_id, convert::acknowledgement(request)?).await.map(convert::receipt)
}

async fn list_participants(
    api: &Api,
    _: pb::ListParticipantsRequest,
    _: Client,
) -> Result<pb::ListParticipantsResponse, Error> {
    api.registry.participants().await.map(convert::participants)
}

async fn wait_ready(
    api: &Api,
    request: pb::WaitReadyRequest,
    client: Client,
) -> Result<pb::BarrierResponse, Error> {
    let (id, reachable_only) = (InstanceId::new(request.id)?, request.reachable_only);
    let barrier = Barrier::Ready { id, reg_rev: reg_rev(request.reg_rev), reachable_only };
    let wait = api.registry.wait_for(barrier, convert::deadline(request.deadline_ms)?);
    client.until_shutdown(Box::pin(wait)).await.map(convert::verdict)
}

async fn drain(api: &Api, request: pb::DrainRequest, client: Client) -> Result<pb::BarrierResponse, Error> {
    let (id, timeout) = (InstanceId::new(request.id)?, convert::deadline(request.deadline_ms)?);
    let caller = client.caller(request.by, request.why)?;
    let drain = api.registry.drain(id, reg_rev(request.reg_rev), request.force, timeout, caller);
    let stopped = || {
        let why =
            "this node is shutting down; the instance may be draining, so repeat the call on another node";
        Err(consensus::Error::Unknown { why: why.into() }.into())
    };
    client.stop.run_until_cancelled(Box::pin(drain)).await.unwrap_or_else(stopped).map(convert::drained)
}

async fn set_settings(
    api: &Api,
    request: pb::SetServiceSettingsRequest,
    client: Client,
) -> Result<pb::ServiceSettingsResponse, Error> {
    let pb::SetServiceSettingsRequest { service, min_ready, traffic, clear_traffic, by, why } = request;
    let service = ServiceName::new(service)?;
    let change = convert::settings_change(min_ready, traffic, clear_traffic)?;
    let answer = api.registry.set_settings(service.clone(), change, client.caller(by, why)?).await?;
    Ok(convert::service_settings(&service, &answer))
}

async fn get_settings(
    api: &Api,
    request: pb::GetServiceSettingsRequest,
    _: Client,
) -> Result<pb::ServiceSettingsResponse, Error> {
    let service = ServiceName::new(request.service)?;
    Ok(convert::service_settings(&service, &api.registry.settings(&service).await?))
}

async fn list_settings(
    api: &Api,
    request: pb::ListServiceSettingsRequest,
    client: Client,
) -> Result<pb::ListServiceSettingsResponse, Error> {
    let wait = Duration::from_millis(request.wait_ms.into()).min(POLL_MAX);
    let answer = client.until_shutdown(api.registry.all_settings(request.after_revision, wait)).await?;
    Ok(pb::ListServiceSettingsResponse {
        header: Some(header(&answer.header)),
        settings: answer.value.settings.iter().map(|(service, of)| settings(service, of)).collect(),
        settings_revision: answer.value.revision,
    })
}

async fn wait_settings(
    api: &Api,
    request: pb::WaitSettingsRequest,
    client: Client,
) -> Result<pb::BarrierResponse, Error> {
    let barrier = Barrier::Settings { revision: request.settings_revision };
    let wait = api.registry.wait_for(barrier, convert::deadline(request.deadline_ms)?);
    client.until_shutdown(Box::pin(wait)).await.map(convert::verdict)
}

/// Implements each gRPC method with a call.
macro_rules! grpc {
    ($($method:ident: $call:ident($request:ident) -> $response:ident,)+) => {
        #[tonic::async_trait]
        impl Deploys for Api {
            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                let client = Client::of("grpc", Connection::of(request.extensions()));
                let response = $call(self, request.into_inner(), client).await;
                response.map(Response::new).map_err(|error| self.status(error))
            })+
        }
    };
}

grpc! {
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
