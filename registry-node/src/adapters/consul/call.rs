//! Authenticates a request and checks the parameters that every endpoint shares, before its body is read.

use std::net::IpAddr;

use axum::{
    extract::{FromRequestParts, Request, State},
    http::{HeaderMap, Method, StatusCode, request::Parts},
    middleware::Next,
    response::{IntoResponse, Response},
};
use registry_core::{
    access::Credential,
    registry::{Client, Consistency, Registry},
};
use registry_formats::consul::{Query, quote};

use super::{
    Consul, blocking,
    reply::{Failure, json},
};
use crate::{adapters, api};

/// An authenticated request.
#[derive(Clone)]
pub struct Call {
    /// The caller's handle, whose operations check the grants.
    pub registry: Registry,
    /// The caller's address, which stands for its Consul agent.
    pub peer: Option<IpAddr>,
    pub query: Query,
}

impl Call {
    /// Reads are linearizable unless the query allows a stale one.
    pub fn consistency(&self) -> Result<Consistency, Failure> {
        Ok(if self.query.allows_stale()? { Consistency::Stale } else { Consistency::Linearizable })
    }
}

impl<S: Sync> FromRequestParts<S> for Call {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Call, Failure> {
        let missing = || Failure::new(StatusCode::INTERNAL_SERVER_ERROR, "the request was not authenticated");
        parts.extensions.remove().ok_or_else(missing)
    }
}

/// Middleware that provides the [`Call`] of each request, or rejects the request.
pub(super) async fn admit(State(consul): State<Consul>, mut request: Request, next: Next) -> Response {
    if let Some((read, query)) = OpenRead::of(&consul, &request) {
        // The box keeps the future of every other request small.
        return Box::pin(read.respond(&consul, &query)).await.into_response();
    }
    match check(&consul, &mut request).await {
        Ok(call) => {
            request.extensions_mut().insert(call);
            next.run(request).await
        }
        Err(failure) => failure.into_response(),
    }
}

/// A read that Consul answers for a caller without any grant. Spring's health indicator sends both without a token.
enum OpenRead {
    Leader,
    Services,
}

impl OpenRead {
    /// Returns `None` unless the request is such a read, and has neither a token nor anonymous grants.
    fn of(consul: &Consul, request: &Request) -> Option<(OpenRead, Query)> {
        let read = match request.uri().path() {
            _ if !consul.gate.is_enabled() || request.method() != Method::GET => return None,
            "/v1/status/leader" => OpenRead::Leader,
            "/v1/catalog/services" => OpenRead::Services,
            _ => return None,
        };
        let query = Query::parse(request.uri().query().unwrap_or_default()).ok()?;
        let has_no_grants = matches!(credential(&query, request.headers()), Credential::Absent)
            && consul.gate.anonymous(adapters::peer(request.extensions())?).is_none();
        has_no_grants.then_some((read, query))
    }

    async fn respond(self, consul: &Consul, query: &Query) -> Result<Response, Failure> {
        match self {
            OpenRead::Leader => {
                Ok(json(&consul.gate.header().leader.as_ref().map_or("", adapters::peer_address)))
            }
            OpenRead::Services => {
                blocking::respond_unchanging(consul, query, json(&serde_json::Map::new())).await
            }
        }
    }
}

async fn check(consul: &Consul, request: &mut Request) -> Result<Call, Failure> {
    let query = Query::parse(request.uri().query().unwrap_or_default())?;
    let peer = adapters::peer(request.extensions());
    let client = Client { credential: credential(&query, request.headers()), address: peer };
    let registry = consul.gate.authenticate(client, "consul").await?;
    if !request.method().is_safe() {
        request.extensions_mut().insert(registry.clone());
        adapters::refuse_cross_origin(request)?;
    }
    query.check_tenancy()?;
    for name in query.all("dc").chain(query.all("datacenter")) {
        check_datacenter(name, &consul.settings.datacenter)?;
    }
    Ok(Call { registry, peer, query })
}

/// Takes the token from the first place that has one, in Consul's order. Some clients send an empty one.
fn credential(query: &Query, headers: &HeaderMap) -> Credential {
    let header = headers.get("x-consul-token").map(|value| value.as_bytes());
    let mut tokens = query.get("token").map(str::as_bytes).into_iter().chain(header).map(<[u8]>::trim_ascii);
    tokens.find(|token| !token.is_empty()).map_or_else(|| api::credential(headers), Credential::token)
}

/// Fails with Consul's status and message unless `name` is empty or names this registry's datacenter, `own`.
pub fn check_datacenter(name: &str, own: &str) -> Result<(), Failure> {
    if name.is_empty() || name.eq_ignore_ascii_case(own) {
        return Ok(());
    }
    let message = format!("No path to datacenter {}: this registry is {own}; see --datacenter", quote(name));
    Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, message))
}
