//! Request middleware: authenticates the caller, checks the origin, the stream limit and the deadline, finishes the
//! response, records metrics per operation and catches panics.

use std::{collections::HashMap, panic::AssertUnwindSafe, pin::pin, sync::LazyLock, time::Instant};

use axum::{
    extract::{MatchedPath, Request, State},
    middleware::Next,
    response::Response,
};
use flux_records::history::CLUSTER_HEADER;
use futures_util::FutureExt;
use proto::calls::{self, Call};
use tokio::sync::{OwnedSemaphorePermit, TryAcquireError};
use tonic::Code;

use super::{Api, auth, deadline, health, origin};
use crate::http::{
    compression::Encoding,
    connection::{Connection, is_grpc},
    event_source::Reconnect,
    overload::{self, Limit},
    reply::{self, Problem},
    slow_consumer, warnings,
};

/// A call, and the protocol that it came over: `grpc` or `rest`.
type Called = (&'static Call, &'static str);

/// The middleware of the router.
pub async fn observe(State(api): State<Api>, request: Request, next: Next) -> Response {
    run(api, find(&request), request, |request| next.run(request)).await
}

/// Runs a request. A panic fails only that request, even if others share its connection.
pub async fn run<F: Future<Output = Response>>(
    api: Api,
    called: Option<Called>,
    mut request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let begun = Instant::now();
    let grpc = is_grpc(request.headers());
    if let Some(refusal) = api.cluster.refusal(&api.gate, request.headers(), grpc) {
        return refusal;
    }
    let names_cluster = request.headers().contains_key(CLUSTER_HEADER);
    let call = called.map(|(call, _)| call);
    let has_limit = |limit| call.is_some_and(|call| call.limit == limit);
    let permit = has_limit(calls::Limit::Stream).then(|| permit(&request)).flatten();
    let compresses = grpc && call.is_some_and(|call| call.compresses);
    let (encoding, reconnect) = (Encoding::of(&request, compresses), Reconnect::of(&request));
    let deadline = if grpc { deadline::of(request.headers()) } else { Ok(None) };
    let limit = deadline.as_ref().ok().copied().flatten();
    let served = pin!(async {
        let authenticated = auth::authenticate(&api, &mut request, call).await;
        if let Err(error) = authenticated.and(deadline) {
            return reply::reject(grpc, &error);
        }
        if let Err(problem) = origin::check(&request) {
            return reply::refuse(grpc, Code::PermissionDenied, problem);
        }
        let Ok(permit) = permit.transpose() else {
            let limit = Limit::Streams(api.limits.streams_per_connection_max as usize);
            api.refusals.note(limit);
            return overload::refuse(grpc, limit);
        };
        let response = encoding.apply(warnings::report(next(request)).await).await;
        let response =
            if has_limit(calls::Limit::Large) { response.map(slow_consumer::in_chunks) } else { response };
        if let Some(permit) = permit { overload::hold_permit(permit, response) } else { response }
    });
    let mut response = match AssertUnwindSafe(deadline::enforce(limit, served)).catch_unwind().await {
        Ok(response) => reconnect.apply(response),
        Err(_) => {
            tracing::error!(operation = call.and_then(|call| call.label), "a request panicked");
            reply::refuse(grpc, Code::Internal, Problem::internal("a bug on this node"))
        }
    };
    if names_cluster {
        api.cluster.confirm(&mut response);
    }
    if let Some((Call { label: Some(operation), is_legacy, .. }, protocol)) = called {
        let protocol = if *is_legacy { "legacy" } else { protocol };
        api.metrics.request(operation, protocol, result(&response), begun.elapsed());
    }
    response
}

/// Acquires a stream permit from the request's connection. Fails if none is left.
fn permit(request: &Request) -> Option<Result<OwnedSemaphorePermit, TryAcquireError>> {
    Connection::of(request.extensions()).map(|connection| connection.streams.clone().try_acquire_owned())
}

/// Returns the call of a request. It follows from the route, not from client-controlled headers, because limits depend on it.
fn find(request: &Request) -> Option<Called> {
    static BY_PATH: LazyLock<HashMap<&str, Vec<(&str, Called)>>> = LazyLock::new(|| {
        let mut paths: HashMap<_, Vec<_>> = HashMap::new();
        for call in calls::ALL.iter().copied().chain(&health::CALLS) {
            let rest = call.rest.iter().map(|route| (route.path, route.method, "rest"));
            for (path, method, protocol) in rest.chain(call.grpc.map(|path| (path, "POST", "grpc"))) {
                paths.entry(path).or_default().push((method, (call, protocol)));
            }
        }
        paths
    });
    let routes = BY_PATH.get(request.extensions().get::<MatchedPath>()?.as_str())?;
    let with = |method: &str| routes.iter().find(|route| route.0 == method);
    // HEAD is served as GET. Any other method that the path lacks gets 405, and is counted for one of its calls.
    with(request.method().as_str()).or_else(|| with("GET")).or(routes.first()).map(|route| route.1)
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
