//! Liveness, readiness and metrics endpoints.

mod grpc;

use axum::{
    Json, Router,
    extract::{Request, State},
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::json;
use tonic_health::pb::health_server::HealthServer;
use tower::util::MapRequest;

use super::{
    Api,
    auth::Authenticated,
    request::{Params, within},
    scrape, slow_consumer,
};

/// Maximum size of a gRPC health check, which needs no token and holds only a service name.
const CHECK_BYTES_MAX: usize = 1 << 10;

/// Routes for probes and metrics, including the legacy `/actuator` paths. There is no shutdown endpoint.
pub fn routes(api: &Api) -> Router<Api> {
    let service = HealthServer::new(api.clone()).max_decoding_message_size(CHECK_BYTES_MAX);
    let limit = api.limits.body_timeout;
    let timed = move |request: Request| request.map(|body| within(limit, body));
    Router::new()
        .route("/livez", get(live))
        .route("/healthz", get(live))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .route("/actuator/health", get(actuator_health))
        .route("/actuator/info", get(actuator_info))
        .route("/actuator/prometheus", get(metrics))
        .route_service("/grpc.health.v1.Health/{*call}", MapRequest::new(service, timed))
}

/// Returns whether `path` is a probe or metrics path. These are served even over the connection limit, so that a
/// supervisor does not restart a node that is only busy.
pub fn is_probe_path(path: &str) -> bool {
    matches!(path, "/livez" | "/healthz" | "/readyz" | "/metrics")
        || path == "/grpc.health.v1.Health/Check"
        || path.starts_with("/actuator/")
}

/// Liveness probe. It succeeds even without a leader, because a restart would not help.
async fn live() -> &'static str {
    "ok\n"
}

#[derive(serde::Deserialize)]
struct ReadyQuery {
    verbose: Option<String>,
}

/// Readiness probe. It succeeds if a linearizable read succeeds on this node.
async fn ready(State(api): State<Api>, Params(query): Params<ReadyQuery>) -> Response {
    let ready = api.gate.ready().await;
    let status = if ready.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = match (&ready, query.verbose) {
        (Ok(()), None) => "ok\n".to_owned(),
        (Err(why), None) => format!("{why}\n"),
        (ready, Some(_)) => checks(&api, ready.as_ref().err()),
    };
    (status, body).into_response()
}

fn checks(api: &Api, not_ready: Option<&String>) -> String {
    let head = api.gate.header();
    let line = |good: bool, name: &str, detail: String| match good {
        true => format!("[+]{name} ok: {detail}\n"),
        false => format!("[-]{name} failed: {detail}\n"),
    };
    let leader = head.leader.as_ref().map_or("none known".to_owned(), |leader| leader.name.clone());
    let read = not_ready.cloned().unwrap_or_else(|| format!("revision {}", head.revision));
    let status = api.gate.status();
    let space = match (&status.disk_full, status.disk_free) {
        (Some(full), _) => full.clone(),
        (None, Some(free)) => format!("{} MiB free", free >> 20),
        (None, None) => "no minimum configured".to_owned(),
    };
    let pace = status.disk_slow.clone().unwrap_or_else(|| "fast enough for elections".to_owned());
    line(true, "process", format!("node {}", head.node_id))
        + &line(head.leader.is_some(), "leader", leader)
        + &line(not_ready.is_none(), "linearizable-read", read)
        + &line(status.disk_full.is_none(), "disk", space)
        + &line(status.disk_slow.is_none(), "disk-pace", pace)
        + &line(status.alarm.is_none(), "alarm", status.alarm.clone().unwrap_or_else(|| "none".to_owned()))
}

async fn actuator_health() -> Json<serde_json::Value> {
    Json(json!({ "status": "UP" }))
}

async fn actuator_info() -> Json<serde_json::Value> {
    Json(json!({ "app": { "name": env!("CARGO_PKG_NAME"), "version": env!("CARGO_PKG_VERSION") } }))
}

/// Serves the metrics. The response has one line per instance, so the slow-consumer timeout applies.
async fn metrics(State(api): State<Api>, Authenticated(registry): Authenticated) -> Response {
    match scrape::exposition(&api, &registry).await {
        Ok(text) => {
            let answer = ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response();
            answer.map(slow_consumer::in_chunks)
        }
        Err(error) => api.problem(error).into_response(),
    }
}
