//! Request middleware: authenticates the caller, checks the origin, the stream limit and the deadline, finishes the
//! response, records metrics per operation and catches panics.

use std::{panic::AssertUnwindSafe, pin::pin, time::Instant};

use axum::{
    body::Body,
    extract::{MatchedPath, Request, State},
    http::Method,
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures_util::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, TryAcquireError};
use tonic::Code;

use super::{
    Api, auth,
    compression::Encoding,
    deadline, deploys,
    event_source::Reconnect,
    origin,
    overload::{self, Limit},
    reply::{self, Problem},
    request::{Connection, is_grpc},
    slow_consumer, tokens, warnings,
};

/// The middleware of the router.
pub async fn observe(State(api): State<Api>, request: Request, next: Next) -> Response {
    run(api, operation(&request), request, |request| next.run(request)).await
}

/// Runs a request with the operation and protocol labels `call`. A panic fails only that request, even if others share
/// its connection.
pub async fn run<F: Future<Output = Response>>(
    api: Api,
    call: Option<(&'static str, &'static str)>,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let begun = Instant::now();
    let grpc = is_grpc(request.headers());
    let streams = call.is_some_and(|(name, _)| {
        matches!(name, "pipeline" | "watch" | "health_watch") || deploys::waits(name)
    });
    let permit = streams.then(|| permit(&request)).flatten();
    let grpc_list = grpc && matches!(call, Some(("list" | "list_services" | "history", _)));
    let (encoding, reconnect) = (Encoding::of(&request, grpc_list), Reconnect::of(&request));
    let deadline = if grpc { deadline::of(request.headers()) } else { Ok(None) };
    let limit = deadline.as_ref().ok().copied().flatten();
    let served = pin!(async {
        let authenticated =
            auth::authenticate(&api, &mut request, call.map(|(operation, _)| operation)).await;
        if let Err(error) = authenticated.and(deadline) {
            return auth::refuse(grpc, &error);
        }
        if let Err(problem) = origin::check(&request) {
            return refuse(grpc, Code::PermissionDenied, problem);
        }
        let Ok(permit) = permit.transpose() else {
            let max = api.limits.streams_per_connection_max as usize;
            api.refusals.note(Limit::Streams, max);
            return overload::refuse(grpc, Limit::Streams, max);
        };
        let response = encoding.apply(warnings::report(next(request)).await).await;
        let response = if is_long(call) { response.map(slow_consumer::in_chunks) } else { response };
        if let Some(permit) = permit { overload::hold_permit(permit, response) } else { response }
    });
    let response = match AssertUnwindSafe(deadline::enforce(limit, served)).catch_unwind().await {
        Ok(response) => reconnect.apply(response),
        Err(_) => {
            tracing::error!(operation = call.map(|(operation, _)| operation), "a request panicked");
            refuse(grpc, Code::Internal, Problem::internal("a bug on this node"))
        }
    };
    if let Some((operation, protocol)) = call {
        api.metrics.request(operation, protocol, result(&response), begun.elapsed());
    }
    response
}

/// Returns whether the response to `call` can be as large as the catalog and so needs the slow-consumer timeout.
fn is_long(call: Option<(&'static str, &'static str)>) -> bool {
    matches!(call, Some(("list" | "list_services" | "history" | "backup" | "discovery", _)))
}

/// Acquires a stream permit from the request's connection. Fails if none is left.
fn permit(request: &Request) -> Option<Result<OwnedSemaphorePermit, TryAcquireError>> {
    Connection::of(request.extensions()).map(|connection| connection.streams.clone().try_acquire_owned())
}

/// Builds an error response in the protocol of the request.
pub fn refuse(grpc: bool, code: Code, problem: Problem) -> Response {
    match grpc {
        true => tonic::Status::new(code, problem.detail()).into_http::<()>().map(|()| Body::empty()),
        false => problem.into_response(),
    }
}

/// Returns the operation and protocol labels of a request, or `None` for probes and scrapes. Both come from a fixed
/// set. They are derived from the route, not from client-controlled headers, because limits depend on them.
fn operation(request: &Request) -> Option<(&'static str, &'static str)> {
    let path = request.extensions().get::<MatchedPath>()?.as_str();
    let method = request.method();
    if let Some(operation) = deploys::operation(method, path).or_else(|| tokens::operation(method, path)) {
        return Some((operation, "rest"));
    }
    let operation = match path {
        "/v1/instances/{id}" if method == Method::PUT => "register",
        "/v1/instances/{id}" if method == Method::DELETE => "deregister",
        "/v1/instances/{id}" => "get",
        "/v1/instances/{id}/heartbeat" => "heartbeat",
        "/v1/instances/{id}/status" => "set_status",
        "/v1/instances/{id}/history" => "history",
        "/v1/instances" | "/v1/services/{service}" => "list",
        "/v1/services" => "list_services",
        "/v1/watch" => "watch",
        "/v1/discovery/prometheus" => "discovery",
        "/v1/status" => "status",
        "/v1/members" if method == Method::GET => "members",
        "/v1/snapshot" if method == Method::GET => "backup",
        "/v1/snapshot" => "snapshot",
        "/v1/snapshot/restore" => "restore",
        "/v1/leases/release" => "release_leases",
        path if path.starts_with("/v1/") => "change_members",
        "/api/v1/services/register" => return Some(("register", "legacy")),
        "/api/v1/services/heartbeat/{id}" => return Some(("heartbeat", "legacy")),
        "/api/v1/services/deregister/{id}" => return Some(("deregister", "legacy")),
        path if path.starts_with("/api/v1/services") => return Some(("list", "legacy")),
        _ => return grpc_operation(request.uri().path()),
    };
    Some((operation, "rest"))
}

/// Returns the labels of the gRPC call at `path`.
pub fn grpc_operation(path: &str) -> Option<(&'static str, &'static str)> {
    if path == "/grpc.health.v1.Health/Watch" {
        return Some(("health_watch", "grpc"));
    }
    match path.strip_prefix("/serviceregistry.ServiceRegistry/") {
        Some("RegisterService") => return Some(("register", "legacy")),
        Some("SendHeartbeat") => return Some(("heartbeat", "legacy")),
        Some("DeregisterService") => return Some(("deregister", "legacy")),
        Some("GetHealthyServices") => return Some(("list", "legacy")),
        _ => {}
    }
    let operation = match path.strip_prefix("/registry.v1.")? {
        "Registry/Register" => "register",
        "Registry/Heartbeat" => "heartbeat",
        "Registry/Deregister" => "deregister",
        "Registry/History" | "Catalog/InstanceHistory" => "history",
        "Registry/SetStatus" => "set_status",
        "Registry/List" | "Catalog/ListInstances" => "list",
        "Registry/Get" => "get",
        "Registry/ListServices" => "list_services",
        "Registry/Pipeline" => "pipeline",
        "Registry/Watch" => "watch",
        "Admin/Status" => "status",
        "Admin/Members" => "members",
        "Admin/Snapshot" => "snapshot",
        "Admin/Backup" => "backup",
        "Admin/Restore" => "restore",
        "Admin/ReleaseLeases" => "release_leases",
        call if call.starts_with("Admin/") => "change_members",
        _ => deploys::operation(&Method::POST, path).or_else(|| tokens::operation(&Method::POST, path))?,
    };
    Some((operation, "grpc"))
}

/// Returns the `result` label: `ok`, the problem code, or the name of the gRPC status code.
pub fn result(response: &Response) -> &'static str {
    if let Some(reply::Code(code)) = response.extensions().get() {
        return code;
    }
    let grpc = response.headers().get("grpc-status").map(|value| Code::from_bytes(value.as_bytes()));
    match grpc {
        None if response.status().is_success() => "ok",
        None => "HTTP",
        Some(Code::Ok) => "ok",
        Some(Code::InvalidArgument) => "INVALID_ARGUMENT",
        Some(Code::DeadlineExceeded) => "DEADLINE_EXCEEDED",
        Some(Code::NotFound) => "NOT_FOUND",
        Some(Code::ResourceExhausted) => "RESOURCE_EXHAUSTED",
        Some(Code::FailedPrecondition) => "FAILED_PRECONDITION",
        Some(Code::Aborted) => "ABORTED",
        Some(Code::OutOfRange) => "OUT_OF_RANGE",
        Some(Code::Unimplemented) => "UNIMPLEMENTED",
        Some(Code::Internal) => "INTERNAL",
        Some(Code::Unavailable) => "UNAVAILABLE",
        Some(Code::Unauthenticated) => "UNAUTHENTICATED",
        Some(Code::PermissionDenied) => "PERMISSION_DENIED",
        Some(_) => "OTHER",
    }
}
