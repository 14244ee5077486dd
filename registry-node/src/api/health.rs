//! Liveness, readiness and metrics endpoints.

use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
    routing::get,
};
use serde_json::json;

use super::{Api, request::Params, scrape, slow_consumer};

/// Routes for probes and metrics, including the legacy `/actuator` paths. There is no shutdown endpoint.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/livez", get(live))
        .route("/healthz", get(live))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
        .route("/actuator/health", get(actuator_health))
        .route("/actuator/info", get(actuator_info))
        .route("/actuator/prometheus", get(metrics))
}

/// Returns whether `path` is a probe or metrics path. These are served even over the connection limit, so that a
/// supervisor does not restart a node that is only busy.
pub fn is_probe_path(path: &str) -> bool {
    matches!(path, "/livez" | "/healthz" | "/readyz" | "/metrics") || path.starts_with("/actuator/")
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
    let ready = api.registry.ready().await;
    let status = if ready.is_ok() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = match (&ready, query.verbose) {
        (Ok(()), None) => "ok\n".to_owned(),
        (Err(why), None) => format!("{why}\n"),
        (ready, Some(_)) => checks(&api, ready.as_ref().err()),
    };
    (status, body).into_response()
}

fn checks(api: &Api, not_ready: Option<&String>) -> String {
    let head = api.registry.header();
    let line = |good: bool, name: &str, detail: String| match good {
        true => format!("[+]{name} ok: {detail}\n"),
        false => format!("[-]{name} failed: {detail}\n"),
    };
    let leader = head.leader.as_ref().map_or("none known".to_owned(), |leader| leader.name.clone());
    let read = not_ready.cloned().unwrap_or_else(|| format!("revision {}", head.revision));
    let status = api.registry.status();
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
async fn metrics(State(api): State<Api>) -> Response {
    match scrape::exposition(&api).await {
        Ok(text) => {
            let answer = ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response();
            answer.map(slow_consumer::in_chunks)
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
