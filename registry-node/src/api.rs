//! The client API. Every client port serves gRPC, REST and the legacy API.
//!
//! `convert` translates between domain types and wire messages, and maps each error to its gRPC status, HTTP status and
//! retry hints. `grpc`, `rest` and `legacy` parse a request, call one method of the caller's `Registry` and write the response.
//! `pipeline` does the same for a stream of calls, and `watch` streams changes. `health` and `scrape` serve probes and
//! metrics. `observe` is the middleware around every request, `serve` runs connections, `overload` rejects excess
//! connections and streams, and `slow_consumer` disconnects clients that stop reading. `serve` passes each request to a
//! `handler`, and sends HTTP/2 responses through a `write_buffer`.
//!
//! `input` reads the fields of a REST request, `url` and `suspicious` check a registration, and `paging` splits lists.
//! `observe` applies `origin` to each request, and `warnings`, `event_source` and `compression` to its response.
//! `deploys` serves the barriers and service settings over gRPC and REST, and `tokens` the tokens. `discovery` lists
//! the instances as targets for Prometheus.
//!
//! `observe` also runs `auth`, which identifies the caller, and `deadline`. `ui` serves the web interface, and `openapi`
//! and `reflection` describe the API.

mod auth;
mod compression;
mod convert;
mod deadline;
mod deploys;
mod discovery;
mod event_source;
mod grpc;
mod handler;
mod health;
mod input;
mod legacy;
mod observe;
mod openapi;
mod origin;
mod overload;
mod paging;
mod pipeline;
mod reflection;
mod reply;
mod request;
mod rest;
mod scrape;
mod serve;
mod slow_consumer;
mod startup;
mod suspicious;
#[cfg(test)]
mod tests;
mod tokens;
mod ui;
mod url;
mod warnings;
mod watch;
mod write_buffer;

use std::{ops::Deref, sync::Arc};

pub use auth::credential;
use axum::{
    Router,
    http::{HeaderMap, Method, Uri},
    middleware,
    response::Response,
};
pub use compression::Encoding;
pub use handler::Handler;
pub use origin::check as check_origin;
pub use overload::REJECTIONS_MAX;
use registry_catalog::Record;
use registry_core::{
    config::Limits,
    metrics::Metrics,
    registry::{Answer, Error, Gate, Registry},
};
pub use reply::Problem;
pub use request::{Connection, read};
pub use serve::{accept, serve};
pub use slow_consumer::in_chunks;
pub use startup::Startup;

/// Maximum size of a list to encode on a worker thread. This much takes a few milliseconds, and peers expect a
/// heartbeat every 100 ms.
const INLINE_ENCODE_BYTES_MAX: usize = 1 << 20;

/// Size counted for each record besides its text, for the field names, revisions and timestamps.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// Returns whether `records` are small enough to encode on a worker thread.
pub fn encodes_inline(records: &[Arc<Record>]) -> bool {
    let size = |record: &Arc<Record>| RECORD_OVERHEAD_BYTES + record.spec.bytes();
    records.iter().try_fold(INLINE_ENCODE_BYTES_MAX, |left, record| left.checked_sub(size(record))).is_some()
}

/// State shared by all handlers. It is a single pointer, because every stream holds a clone.
#[derive(Clone)]
struct Api(Arc<Parts>);

struct Parts {
    gate: Gate,
    limits: Arc<Limits>,
    metrics: Arc<Metrics>,
    heads: watch::Heads,
    refusals: overload::Refusals,
}

impl Deref for Api {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Api {
    fn new(gate: Gate, metrics: Arc<Metrics>, limits: Arc<Limits>) -> Api {
        let refusals = overload::Refusals::new(metrics.clone());
        Api(Arc::new(Parts { gate, limits, metrics, heads: watch::Heads::default(), refusals }))
    }

    /// Encodes a list response. A large list is encoded on a blocking thread so that it does not delay other tasks.
    async fn encoded<T: Send + 'static>(
        &self,
        registry: &Registry,
        list: Answer<Vec<Arc<Record>>>,
        encode: impl FnOnce(Answer<Vec<Arc<Record>>>) -> T + Send + 'static,
    ) -> Result<T, Error> {
        match encodes_inline(&list.value) {
            true => Ok(encode(list)),
            false => registry.run_blocking(move || encode(list)).await,
        }
    }
}

/// Builds the handler for the client ports. It is the [`router`], with a shorter path for the most frequent gRPC calls.
pub fn handler(gate: Gate, metrics: Arc<Metrics>, limits: Arc<Limits>) -> Handler {
    let api = Api::new(gate, metrics, limits);
    grpc::with_direct_calls(api.clone(), routes(api).into())
}

/// Builds the router for the client ports. The path distinguishes REST from gRPC.
pub fn router(gate: Gate, metrics: Arc<Metrics>, limits: Arc<Limits>) -> Router {
    routes(Api::new(gate, metrics, limits))
}

fn routes(api: Api) -> Router {
    Router::new()
        .merge(rest::routes())
        .merge(legacy::routes())
        .merge(health::routes(&api))
        .merge(grpc::routes(&api))
        .merge(deploys::routes(&api))
        .merge(discovery::routes())
        .merge(tokens::routes(&api))
        .merge(reflection::routes(&api))
        .merge(openapi::routes())
        .merge(ui::routes())
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(middleware::from_fn_with_state(api.clone(), observe::observe))
        .with_state(api)
}

async fn no_such_path(uri: Uri, headers: HeaderMap) -> Response {
    let why = format!("no route for {}", uri.path());
    observe::refuse(request::is_grpc(&headers), tonic::Code::Unimplemented, Problem::no_such_path(why))
}

async fn no_such_method(method: Method, uri: Uri) -> Problem {
    Problem::no_such_method(format!("method {method} is not allowed for {}", uri.path()))
}
