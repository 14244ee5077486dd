//! The fake registry's REST routes. Each calls the gRPC method that it stands for.

use std::collections::HashMap;
use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use proto::registry::v1 as wire;
use tonic::Request;
use tonic_types::StatusExt;
use wire::registry_server::Registry;

use super::calls::EMPTY;
use super::node::{Answer, Node, refused, unimplemented};

type Params = Query<HashMap<String, String>>;

pub(super) fn routes(node: Node) -> Router {
    let instance = put(put_instance).get(get_instance).delete(delete_instance);
    let mut router = Router::new();
    for route in EMPTY.iter().flat_map(|call| call.rest) {
        router = router.route(route.path, get(async |State(node): State<Node>| json(node.empty())));
    }
    router
        .route("/v1/instances/{id}", instance)
        .route("/v1/instances/{id}/heartbeat", post(beat))
        .route("/v1/instances/{id}/status", put(put_status))
        .route("/v1/instances/{id}/wait", post(wait_ready))
        .route("/v1/instances/{id}/retire", post(retire))
        .route("/v1/instances", get(list))
        .route("/v1/services/{service}", get(list_service))
        .route("/v1/services", get(services))
        .route("/v1/members", get(members))
        .route("/v1/status", get(status))
        .route("/v1/watch", get(poll))
        .route("/v1/sync", get(sync))
        .route("/v1/balancers/{id}", put(join).delete(leave))
        .route("/v1/balancers/{id}/acknowledge", post(acknowledge))
        .route("/v1/settings", get(settings))
        .route("/v1/tables/{table}/rows", get(read_rows))
        .route("/v1/reports", post(report))
        .route("/v1/{*other}", axum::routing::any(async || json::<()>(Err(unimplemented()))))
        .with_state(node)
}

fn number(params: &Params, name: &str) -> u64 {
    params.get(name).and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn idempotency_key(params: &Params) -> (String, u64) {
    (params.get("client").cloned().unwrap_or_default(), number(params, "seq"))
}

pub(super) fn json<T: serde::Serialize>(answer: Answer<T>) -> Response {
    match answer {
        Ok(answer) => Json(answer.into_inner()).into_response(),
        Err(status) => {
            let info = status.get_details_error_info().expect("every error from the fake has details");
            let metadata = |key: &str| info.metadata.get(key).cloned().unwrap_or_default();
            let http = match status.code() {
                tonic::Code::NotFound => StatusCode::NOT_FOUND,
                tonic::Code::FailedPrecondition => StatusCode::CONFLICT,
                tonic::Code::Unauthenticated => StatusCode::UNAUTHORIZED,
                tonic::Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
                _ => StatusCode::SERVICE_UNAVAILABLE,
            };
            let problem = serde_json::json!({
                "title": status.message(), "code": info.reason,
                "retryable": metadata("retryable") == "true",
                "had_no_effect": metadata("had_no_effect") != "false",
                "leader": {"grpc": metadata("leader_grpc"), "rest": metadata("leader_rest")},
            });
            (http, problem.to_string()).into_response()
        }
    }
}

async fn put_instance(
    State(node): State<Node>,
    Path(id): Path<String>,
    params: Params,
    Json(mut instance): Json<wire::Instance>,
) -> Response {
    instance.id = id;
    let (client, seq) = idempotency_key(&params);
    let request = wire::RegisterRequest { instance: Some(instance), client, seq, ..Default::default() };
    json(node.register(Request::new(request)).await)
}

async fn get_instance(State(node): State<Node>, Path(id): Path<String>) -> Response {
    json(node.get(Request::new(wire::GetRequest { id, ..Default::default() })).await)
}

async fn delete_instance(State(node): State<Node>, Path(id): Path<String>, params: Params) -> Response {
    let (client, seq) = idempotency_key(&params);
    let reg_rev = number(&params, "reg_rev");
    let request = wire::DeregisterRequest { id, client, seq, reg_rev, ..Default::default() };
    json(node.deregister(Request::new(request)).await)
}

async fn beat(State(node): State<Node>, Path(id): Path<String>, params: Params) -> Response {
    let beats = vec![wire::Beat { id, reg_rev: number(&params, "reg_rev") }];
    let answer = node.heartbeat(Request::new(wire::HeartbeatRequest { beats })).await;
    match answer {
        Ok(answer) if answer.get_ref().results().next() == Some(wire::BeatResult::LeaseLost) => {
            json::<wire::HeartbeatResponse>(Err(refused(tonic::Code::NotFound, "LEASE_LOST", "lease lost")))
        }
        answer => json(answer),
    }
}

async fn put_status(
    State(node): State<Node>,
    Path(id): Path<String>,
    Json(mut request): Json<wire::SetStatusRequest>,
) -> Response {
    request.id = id;
    json(node.set_status(Request::new(request)).await)
}

async fn list(State(node): State<Node>) -> Response {
    json(Registry::list(&node, Request::new(wire::ListRequest::default())).await)
}

async fn list_service(State(node): State<Node>, Path(service): Path<String>) -> Response {
    json(Registry::list(&node, Request::new(wire::ListRequest { service, ..Default::default() })).await)
}

async fn services(State(node): State<Node>) -> Response {
    json(node.list_services(Request::new(wire::ListServicesRequest::default())).await)
}

async fn members(State(node): State<Node>) -> Response {
    json(node.members(wire::MembersRequest {}).await)
}

async fn status(State(node): State<Node>) -> Response {
    json(node.status(wire::StatusRequest {}).await)
}

async fn poll(State(node): State<Node>, params: Params) -> Response {
    if let Err(refused) = node.enter() {
        return json::<wire::GetResponse>(Err(refused));
    }
    let text = |name: &str| params.get(name).cloned().unwrap_or_default();
    if node.is_behind(&text("cluster_id"), number(&params, "min_revision")) {
        let behind = refused(tonic::Code::Unavailable, "NOT_READY", "the node is behind min_revision");
        return json::<wire::GetResponse>(Err(behind));
    }
    let after = Some(number(&params, "since")).filter(|after| *after > 0);
    let wait = text("wait").trim_end_matches('s').parse().map_or(Duration::ZERO, Duration::from_secs);
    let message = node.next_message(&text("cluster_id"), after, &text("service"), wait).await;
    Json(serde_json::json!({ "updates": [message] })).into_response()
}

async fn sync(State(node): State<Node>, params: Params) -> Response {
    let text = |name: &str| params.get(name).cloned().unwrap_or_default();
    let mut request = wire::SyncRequest {
        service: text("service"),
        cluster_id: text("cluster_id"),
        after_revision: number(&params, "after_revision"),
        min_revision: number(&params, "min_revision"),
        cursor: text("cursor"),
        ..Default::default()
    };
    match node.open_feed(&request) {
        Ok(()) => Json(serde_json::json!({ "messages": node.next_step(&mut request).await })).into_response(),
        Err(refused) => json::<()>(Err(refused)),
    }
}

async fn join(State(node): State<Node>, Json(request): Json<wire::JoinRequest>) -> Response {
    json(node.join(request).await)
}

async fn leave(State(node): State<Node>) -> Response {
    json(node.leave(wire::LeaveRequest::default()).await)
}

async fn acknowledge(State(node): State<Node>, Json(request): Json<wire::AcknowledgeRequest>) -> Response {
    json(node.acknowledge(request).await)
}

async fn wait_ready(State(node): State<Node>, Json(request): Json<wire::WaitReadyRequest>) -> Response {
    json(node.wait_ready(request).await)
}

async fn retire(State(node): State<Node>, Json(request): Json<wire::RetireRequest>) -> Response {
    json(node.retire(request).await)
}

async fn settings(State(node): State<Node>, params: Params) -> Response {
    let request = wire::ListSettingsRequest {
        after_revision: number(&params, "after_revision"),
        wait_ms: number(&params, "wait_ms") as u32,
        ..Default::default()
    };
    json(node.list_settings(request).await)
}

async fn read_rows(State(node): State<Node>, Path(table): Path<String>, params: Params) -> Response {
    let text = |name: &str| params.get(name).cloned().unwrap_or_default();
    let mut request = wire::ReadRowsRequest::default();
    (request.table, request.prefix, request.cursor) = (table, text("prefix"), text("cursor"));
    request.wait_ms = number(&params, "wait_ms") as u32;
    json(node.read_rows(request).await)
}

async fn report(State(node): State<Node>, Json(request): Json<wire::ReportRequest>) -> Response {
    json(node.report(request).await)
}
