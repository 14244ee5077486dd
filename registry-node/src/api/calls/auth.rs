//! The `Auth` service: tokens, and the caller's identity.

use std::time::Duration;

use axum::{
    http::{StatusCode, header::CACHE_CONTROL},
    response::IntoResponse,
};
use proto::registry::v1 as pb;
use registry_catalog::{Grant, Invalid};
use registry_core::{access::parse_new_grants, registry::Error};

use super::{client::Client, rest::respond};
use crate::{
    api::{
        convert::{
            header, invalid,
            token::{info, restored},
        },
        request::Message,
    },
    http::{reply::Problem, warnings},
};

/// Unlike other calls, this one rejects every unknown field. Ignoring `expires` would create a token that never expires.
pub async fn create_token_over_rest(
    client: Client,
    Message(request): Message<pb::CreateTokenRequest>,
) -> Result<impl IntoResponse, Problem> {
    if let Some(warning) = warnings::take().first() {
        let field = warning.split(':').next().unwrap_or_default().to_owned();
        let why =
            "is not accepted; the fields are name, grants (a list of strings), ttlMs, by and why".to_owned();
        return Err(client.api.problem(Error::Invalid { field, why }));
    }
    let created = respond(create_token, request, client).await?;
    Ok((StatusCode::CREATED, [(CACHE_CONTROL, "no-store")], created))
}

pub async fn create_token(
    request: pb::CreateTokenRequest,
    client: Client,
) -> Result<pb::CreateTokenResponse, Error> {
    let pb::CreateTokenRequest { name, grants, ttl_ms, by, why } = request;
    let (grants, ttl) = (parse_new_grants(&grants)?, (ttl_ms > 0).then_some(Duration::from_millis(ttl_ms)));
    let answer = client.registry.create_token(&name, grants, ttl, client.caller(by, why)?).await?;
    let (header, info) = (Some(header(&answer.header)), Some(info(&answer.value.token)));
    Ok(pb::CreateTokenResponse { header, token: answer.value.secret, info })
}

pub async fn list_tokens(_: pb::ListTokensRequest, client: Client) -> Result<pb::ListTokensResponse, Error> {
    let answer = client.registry.tokens().await?;
    let tokens = answer.value.iter().map(|token| info(token)).collect();
    Ok(pb::ListTokensResponse { header: Some(header(&answer.header)), tokens })
}

pub async fn revoke_token(
    request: pb::RevokeTokenRequest,
    client: Client,
) -> Result<pb::RevokeTokenResponse, Error> {
    let pb::RevokeTokenRequest { name, by, why } = request;
    let answer = client.registry.revoke_token(&name, client.caller(by, why)?).await?;
    Ok(pb::RevokeTokenResponse { header: Some(header(&answer.header)), found: answer.value })
}

pub async fn restore_tokens(
    request: pb::RestoreTokensRequest,
    client: Client,
) -> Result<pb::RestoreTokensResponse, Error> {
    let tokens = request.tokens.into_iter().enumerate().map(|(at, token)| {
        restored(token).map_err(|Invalid { field, why }| invalid(&format!("tokens[{at}].{field}"), why))
    });
    let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
    let answer = client.registry.restore_tokens(tokens, client.caller(String::new(), String::new())?).await?;
    Ok(pb::RestoreTokensResponse {
        header: Some(header(&answer.header)),
        restored: answer.value.restored,
        kept: answer.value.kept,
        revoked: answer.value.revoked,
    })
}

pub async fn who_am_i(_: pb::WhoAmIRequest, client: Client) -> Result<pb::WhoAmIResponse, Error> {
    let answer = client.registry.who_am_i()?;
    let identity = &answer.value;
    Ok(pb::WhoAmIResponse {
        header: Some(header(&answer.header)),
        authentication_enabled: identity.is_authenticated(),
        name: identity.name().to_owned(),
        grants: identity.grants().iter().map(Grant::to_string).collect(),
        expires_at_ms: identity.expires_at_ms().unwrap_or(0),
    })
}
