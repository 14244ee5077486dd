//! The token API and `whoami`. Each call is one function from a request message to a response message, which gRPC and
//! REST share.

use std::time::Duration;

use axum::{
    Json, Router,
    extract::{self, State},
    http::{Method, StatusCode, header::CACHE_CONTROL},
    response::IntoResponse,
    routing::{delete, get, post},
};
use proto::registry::v1::{
    self as pb,
    auth_server::{Auth, AuthServer},
};
use registry_catalog::{Grant, Grants, Invalid};
use registry_core::registry::{Error, Registry};
use tonic::{Request, Response, Status, codec::CompressionEncoding::Gzip};
use tower::util::MapRequest;

use super::{
    Api,
    auth::{self, Authenticated},
    convert::{
        caller, header, invalid,
        token::{info, restored},
    },
    reply::Problem,
    request::{Connection, Input, Message, RestConnection, default_by, within},
    warnings,
};

/// Routes for the REST calls and the gRPC service.
pub fn routes(api: &Api) -> Router<Api> {
    /// Turns a call into a REST handler.
    macro_rules! rest {
        ($call:ident, $extractor:ident) => {
            async |State(api): State<Api>,
                   Authenticated(registry): Authenticated,
                   via: RestConnection,
                   $extractor(request)| {
                $call(&registry, request, via.by("rest")).await.map(Json).map_err(|error| api.problem(error))
            }
        };
    }
    let service = AuthServer::new(api.clone())
        .max_decoding_message_size(api.limits.message_bytes_max)
        .accept_compressed(Gzip);
    let limit = api.limits.body_timeout;
    let timed = move |request: extract::Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/v1/tokens", get(rest!(list, Input)).post(create_over_rest))
        .route("/v1/tokens/{name}", delete(rest!(revoke, Input)))
        .route("/v1/admin/restore-tokens", post(rest!(restore, Message)))
        .route("/v1/whoami", get(rest!(who_am_i, Input)))
        .route_service("/registry.v1.Auth/{*call}", MapRequest::new(service, timed))
}

/// Returns the operation label of a REST route or gRPC path of this API.
pub fn operation(method: &Method, path: &str) -> Option<&'static str> {
    Some(match path.strip_prefix("/registry.v1.Auth/").unwrap_or(path) {
        "/v1/tokens" if method == Method::POST => "create_token",
        "CreateToken" => "create_token",
        "ListTokens" | "/v1/tokens" => "list_tokens",
        "RevokeToken" | "/v1/tokens/{name}" => "revoke_token",
        "RestoreTokens" | "/v1/admin/restore-tokens" => "restore_tokens",
        "WhoAmI" | "/v1/whoami" => "who_am_i",
        _ => return None,
    })
}

/// Unlike other calls, this one rejects every unknown field. Ignoring `expires` would create a token that never expires.
async fn create_over_rest(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    via: RestConnection,
    Message(request): Message<pb::CreateTokenRequest>,
) -> Result<impl IntoResponse, Problem> {
    if let Some(warning) = warnings::take().first() {
        let field = warning.split(':').next().unwrap_or_default().to_owned();
        let why =
            "is not accepted; the fields are name, grants (a list of strings), ttlMs, by and why".to_owned();
        return Err(api.problem(Error::Invalid { field, why }));
    }
    let created = create(&registry, request, via.by("rest")).await.map_err(|error| api.problem(error))?;
    Ok((StatusCode::CREATED, [(CACHE_CONTROL, "no-store")], Json(created)))
}

async fn create(
    registry: &Registry,
    request: pb::CreateTokenRequest,
    peer: String,
) -> Result<pb::CreateTokenResponse, Error> {
    let pb::CreateTokenRequest { name, grants, ttl_ms, by, why } = request;
    let (grants, ttl) = (Grants::parse(grants)?, (ttl_ms > 0).then_some(Duration::from_millis(ttl_ms)));
    let answer = registry.create_token(&name, grants, ttl, caller(by, why, String::new(), 0, peer)?).await?;
    let (header, info) = (Some(header(&answer.header)), Some(info(&answer.value.token)));
    Ok(pb::CreateTokenResponse { header, token: answer.value.secret, info })
}

async fn list(
    registry: &Registry,
    _: pb::ListTokensRequest,
    _: String,
) -> Result<pb::ListTokensResponse, Error> {
    let answer = registry.tokens().await?;
    let tokens = answer.value.iter().map(|token| info(token)).collect();
    Ok(pb::ListTokensResponse { header: Some(header(&answer.header)), tokens })
}

async fn revoke(
    registry: &Registry,
    request: pb::RevokeTokenRequest,
    peer: String,
) -> Result<pb::RevokeTokenResponse, Error> {
    let pb::RevokeTokenRequest { name, by, why } = request;
    let answer = registry.revoke_token(&name, caller(by, why, String::new(), 0, peer)?).await?;
    Ok(pb::RevokeTokenResponse { header: Some(header(&answer.header)), found: answer.value })
}

async fn restore(
    registry: &Registry,
    request: pb::RestoreTokensRequest,
    peer: String,
) -> Result<pb::RestoreTokensResponse, Error> {
    let tokens = request.tokens.into_iter().enumerate().map(|(at, token)| {
        restored(token).map_err(|Invalid { field, why }| invalid(&format!("tokens[{at}].{field}"), why))
    });
    let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
    let answer = registry
        .restore_tokens(tokens, caller(String::new(), String::new(), String::new(), 0, peer)?)
        .await?;
    Ok(pb::RestoreTokensResponse {
        header: Some(header(&answer.header)),
        restored: answer.value.restored,
        kept: answer.value.kept,
        revoked: answer.value.revoked,
    })
}

async fn who_am_i(registry: &Registry, _: pb::WhoAmIRequest, _: String) -> Result<pb::WhoAmIResponse, Error> {
    let answer = registry.who_am_i()?;
    let identity = &answer.value;
    Ok(pb::WhoAmIResponse {
        header: Some(header(&answer.header)),
        authentication_enabled: identity.is_authenticated(),
        name: identity.name().to_owned(),
        grants: identity.grants().iter().map(Grant::to_string).collect(),
        expires_at_ms: identity.expires_at_ms().unwrap_or(0),
    })
}

/// Implements each gRPC method with a call.
macro_rules! grpc {
    ($($method:ident: $call:ident($request:ident) -> $response:ident,)+) => {
        #[tonic::async_trait]
        impl Auth for Api {
            $(async fn $method(&self, request: Request<pb::$request>) -> Result<Response<pb::$response>, Status> {
                let registry = auth::registry(request.extensions())?;
                let peer = default_by("grpc", Connection::of(request.extensions()).map(|via| via.peer.ip()));
                let response = $call(&registry, request.into_inner(), peer).await;
                response.map(Response::new).map_err(|error| self.status(error))
            })+
        }
    };
}

grpc! {
    create_token: create(CreateTokenRequest) -> CreateTokenResponse,
    list_tokens: list(ListTokensRequest) -> ListTokensResponse,
    revoke_token: revoke(RevokeTokenRequest) -> RevokeTokenResponse,
    restore_tokens: restore(RestoreTokensRequest) -> RestoreTokensResponse,
    who_am_i: who_am_i(WhoAmIRequest) -> WhoAmIResponse,
}
