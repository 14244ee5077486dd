//! The operations of the admin API: their descriptions, from which the OpenAPI document is generated, and their handlers.
//!
//! No operation has a request body. Operations that change state use POST and take the [`SameOrigin`] extractor.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{from_fn_with_state, map_request};
use axum::response::Response;
use axum::routing::{MethodRouter, get, post};
use http::header::ALLOW;
use http::{Method, StatusCode, Uri};
use serde_json::{Map, Value, json};
use tokio::sync::Semaphore;
use tracing::info;

use super::openapi::{self, Spec};
use super::origin::SameOrigin;
use super::problem::Problem;
use super::response::{json, text, typed};
use super::state::Admin;
use super::views::{Draining, Endpoints, Overview, Routes};
use super::{auth, examples, paced, page, query};
use crate::http::explain::{self, Explanation};
use crate::{priority, reload};

/// The state that handlers share.
#[derive(Clone)]
struct Api {
    admin: Arc<Admin>,
    /// Has one permit, for [`run_blocking`].
    render_permit: Arc<Semaphore>,
}

/// Returns every operation of the API with its handler.
fn operations() -> [(Spec, MethodRouter<Api>); 11] {
    const OK: StatusCode = StatusCode::OK;
    let read = |path, id, summary| Spec::new(Method::GET, path, id, summary);
    let action = |path, id, summary| Spec::new(Method::POST, path, id, summary);
    let bad_query = Problem::bad_query("header=accept has no colon; write header=name:value".into());
    let bad_file =
        Problem::bad_configuration(r#"config.yaml:2:1: unknown key "ruotes", did you mean "routes"?"#.into());
    let reloaded = json!({ "changed": true, "generation": 2, "needs_restart": [], "warnings": [] });
    [
        (
            read("/", "page", "Status page").open().reply::<String>(
                "200",
                "The page.",
                "text/html",
                Value::Null,
            ),
            get(page::html),
        ),
        (
            read("/livez", "live", "Liveness check").open().text(OK, "The process is alive.", "ok\n"),
            get(async || text(OK, "ok\n")),
        ),
        (
            read("/readyz", "ready", "Readiness check")
                .open()
                .text(OK, "The balancer is ready for requests.", "ready\n")
                .text(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "It is not ready. The body gives the reason.",
                    "draining\n",
                ),
            get(readiness),
        ),
        (
            read("/metrics", "metrics", "Metrics in the Prometheus text format").text(
                OK,
                "All metrics.",
                "balancer_pool_revision 412\n",
            ),
            get(metrics),
        ),
        (
            read("/openapi.json", "openapi", "This document").open().json::<Map<String, Value>>(
                OK,
                "OpenAPI 3.1.",
                Value::Null,
            ),
            get(description),
        ),
        (
            read("/v1/endpoints", "endpoints", "List the endpoints with their health and load")
                .json::<Endpoints<'_>>(OK, "All endpoints.", examples::endpoints()),
            get(endpoints),
        ),
        (
            read("/v1/explain", "explain", "Explain how a request would be routed, without sending it")
                .parameters(
                    query::explain_parameters(),
                    "?host=shop.example&path=/cart%3Fx=1&header=accept:text/html",
                )
                .json::<Explanation>(
                    OK,
                    "The outcome, and the verdict on each endpoint.",
                    examples::explanation(),
                )
                .problem("The query parameters are invalid.", &bad_query),
            get(explain),
        ),
        (
            read("/v1/overview", "overview", "Get the data that the status page displays")
                .json::<Overview<'_>>(OK, "The current state.", examples::overview()),
            get(overview),
        ),
        (
            read("/v1/routes", "routes", "List the routes").json::<Routes>(
                OK,
                "All routes.",
                examples::routes(),
            ),
            get(routes),
        ),
        (
            action("/v1/drain", "drain", "Shut down gracefully, as SIGTERM does").json::<Draining>(
                StatusCode::ACCEPTED,
                "The shutdown has started, or had already.",
                json!(Draining { draining: true, grace_ms: 10_000 }),
            ),
            post(drain),
        ),
        (
            action("/v1/reload", "reload", "Reload the configuration file, as SIGHUP does")
                .json::<reload::Outcome>(OK, "The result of the reload.", reloaded)
                .problem(
                    "The file is unreadable or invalid. The previous configuration stays active.",
                    &bad_file,
                ),
            post(reload),
        ),
    ]
}

/// Returns the description of every operation.
pub fn specs() -> [Spec; 11] {
    operations().map(|(spec, _)| spec)
}

/// Builds the router. Unknown paths and methods get a [`Problem`] that lists the valid ones.
pub fn router(admin: Arc<Admin>) -> Router {
    let operations = operations();
    let paths = operations.each_ref().map(|(spec, _)| spec.path).join(" ");
    let mut router = page::assets().fallback(async move |uri: Uri| {
        Problem::no_such_path(format!("unknown path {}; valid paths: {paths}", uri.path()))
    });
    for (spec, mut handler) in operations {
        let (path, allowed) = (spec.path, if spec.method == Method::GET { "GET, HEAD" } else { "POST" });
        let wrong_method = async move |method: Method| {
            ([(ALLOW, allowed)], Problem::no_such_method(format!("{path} accepts {allowed}, not {method}")))
        };
        if spec.refuses_parameters() {
            handler = handler.route_layer(map_request(refuse_parameters));
        }
        if !spec.is_open {
            handler = handler.route_layer(from_fn_with_state(admin.clone(), auth::require_token));
        }
        router = router.route(path, handler.fallback(wrong_method));
    }
    router.with_state(Api { admin, render_permit: Arc::new(Semaphore::new(1)) })
}

async fn refuse_parameters(request: Request) -> Result<Request, Problem> {
    query::expect_none(request.method(), request.uri()).map_err(Problem::bad_query)?;
    Ok(request)
}

impl Api {
    /// Builds a response whose cost grows with the number of endpoints.
    async fn render(self, build: impl FnOnce(&Admin) -> Response + Send + 'static) -> Response {
        run_blocking(self.render_permit, move || build(&self.admin)).await
    }
}

/// Runs `build` on a blocking thread, so that the control thread can keep ejecting failed endpoints. Holding a permit of
/// `permits` meanwhile bounds the memory that large responses use.
pub async fn run_blocking(
    permits: Arc<Semaphore>,
    build: impl FnOnce() -> Response + Send + 'static,
) -> Response {
    let permit = permits.acquire_owned().await.expect("the semaphore is never closed");
    let response = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        build()
    });
    response.await.expect("building a response does not panic")
}

async fn description(State(api): State<Api>) -> Response {
    api.render(|admin| json(StatusCode::OK, &openapi::document(specs(), admin.tokens.is_some()))).await
}

async fn readiness(State(api): State<Api>) -> Response {
    match api.admin.not_ready_reason() {
        None => text(StatusCode::OK, "ready\n"),
        Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

async fn metrics(State(api): State<Api>) -> Response {
    api.render(|admin| typed(StatusCode::OK, paced::body(admin.exposition().into()), prometheus::TEXT_FORMAT))
        .await
}

async fn endpoints(State(api): State<Api>) -> Response {
    api.render(|admin| priority::run_low(|| json(StatusCode::OK, &Endpoints::of(admin)))).await
}

async fn overview(State(api): State<Api>) -> Response {
    api.render(|admin| json(StatusCode::OK, &Overview::of(admin))).await
}

async fn routes(State(api): State<Api>) -> Response {
    api.render(|admin| json(StatusCode::OK, &Routes::of(admin))).await
}

async fn explain(State(api): State<Api>, uri: Uri) -> Result<Response, Problem> {
    let question = query::question(&uri).map_err(Problem::bad_query)?;
    Ok(api.render(move |admin| json(StatusCode::OK, &explain::explain(&admin.table.load(), &question))).await)
}

/// Starts a graceful shutdown, as SIGTERM does. Idempotent.
async fn drain(_: SameOrigin, State(Api { admin, .. }): State<Api>) -> Response {
    if !admin.drain.is_cancelled() {
        info!(grace = ?admin.drain_grace, "draining, as requested through the admin API");
    }
    admin.drain.cancel();
    let grace_ms = admin.drain_grace.as_millis() as u64;
    json(StatusCode::ACCEPTED, &Draining { draining: true, grace_ms })
}

/// Reloads the configuration, as SIGHUP does, and returns the outcome.
async fn reload(_: SameOrigin, State(api): State<Api>) -> Result<Response, Problem> {
    match api.admin.reload().await {
        Ok(outcome) => Ok(json(StatusCode::OK, &outcome)),
        Err(error) => {
            Err(Problem::bad_configuration(format!("{error}; the previous configuration stays active")))
        }
    }
}
