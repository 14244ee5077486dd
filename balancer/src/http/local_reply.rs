//! Responses that the balancer generates itself: errors, redirects, direct responses and `/metrics`.

use std::borrow::Cow;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use balancer_http1::{Framing, Request};
use bytes::Bytes;
use flux_records::floating;
use http::{Method, StatusCode};
use tracing::debug;

use super::context::RequestContext;
use super::headers::{ALLOWED_METHODS, LocalReplyParts, PLAIN};
use super::max_forwards;
use super::worker::Worker;
use crate::grpc::CallStatus;
use crate::readiness;
use crate::route::limit::RateLimitKey;
use crate::route::{Action, MatchError, Route, Routes};
use crate::telemetry::access::reason::Reason;
use crate::telemetry::request_info::ClientInfo;

/// Metrics are also served on the data port, because the original's Prometheus scrapes them there, over loopback.
const METRICS_PATH: &str = "/metrics";

/// Where the body of a [`LocalReply`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyKind {
    /// The balancer wrote it.
    Generated,
    /// It is the message of a stopped service.
    Maintenance,
    /// A route or another service supplied it.
    Verbatim,
    /// It is the metrics text, which is rendered when the reply is sent.
    Scrape,
}

/// A response that does not come from an endpoint.
pub struct LocalReply {
    /// The status code.
    pub status: StatusCode,
    /// The value of `Content-Type`.
    pub content_type: Cow<'static, str>,
    /// The body.
    pub body: Bytes,
    /// Where the body comes from.
    pub kind: ReplyKind,
    /// Additional header lines, each with its line ending.
    pub headers: Vec<u8>,
}

impl LocalReply {
    /// Creates a `text/plain` reply.
    pub fn plain(status: StatusCode, body: impl Into<Bytes>) -> LocalReply {
        LocalReply {
            status,
            content_type: PLAIN.into(),
            body: body.into(),
            kind: ReplyKind::Generated,
            headers: Vec::new(),
        }
    }

    /// Creates the reply to a request whose body is longer than `bytes_max`.
    pub fn too_large(bytes_max: u64) -> LocalReply {
        LocalReply::plain(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("The request body exceeds {bytes_max} bytes"),
        )
    }

    /// Creates the reply to a client that must `wait` before it tries again.
    pub fn too_many_requests(wait: Duration) -> LocalReply {
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        let headers = format!("retry-after: {}\r\n", seconds.max(1)).into_bytes();
        LocalReply { headers, ..LocalReply::plain(StatusCode::TOO_MANY_REQUESTS, "Too many requests") }
    }
}

/// Returns whether `request` asks for the balancer's own metrics. It reaches no instance, whose metrics are private too.
///
/// Any route of the file that names the path disables this for all requests, even those it does not match. Otherwise, making that
/// route more specific would expose the metrics that it is meant to hide. A route from the registry gets the path only if it
/// names it and is the request's route, at `index`.
pub fn is_scrape(request: &Request, routes: &Routes, index: usize) -> bool {
    request.path() == METRICS_PATH
        && matches!(request.method, Method::GET | Method::HEAD)
        && !routes.has_path(METRICS_PATH)
        && !routes.rules(index).is_some_and(|rules| rules.has_path(METRICS_PATH))
}

/// Whether the client runs on this machine. A proxy on this machine reveals itself by its headers.
fn is_local(request: &Request, client: &ClientInfo<'_>) -> bool {
    client.peer.parse().is_ok_and(|peer: IpAddr| peer.to_canonical().is_loopback())
        && !client.is_forwarded
        && request.fields.get_all(b"via").next().is_none()
}

/// Returns the reply to a check of the readiness URL. Any other request counts as a visit.
#[inline]
pub fn readiness(
    context: &mut RequestContext,
    request: &Request,
    client: &ClientInfo<'_>,
) -> Option<LocalReply> {
    let worker = &context.worker;
    if request.path() != readiness::PATH || !context.local.table.routes.entry().has_readiness_url {
        if worker.readiness.is_out() {
            worker.readiness.note_visit(Instant::now());
        }
        context.visit = Some(match context.call {
            CallStatus::NoCall => worker.visits.request(),
            _ => worker.visits.stream(),
        });
        return None;
    }
    let is_ready = (worker.catalog_age)().is_some() && !worker.readiness.is_out();
    let status = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let agent = request.fields.get_all(b"user-agent").next().and_then(|agent| str::from_utf8(agent).ok());
    let reply = if let Some(address) = agent.and_then(|agent| agent.strip_prefix(floating::AGENT_PREFIX)) {
        let reply = worker.readiness.reply_to_guard(address.parse().ok(), is_ready);
        LocalReply::plain(status, serde_json::to_string(&reply).expect("the fields are plain data"))
    } else {
        worker.readiness.note_check(client.peer, Instant::now());
        LocalReply::plain(status, if is_ready { "ready" } else { "not ready" })
    };
    context.leave_unrecorded();
    let headers = b"cache-control: no-store\r\n".to_vec();
    Some(LocalReply { headers, kind: ReplyKind::Verbatim, ..reply })
}

/// Returns the reply to a request that its route must not handle. Authentication follows these checks.
pub fn filter_request(
    context: &mut RequestContext,
    request: &Request,
    client: &ClientInfo<'_>,
) -> Option<LocalReply> {
    if request.method == Method::CONNECT {
        return Some(no_connect(context));
    }
    if is_scrape(request, &context.local.table.routes, context.route_index) {
        if !context.worker.exposition.is_on_data_port() || !is_local(request, client) {
            context.metrics.exclude();
            return Some(LocalReply::plain(
                StatusCode::NOT_FOUND,
                "Metrics are served only on the admin port",
            ));
        }
        context.leave_unrecorded();
        let content_type = prometheus::TEXT_FORMAT.into();
        return Some(LocalReply {
            content_type,
            kind: ReplyKind::Scrape,
            ..LocalReply::plain(StatusCode::OK, "")
        });
    }
    let is_last_hop = max_forwards::remaining(request) == Some(0);
    // `OPTIONS *` asks about the balancer itself, so it needs no route.
    if let Some(error) = context.route_error.filter(|_| !(is_last_hop && request.target() == "*")) {
        return Some(no_route(context, error));
    }
    if !context.route().policies.is_empty() && !admits_address(context, client) {
        return Some(LocalReply::plain(StatusCode::FORBIDDEN, "Forbidden"));
    }
    if let Some(wait) = check_rate_limit(context.route(), request, client) {
        context.reject(Reason::RateLimit);
        return Some(LocalReply::too_many_requests(wait));
    }
    let bytes_max = context.route().body_bytes_max;
    if matches!(request.framing, Framing::Length(length) if length > bytes_max) {
        context.reject(Reason::TooLarge);
        return Some(LocalReply::too_large(bytes_max));
    }
    None
}

/// Like [`filter_request`], on an internal listener. It serves no metrics, and its routes have no policies or limits.
pub fn filter_internal(context: &mut RequestContext, request: &Request) -> Option<LocalReply> {
    if request.method == Method::CONNECT {
        return Some(no_connect(context));
    }
    match context.route_error? {
        MatchError::None if lacks_catalog(context) => Some(not_ready(context)),
        MatchError::None => {
            context.reject(Reason::NoRoute);
            let host = String::from_utf8_lossy(request.host().unwrap_or_default());
            let first = request.path().split('/').nth(1).unwrap_or_default();
            let text = format!(
                "No internal service for {host:.100}/{first:.100}. Start the path with the service's name, as PAY_URL \
                 does, or send that name as the authority. The service needs --internal."
            );
            Some(LocalReply::plain(StatusCode::NOT_FOUND, text))
        }
        error => Some(no_route(context, error)),
    }
}

#[cold]
fn no_connect(context: &mut RequestContext) -> LocalReply {
    context.reject(Reason::Method);
    LocalReply::plain(StatusCode::METHOD_NOT_ALLOWED, "CONNECT is not supported")
}

/// Applies the address lists of the route's policies, and records a refusal.
pub fn admits_address(context: &mut RequestContext, client: &ClientInfo<'_>) -> bool {
    let address = client.address.parse().ok();
    let refusing = context.route().policies.iter().find(|policy| !policy.admits(address));
    let Some(name) = refusing.map(|policy| policy.name.clone()) else { return true };
    context.log_field("policy", &name);
    context.reject(Reason::Denied);
    false
}

/// Returns the reply to an admitted request that needs no endpoint.
#[inline]
pub fn answer(route: &Route, request: &Request, client: &ClientInfo<'_>) -> Option<LocalReply> {
    let is_last_hop = || max_forwards::remaining(request) == Some(0);
    if matches!(route.action, Action::Forward(_)) && !is_last_hop() {
        return None;
    }
    route_reply(route, request, client).or_else(|| is_last_hop().then(|| last_hop_reply(request, client)))
}

/// Returns the reply to an OPTIONS or TRACE request with `Max-Forwards: 0`.
#[cold]
fn last_hop_reply(request: &Request, client: &ClientInfo<'_>) -> LocalReply {
    if request.method == Method::TRACE {
        let body = max_forwards::reflection(request, client.protocol);
        return LocalReply { content_type: "message/http".into(), ..LocalReply::plain(StatusCode::OK, body) };
    }
    let headers = format!("allow: {ALLOWED_METHODS}\r\n").into_bytes();
    LocalReply { headers, ..LocalReply::plain(StatusCode::OK, "") }
}

fn lacks_catalog(context: &RequestContext) -> bool {
    (context.worker.catalog_age)().is_none()
}

/// The request's route may be among those that have not arrived. Caches and crawlers would remember a 404.
#[cold]
fn not_ready(context: &mut RequestContext) -> LocalReply {
    context.reject(Reason::NoRoute);
    LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, "The balancer is not ready")
}

#[cold]
fn no_route(context: &mut RequestContext, error: MatchError) -> LocalReply {
    match error {
        MatchError::None if lacks_catalog(context) => not_ready(context),
        MatchError::None => {
            context.reject(Reason::NoRoute);
            LocalReply::plain(StatusCode::NOT_FOUND, "No route for this request")
        }
        MatchError::AmbiguousPath(_) | MatchError::Ambiguous => {
            context.reject(Reason::Path);
            LocalReply::plain(StatusCode::BAD_REQUEST, format!("Bad request: {error}"))
        }
    }
}

/// Counts the request against the route's rate limit. Returns how long the client must wait if the limit is exceeded.
fn check_rate_limit(route: &Route, request: &Request, client: &ClientInfo<'_>) -> Option<Duration> {
    let rate = route.rate.as_ref()?;
    let value = match &rate.limit.by {
        RateLimitKey::Field(name) => request.fields.get_all(name.as_bytes()).next(),
        RateLimitKey::Route | RateLimitKey::Client => None,
    };
    rate.take(client.address, value).err()
}

/// Returns the route's direct response or redirect, if it has one.
#[inline(never)]
fn route_reply(route: &Route, request: &Request, client: &ClientInfo<'_>) -> Option<LocalReply> {
    match &route.action {
        Action::Forward(_) | Action::NoRoute => None,
        Action::Respond(direct) => Some(LocalReply {
            content_type: direct.kind.clone().into(),
            kind: ReplyKind::Verbatim,
            headers: route.response.added_lines().to_vec(),
            ..LocalReply::plain(direct.status, direct.text.clone())
        }),
        Action::Redirect(redirect) => {
            let host = request.host().and_then(|host| std::str::from_utf8(host).ok()).unwrap_or_default();
            let location = redirect.location(client.scheme, host, request.target());
            let mut headers = route.response.added_lines().to_vec();
            headers.extend_from_slice(format!("location: {location}\r\n").as_bytes());
            Some(LocalReply { headers, ..LocalReply::plain(redirect.status, format!("See {location}")) })
        }
    }
}

/// Counts and logs a request head that could not be parsed, and returns the reply to it.
pub fn reject_malformed(
    worker: &Worker,
    peer: &str,
    status: StatusCode,
    why: impl Display,
) -> LocalReplyParts<'static> {
    worker.count_rejection(Reason::Malformed);
    debug!(peer, %why, "rejected a malformed request");
    if let Some(telemetry) = &worker.telemetry {
        telemetry.log_rejected_request(peer, status.as_u16(), &why.to_string());
    }
    LocalReplyParts {
        status,
        content_type: PLAIN,
        body: format!("Bad request: {why}").into(),
        id: None,
        headers: &[],
    }
}
