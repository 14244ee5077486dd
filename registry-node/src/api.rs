//! The client API. Every client port serves gRPC, REST and the legacy API.
//!
//! | Module | Job |
//! |---|---|
//! | `calls` | The calls of `proto/calls.yaml`. Each parses a request, calls the caller's `Registry` and builds the response. |
//! | `observe`, `auth`, `cluster_header`, `deadline`, `origin` | The middleware around every request |
//! | `priority` | Which requests an overloaded node holds back |
//! | `request`, `url`, `suspicious` | Reading a request, and checking a registration |
//! | `convert`, `paging`, `watch`, `scrape` | Wire messages, pages of lists, the gRPC stream of changes, and the metrics |
//! | `health`, `reflection`, `ui` | The standard gRPC services and the web interface |
//! | `startup` | The responses of a node that is starting |

mod audience;
mod auth;
mod calls;
mod cluster_header;
mod convert;
mod deadline;
mod health;
mod observe;
mod origin;
mod paging;
mod priority;
mod reflection;
mod request;
mod scrape;
mod startup;
mod suspicious;
#[cfg(test)]
mod tests;
mod ui;
mod url;
mod watch;

use std::{ops::Deref, sync::Arc};

use axum::{
    Router,
    http::{HeaderMap, Method, Uri},
    middleware,
    response::Response,
};
use futures_util::FutureExt;
use registry_catalog::Record;
use registry_core::{
    config::Limits,
    metrics::Metrics,
    registry::{Answer, Error, Gate, Registry},
};

use self::calls::Served;
pub use self::{
    auth::credential, origin::check as check_origin, priority::is_sheddable_read, request::read,
    startup::Startup,
};
use crate::http::{
    connection::is_grpc,
    error,
    handler::Handler,
    overload,
    reply::{self, Problem},
};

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
    cluster: cluster_header::ClusterHeader,
    refusals: overload::Refusals,
    inherited: Inherited,
}

/// The settings that a joining node copies from this one.
#[derive(Clone, Copy, Default)]
pub struct Inherited {
    pub consul_port: Option<u16>,
    pub run_checks: bool,
}

impl Deref for Api {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Api {
    fn new(gate: Gate, metrics: Arc<Metrics>, limits: Arc<Limits>, inherited: Inherited) -> Api {
        let refusals = overload::Refusals::new(metrics.clone());
        let cluster = cluster_header::ClusterHeader::new(&gate);
        Api(Arc::new(Parts {
            gate,
            limits,
            metrics,
            heads: watch::Heads::default(),
            cluster,
            refusals,
            inherited,
        }))
    }

    /// Converts an error to a problem that includes the current leader, if known.
    fn problem(&self, error: impl Into<Error>) -> Problem {
        Problem::of(&error.into(), self.gate.header().leader.as_ref())
    }

    /// Converts an error to a gRPC status that includes the current leader, if known.
    fn status(&self, error: impl Into<Error>) -> tonic::Status {
        error::status(&error.into(), self.gate.header().leader.as_ref())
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

/// Builds the handler for the client ports. It is the [`router`], with a shorter path for unary gRPC calls.
pub fn handler(gate: Gate, metrics: Arc<Metrics>, limits: Arc<Limits>, inherited: Inherited) -> Handler {
    let api = Api::new(gate, metrics, limits, inherited);
    let Served { router, unary } = Served::all();
    let router = Handler::from(routes(api.clone(), router));
    Handler::new(move |request| {
        let Some((call, method)) = unary.get(request.uri().path()) else { return router.call(request) };
        let (state, method) = (api.clone(), method.clone());
        let serve = move |request| method.serve(state, request);
        observe::run(api.clone(), Some((call, "grpc")), request, serve).boxed()
    })
}

/// Builds the router for the client ports. The path distinguishes REST from gRPC.
pub fn router(gate: Gate, metrics: Arc<Metrics>, limits: Arc<Limits>) -> Router {
    routes(Api::new(gate, metrics, limits, Inherited::default()), Served::all().router)
}

fn routes(api: Api, calls: Router<Api>) -> Router {
    calls
        .merge(health::routes(&api))
        .merge(reflection::routes(&api))
        .merge(ui::routes())
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(middleware::from_fn_with_state(api.clone(), observe::observe))
        .with_state(api)
}

async fn no_such_path(uri: Uri, headers: HeaderMap) -> Response {
    let why = format!("no route for {}", uri.path());
    reply::refuse(is_grpc(&headers), tonic::Code::Unimplemented, Problem::no_such_path(why))
}

async fn no_such_method(method: Method, uri: Uri) -> Problem {
    Problem::no_such_method(format!("method {method} is not allowed for {}", uri.path()))
}
