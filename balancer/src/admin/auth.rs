//! Requires a bearer token (RFC 6750) if `adminTokenFile` is set.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::{AUTHORIZATION, HeaderMap, WWW_AUTHENTICATE};

use super::problem::Problem;
use super::state::Admin;

/// The detail of the problem for a request without a token.
pub const MISSING: &str =
    "this operation needs a token from the balancer's adminTokenFile; send Authorization: Bearer TOKEN";

/// Middleware that responds with 401 unless the request has a valid token or none is required.
pub async fn require_token(State(admin): State<Arc<Admin>>, request: Request, next: Next) -> Response {
    let Some(tokens) = &admin.tokens else { return next.run(request).await };
    let (challenge, detail) = match bearer(request.headers()) {
        Some(token) if tokens.accepts(token).await => return next.run(request).await,
        Some(_) => (
            r#"Bearer error="invalid_token""#,
            "the token is not valid; use one from the balancer's adminTokenFile",
        ),
        None => ("Bearer", MISSING),
    };
    ([(WWW_AUTHENTICATE, challenge)], Problem::unauthenticated(detail.to_owned())).into_response()
}

/// Returns the token of a request.
pub(super) fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.as_bytes().split_at_checked("Bearer ".len())?;
    scheme.eq_ignore_ascii_case(b"Bearer ").then(|| token.trim_ascii())
}
