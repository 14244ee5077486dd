//! Authenticates each request before its body is read, and passes the caller's handle to the handler.
//!
//! Handlers decide nothing about access. They can reach the registry only through that handle, whose operations check
//! the caller's grants.

use axum::{
    body::Body,
    extract::{FromRequestParts, Request},
    http::{Extensions, HeaderMap, header, request::Parts},
    response::{IntoResponse, Response},
};
use registry_core::{
    access::Credential,
    registry::{Client, Error, Registry},
};
use tonic::Status;

use super::{Api, convert, reply::Problem, request::Connection};

/// Adds the caller's handle to the request, unless its path is open to everyone. `operation` names a denial.
pub async fn authenticate(api: &Api, request: &mut Request, operation: Option<&str>) -> Result<(), Error> {
    let path = request.uri().path();
    if is_open(path) {
        return Ok(());
    }
    let is_scrape = matches!(path, "/metrics" | "/actuator/prometheus");
    let operation = operation.unwrap_or(if is_scrape { "metrics" } else { "other" });
    let address = Connection::of(request.extensions()).map(|connection| connection.peer.ip());
    let client = Client { credential: credential(request.headers()), address };
    let registry = api.gate.authenticate(client, operation).await?;
    request.extensions_mut().insert(registry);
    Ok(())
}

/// Returns whether `path` is a health probe, a static file of the web interface, the description of the API, or the call
/// that takes an invitation instead of a token.
fn is_open(path: &str) -> bool {
    matches!(path, "/livez" | "/healthz" | "/readyz" | "/actuator/health" | "/" | "/ui" | "/openapi.json")
        || matches!(path, "/v1/join" | "/registry.v1.Admission/JoinHost")
        || path.starts_with("/ui/")
        || path.starts_with("/grpc.health.v1.Health/")
}

/// Reads `Authorization: Bearer TOKEN` (RFC 6750, section 2.1).
pub fn credential(headers: &HeaderMap) -> Credential {
    let mut values = headers.get_all(header::AUTHORIZATION).into_iter();
    let Some(value) = values.next() else { return Credential::Absent };
    match value.as_bytes().trim_ascii().split_at_checked("Bearer ".len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"Bearer ") && values.next().is_none() => {
            Credential::token(token.trim_ascii())
        }
        _ => Credential::Malformed,
    }
}

/// Builds the response to a request that is rejected for its headers, without waiting for its body.
pub fn refuse(grpc: bool, error: &Error) -> Response {
    // The leader's address is omitted, because the client has not shown that it may know the members.
    match grpc {
        true => convert::status(error, None).into_http::<()>().map(|()| Body::empty()),
        false => Problem::of(error, None).into_response(),
    }
}

/// Returns whether the request has a valid token.
pub fn has_token(extensions: &Extensions) -> bool {
    extensions.get::<Registry>().is_some_and(|registry| registry.identity().has_token())
}

/// Returns the caller's handle for a gRPC call.
pub fn registry(extensions: &Extensions) -> Result<Registry, Status> {
    handle(extensions).map_err(|error| convert::status(&error, None))
}

/// The caller's handle for a REST call.
pub struct Authenticated(pub Registry);

impl<S: Sync> FromRequestParts<S> for Authenticated {
    type Rejection = Problem;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Authenticated, Problem> {
        handle(&parts.extensions).map(Authenticated).map_err(|error| Problem::of(&error, None))
    }
}

/// Fails for a handler on an open path, which has no caller.
fn handle(extensions: &Extensions) -> Result<Registry, Error> {
    let missing = || Error::PermissionDenied { why: "this path gives no access to the registry".into() };
    extensions.get().cloned().ok_or_else(missing)
}
