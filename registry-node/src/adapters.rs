//! The APIs of other registries over the same catalog: Consul's HTTP API, Eureka's REST API and DNS. This file has what
//! they share.
//!
//! The wire formats are in [`registry_formats`]. A handler reaches the registry only through the caller's `Registry`
//! from `Gate::authenticate`, so the grants of the native API apply.

mod cache;
pub mod consul;
pub mod dns;
pub mod eureka;
mod throttle;

use std::{
    future,
    net::{IpAddr, SocketAddr},
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    time::Instant,
};

use axum::{
    Router,
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{Extensions, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures_util::FutureExt;
use registry_catalog::{Record, Spec};
use registry_core::{
    config::{Config, Limits},
    metrics::Metrics,
    registry::{Error, Gate, Member, Registry},
};
use tokio_util::sync::CancellationToken;

use crate::{
    api, checks,
    cli::AdapterArgs,
    http::{
        compression::Encoding, connection::Connection, handler::Handler, reply::Problem,
        slow_consumer::in_chunks,
    },
};

/// Response size above which a client that stops reading is disconnected. A smaller response fits in the send buffer.
const UNTRACKED_BYTES_MAX: u64 = 64 << 10;

/// State shared by the handlers of all adapters.
#[derive(Clone)]
pub struct Context {
    pub gate: Gate,
    pub limits: Arc<Limits>,
    pub metrics: Arc<Metrics>,
    pub settings: Arc<Settings>,
    /// Cancelled at shutdown, to end blocking queries.
    pub stop: CancellationToken,
}

/// The configuration of the adapters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The name of the only datacenter: one DNS label in lower case.
    pub datacenter: String,
    /// The domain of DNS names, in lower case and without a leading or trailing dot.
    pub dns_domain: String,
    /// The resolvers for host names outside that domain. Without any, such names are not resolved.
    pub dns_recursors: Vec<SocketAddr>,
    /// Whether this node accepts HTTP, TCP and gRPC checks, and runs them while it leads.
    pub run_checks: bool,
    /// Where those checks may connect.
    pub check_policy: checks::Policy,
    pub node_id: u64,
    /// The listen address of Consul's API.
    pub consul: Option<SocketAddr>,
    /// Whether a Consul session may rely on the agent's check alone, which never fails here.
    pub consul_sessions_without_ttl: bool,
    /// The listen address of Eureka's API.
    pub eureka: Option<SocketAddr>,
    /// The listen address of DNS, for UDP and TCP.
    pub dns: Option<SocketAddr>,
}

impl Settings {
    /// Combines the adapters' flags with the rest of the node's configuration.
    pub fn new(args: &AdapterArgs, config: &Config) -> Settings {
        let AdapterArgs {
            consul,
            consul_sessions_without_ttl,
            eureka,
            dns,
            dns_domain,
            dns_recursors,
            datacenter,
            run_checks,
        } = args.clone();
        let adapters = [consul, eureka, dns].into_iter().flatten();
        let check_policy = checks::Policy {
            single_host: config.peer.ip().to_canonical().is_loopback(),
            listeners: adapters.chain([config.rest, config.grpc, config.peer]).collect(),
        };
        Settings {
            datacenter,
            dns_domain,
            dns_recursors,
            run_checks,
            check_policy,
            node_id: config.id,
            consul,
            consul_sessions_without_ttl,
            eureka,
            dns,
        }
    }
}

/// An adapter that is served over HTTP.
#[derive(Clone, Copy)]
pub enum HttpAdapter {
    Consul,
    Eureka,
}

impl HttpAdapter {
    /// Returns the handler for the adapter's port. Until `context` is set, every request fails with the status that makes
    /// the protocol's clients keep their last list.
    pub fn handler(self, context: Arc<OnceLock<Context>>) -> Handler {
        let (protocol, routes, not_ready): (_, fn(Context) -> Router, _) = match self {
            HttpAdapter::Consul => ("consul", consul::router, StatusCode::INTERNAL_SERVER_ERROR),
            HttpAdapter::Eureka => ("eureka", eureka::router, StatusCode::SERVICE_UNAVAILABLE),
        };
        let started = OnceLock::new();
        Handler::new(move |request| {
            let Some(context) = context.get() else {
                let response =
                    (not_ready, "the node is starting; retry, or use another node").into_response();
                return future::ready(response).boxed();
            };
            let handler = started.get_or_init(|| {
                let observed = middleware::from_fn_with_state((context.metrics.clone(), protocol), observe);
                Handler::from(routes(context.clone()).layer(observed))
            });
            handler.call(request)
        })
    }
}

impl Context {
    /// Calls `encode` with `records`, on a blocking thread if they are large.
    pub async fn encode<T: Send + 'static>(
        &self,
        registry: &Registry,
        records: &[Arc<Record>],
        encode: impl FnOnce(&[Arc<Record>]) -> T + Send + 'static,
    ) -> Result<T, Error> {
        if api::encodes_inline(records) {
            return Ok(encode(records));
        }
        let records = records.to_vec();
        registry.run_blocking(move || encode(&records)).await
    }

    /// Fails with [`Error::Invalid`] if `spec` has an HTTP or TCP check that the registry may not run. `Foreign::node`
    /// must be the caller's address, and `localhost` in a check must already be replaced by that address.
    pub fn permit_checks(&self, spec: &Spec) -> Result<(), Error> {
        checks::permit(spec, self.settings.run_checks, &self.settings.check_policy)
    }
}

/// Returns the client's IP address. An IPv4 client of an IPv6 listener has its IPv4 address.
pub fn peer(extensions: &Extensions) -> Option<IpAddr> {
    Connection::of(extensions).map(|connection| connection.peer.ip().to_canonical())
}

/// Returns `HOST:PORT` of a member's Raft address.
fn peer_address(member: &Member) -> &str {
    member.peer.split_once("://").map_or(member.peer.as_str(), |(_, address)| address).trim_end_matches('/')
}

/// Returns the host of a member's Raft address. An IPv6 address has no brackets.
fn peer_host(member: &Member) -> &str {
    let address = peer_address(member);
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// A request that is rejected before it reaches the registry. The response is plain text.
#[derive(Debug)]
pub struct Rejection {
    pub status: StatusCode,
    pub message: String,
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        (self.status, self.message).into_response()
    }
}

impl From<Problem> for Rejection {
    fn from(problem: Problem) -> Rejection {
        let message = problem.detail().to_owned();
        Rejection { status: problem.into_response().status(), message }
    }
}

/// Reads a whole request body. Fails with 413 above `Limits::message_bytes_max`, with 429 if the node reads too many
/// large ones, and with 400 after `Limits::body_timeout`.
pub async fn read_body(limits: &Limits, body: Body) -> Result<Bytes, Rejection> {
    read_body_up_to(limits, body, limits.message_bytes_max).await
}

/// Like [`read_body`], with another limit on the size.
pub async fn read_body_up_to(limits: &Limits, body: Body, bytes_max: usize) -> Result<Bytes, Rejection> {
    Ok(api::read(body, bytes_max, limits.body_timeout).await?)
}

/// Fails with 403 if the request can change state and may come from another site's web page. Insert the caller's
/// `Registry` into the request's extensions first: a browser with a valid token may use a host name.
pub fn refuse_cross_origin(request: &Request) -> Result<(), Rejection> {
    Ok(api::check_origin(request)?)
}

/// A response extension with the `operation` label of the request metrics. The values must come from a small fixed set.
#[derive(Clone, Copy, Debug)]
pub struct Operation(pub &'static str);

/// Middleware that the node puts around each adapter's router. It compresses large responses, disconnects clients that
/// stop reading them, turns a panic into status 500 and records the request metrics under `protocol`.
///
/// Without an [`Operation`] in the response, the operation is `list` for GET and `write` for other methods.
async fn observe(
    State((metrics, protocol)): State<(Arc<Metrics>, &'static str)>,
    request: Request,
    next: Next,
) -> Response {
    let begun = Instant::now();
    let default = if request.method().is_safe() { "list" } else { "write" };
    let encoding = Encoding::of(&request, false);
    let mut response = AssertUnwindSafe(next.run(request)).catch_unwind().await.unwrap_or_else(|_| {
        tracing::error!(protocol, "a request panicked");
        (StatusCode::INTERNAL_SERVER_ERROR, "a bug on this node").into_response()
    });
    if !response.headers().contains_key(header::CONTENT_ENCODING) {
        response = encoding.apply(response).await;
    }
    if response.body().size_hint().lower() > UNTRACKED_BYTES_MAX
        && !response.headers().contains_key(header::CONTENT_ENCODING)
    {
        response = response.map(in_chunks);
    }
    let operation = response.extensions().get().map_or(default, |Operation(name)| name);
    metrics.request(operation, protocol, result(response.status()), begun.elapsed());
    response
}

/// Returns the `result` label for a status code.
fn result(status: StatusCode) -> &'static str {
    match status.as_u16() {
        ..400 => "ok",
        401 => "UNAUTHENTICATED",
        403 => "PERMISSION_DENIED",
        404 => "NOT_FOUND",
        429 => "RESOURCE_EXHAUSTED",
        501 => "UNIMPLEMENTED",
        400..500 => "INVALID_ARGUMENT",
        500.. => "UNAVAILABLE",
    }
}
