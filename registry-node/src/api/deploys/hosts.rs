//! The calls for hosts, their invitations and the tokens of their services, over gRPC and REST.

use axum::{
    Json, Router,
    extract::{self, State},
    http::header::CACHE_CONTROL,
    response::IntoResponse,
    routing::{delete, get, post},
};
use proto::registry::v1::{
    self as pb,
    admission_server::{Admission, AdmissionServer},
    hosts_server::{Hosts, HostsServer},
};
use registry_core::registry::{Answer, Error};
use tonic::{Request, Response, Status};
use tower::util::MapRequest;

use super::client::{Client, grpc, rest};
use crate::api::{
    Api,
    convert::{self, header},
    reply::Problem,
    request::{Connection, Message, RestConnection, within},
};

/// Routes for the REST calls and the gRPC services.
pub fn routes(api: &Api) -> Router<Api> {
    let (bytes_max, limit) = (api.limits.message_bytes_max, api.limits.body_timeout);
    let hosts = HostsServer::new(api.clone()).max_decoding_message_size(bytes_max);
    let admission = AdmissionServer::new(api.clone()).max_decoding_message_size(bytes_max);
    let timed = move |request: extract::Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/v1/hosts", get(rest!(list)))
        .route("/v1/hosts/{name}", delete(rest!(remove)))
        .route("/v1/invitations", post(rest!(invite)))
        .route("/v1/invitations/{id}", delete(rest!(revoke_invitation)))
        .route("/v1/service-tokens/{service}", post(rest!(add_token)).delete(rest!(revoke_tokens)))
        .route("/v1/join", post(join_over_rest))
        .route_service("/registry.v1.Hosts/{*call}", MapRequest::new(hosts, timed))
        .route_service("/registry.v1.Admission/{*call}", MapRequest::new(admission, timed))
}

/// Returns the operation label of a REST route or gRPC path of this API.
pub fn operation(method: &http::Method, path: &str) -> Option<&'static str> {
    Some(match path.strip_prefix("/registry.v1.Hosts/").unwrap_or(path) {
        "ListHosts" | "/v1/hosts" => "list_hosts",
        "RemoveHost" | "/v1/hosts/{name}" => "remove_host",
        "CreateInvitation" | "/v1/invitations" => "create_invitation",
        "RevokeInvitation" | "/v1/invitations/{id}" => "revoke_invitation",
        "/v1/service-tokens/{service}" if method == http::Method::DELETE => "revoke_service_tokens",
        "AddServiceToken" | "/v1/service-tokens/{service}" => "add_service_token",
        "RevokeServiceTokens" => "revoke_service_tokens",
        "/registry.v1.Admission/JoinHost" | "/v1/join" => "join_host",
        _ => return None,
    })
}

/// Puts the header of an [`Answer`] into its message.
macro_rules! with_header {
    ($answer:expr) => {{
        let Answer { header: own, mut value } = $answer;
        value.header = Some(header(&own));
        value
    }};
}

async fn list(_: pb::ListHostsRequest, client: Client) -> Result<pb::ListHostsResponse, Error> {
    Ok(with_header!(client.registry.hosts().await?))
}

async fn remove(request: pb::RemoveHostRequest, client: Client) -> Result<pb::RemoveHostResponse, Error> {
    let caller = client.caller(request.by, request.why)?;
    Ok(with_header!(client.registry.remove_host(&request.name, caller).await?))
}

async fn invite(
    request: pb::CreateInvitationRequest,
    client: Client,
) -> Result<pb::CreateInvitationResponse, Error> {
    let caller = client.caller(request.by.clone(), request.why.clone())?;
    Ok(with_header!(client.registry.create_invitation(&request, caller).await?))
}

async fn revoke_invitation(
    request: pb::RevokeInvitationRequest,
    client: Client,
) -> Result<pb::RevokeInvitationResponse, Error> {
    let caller = client.caller(request.by, request.why)?;
    Ok(with_header!(client.registry.revoke_invitation(&request.id, caller).await?))
}

async fn add_token(
    request: pb::AddServiceTokenRequest,
    client: Client,
) -> Result<pb::AddServiceTokenResponse, Error> {
    let caller = client.caller(String::new(), String::new())?;
    Ok(with_header!(client.registry.add_service_token(&request, caller).await?))
}

async fn revoke_tokens(
    request: pb::RevokeServiceTokensRequest,
    client: Client,
) -> Result<pb::RevokeServiceTokensResponse, Error> {
    let caller = client.caller(String::new(), String::new())?;
    Ok(with_header!(client.registry.revoke_service_tokens(&request, caller).await?))
}

/// An error omits the leader's address, because the client has not shown that it may know the members.
async fn join_over_rest(
    State(api): State<Api>,
    via: RestConnection,
    Message(request): Message<pb::JoinHostRequest>,
) -> Result<impl IntoResponse, Problem> {
    let answer = Box::pin(api.gate.join_host(&request, via.peer())).await;
    let response = with_header!(answer.map_err(|error| Problem::of(&error, None))?);
    Ok(([(CACHE_CONTROL, "no-store")], Json(response)))
}

#[tonic::async_trait]
impl Admission for Api {
    async fn join_host(
        &self,
        request: Request<pb::JoinHostRequest>,
    ) -> Result<Response<pb::JoinHostResponse>, Status> {
        let address = Connection::of(request.extensions()).map(|via| via.peer.ip());
        let answer = self.gate.join_host(request.get_ref(), address).await;
        Ok(Response::new(with_header!(answer.map_err(|error| convert::status(&error, None))?)))
    }
}

grpc! {
    Hosts:
    create_invitation: invite(CreateInvitationRequest) -> CreateInvitationResponse,
    revoke_invitation: revoke_invitation(RevokeInvitationRequest) -> RevokeInvitationResponse,
    list_hosts: list(ListHostsRequest) -> ListHostsResponse,
    remove_host: remove(RemoveHostRequest) -> RemoveHostResponse,
    add_service_token: add_token(AddServiceTokenRequest) -> AddServiceTokenResponse,
    revoke_service_tokens: revoke_tokens(RevokeServiceTokensRequest) -> RevokeServiceTokensResponse,
}
