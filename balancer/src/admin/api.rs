//! The routes and handlers of the admin API. `openapi.json` describes exactly these operations, which a test checks.
//!
//! No operation has a request body. Operations that change state use POST and take the [`SameOrigin`] extractor.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use axum::routing::{self, MethodRouter};
use http::header::{ALLOW, CONTENT_SECURITY_POLICY};
use http::{Method, StatusCode, Uri};
use serde::Serialize;
use tokio::sync::Semaphore;
use tracing::info;

use super::origin::SameOrigin;
use super::problem::Problem;
use super::query;
use super::response::{JSON, json, text, typed};
use super::state::Admin;
use super::views::{Endpoints, Overview, Routes};
use crate::http::explain;

const OPENAPI: &str = include_str!("openapi.json");
const PAGE: &str = include_str!("page.html");

/// The state that handlers share.
#[derive(Clone)]
struct Api {
    admin: Arc<Admin>,
    /// Has one permit, for [`run_blocking`].
    render_permit: Arc<Semaphore>,
}

/// One method and path of the API.
pub struct Operation {
    /// GET, which also serves HEAD, or POST.
    pub method: Method,
    pub path: &'static str,
    handler: MethodRouter<Api>,
}

/// Returns every operation of the API.
pub fn operations() -> [Operation; 11] {
    fn get<T: 'static>(path: &'static str, handler: impl Handler<T, Api>) -> Operation {
        Operation { method: Method::GET, path, handler: routing::get(handler) }
    }
    fn post<T: 'static>(path: &'static str, handler: impl Handler<T, Api>) -> Operation {
        Operation { method: Method::POST, path, handler: routing::post(handler) }
    }
    [
        get("/", page),
        get("/livez", async || text(StatusCode::OK, "ok\n")),
        get("/readyz", readiness),
        get("/metrics", metrics),
        get("/openapi.json", async || typed(StatusCode::OK, OPENAPI, JSON)),
        get("/v1/endpoints", endpoints),
        get("/v1/explain", explain),
        get("/v1/overview", overview),
        get("/v1/routes", routes),
        post("/v1/drain", drain),
        post("/v1/reload", reload),
    ]
}

/// Builds the router. Unknown paths and methods get a [`Problem`] that lists the valid ones.
pub fn router(admin: Arc<Admin>) -> Router {
    let operations = operations();
    let paths = operations.each_ref().map(|operation| operation.path).join(" ");
    let mut router = Router::new().fallback(async move |uri: Uri| {
        Problem::no_such_path(format!("unknown path {}; valid paths: {paths}", uri.path()))
    });
    for Operation { method, path, handler } in operations {
        let allowed = if method == Method::GET { "GET, HEAD" } else { "POST" };
        let wrong_method = async move |method: Method| {
            ([(ALLOW, allowed)], Problem::no_such_method(format!("{path} accepts {allowed}, not {method}")))
        };
        let has_no_parameters = path.starts_with("/v1/") && path != "/v1/explain";
        let handler =
            if has_no_parameters { handler.route_layer(map_request(refuse_parameters)) } else { handler };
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

/// Serves the status page. Its content security policy allows only its own inline script and style.
async fn page() -> impl IntoResponse {
    // A nonce must be unpredictable. UUID v4 uses the system's random number generator.
    let nonce = uuid::Uuid::new_v4().simple().to_string();
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let page = typed(StatusCode::OK, PAGE.replace("NONCE", &nonce), "text/html; charset=utf-8");
    ([(CONTENT_SECURITY_POLICY, policy)], page)
}

async fn readiness(State(api): State<Api>) -> Response {
    match api.admin.not_ready_reason() {
        None => text(StatusCode::OK, "ready\n"),
        Some(reason) => text(StatusCode::SERVICE_UNAVAILABLE, reason + "\n"),
    }
}

async fn metrics(State(api): State<Api>) -> Response {
    api.render(|admin| typed(StatusCode::OK, admin.exposition(), prometheus::TEXT_FORMAT)).await
}

async fn endpoints(State(api): State<Api>) -> Response {
    api.render(|admin| json(StatusCode::OK, &Endpoints::of(admin))).await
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

#[derive(Serialize)]
struct Draining {
    draining: bool,
    grace_ms: u64,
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
    match api.admin.reloader.reload() {
        Ok(outcome) => Ok(json(StatusCode::OK, &outcome)),
        Err(error) => {
            Err(Problem::bad_configuration(format!("{error}; the previous configuration stays active")))
        }
    }
}
