//! What a client is told that meets a limit on connections or streams: which limit, and what to do about it. It is
//! told at once: whoever would be left to wait could not tell this node from one that is dead.
//!
//! Telling is bounded itself. Of the connections that are too many so many are told at a time, each within
//! [`REJECTION_TIMEOUT`], and the rest are closed; the log has a line every [`LOG_EVERY`]; all are counted.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    Router,
    body::{Body, HttpBody},
    extract::Request,
    http::{HeaderValue, Version, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use registry_core::{consensus, metrics::Metrics, registry::Error};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tower::ServiceExt as _;
use tracing::warn;

use super::{
    convert, health,
    reply::Problem,
    request::{Connection, discard, is_grpc},
};

/// Connections of one port that are told at the same time that they are too many: each costs a descriptor.
pub const REJECTIONS_MAX: usize = 64;

/// How long one of them may take to ask and to be told; on a busy machine the telling takes its time, too.
pub const REJECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Between two lines in the log about one limit.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// A limit that connections carry, and not calls.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// Of a port.
    Connections,
    /// Of a connection.
    Streams,
}

impl Limit {
    /// As metrics name it.
    fn label(self) -> &'static str {
        match self {
            Limit::Connections => "connections",
            Limit::Streams => "streams",
        }
    }

    fn flag(self) -> &'static str {
        match self {
            Limit::Connections => "--connections-max",
            Limit::Streams => "--streams-per-connection-max",
        }
    }

    /// What a client is told that is one too many.
    fn error(self, max: usize) -> Error {
        let what = match self {
            Limit::Connections => {
                format!("connections: this port of this node serves {max}; close some, or go to another node")
            }
            Limit::Streams => {
                format!("watches and pipelines on this connection: each may carry {max}; open another one")
            }
        };
        Error::Consensus(consensus::Error::Overloaded { what })
    }
}

/// Counts those who were refused, and says so in the log now and then.
#[derive(Debug)]
pub struct Refusals {
    metrics: Arc<Metrics>,
    logged: Mutex<Option<Instant>>,
}

impl Refusals {
    /// Counts in `metrics`.
    pub fn new(metrics: Arc<Metrics>) -> Refusals {
        Refusals { metrics, logged: Mutex::default() }
    }

    /// One more that met a limit.
    pub fn note(&self, limit: Limit, max: usize) {
        let refused = self.metrics.refused(limit.label());
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            warn!(limit = limit.flag(), max, refused, "clients are refused: a limit is reached");
        }
    }
}

/// Refuses a request with what limit it has met, in the protocol it came in.
pub fn refuse(grpc: bool, limit: Limit, max: usize) -> Response {
    let error = limit.error(max);
    match grpc {
        true => convert::status(&error, None).into_http::<()>().map(|()| Body::empty()),
        false => Problem::of(&error, None).into_response(),
    }
}

/// What a connection serves that is one too many: it answers the first request and ends. Probes and scrapes get what
/// `router` says, everybody else why this was all.
pub fn too_many_connections(max: usize, router: Router) -> Router {
    Router::new().fallback(async move |request: Request| {
        if let Some(connection) = Connection::of(request.extensions()) {
            connection.stop.cancel();
        }
        if health::is_probe_path(request.uri().path()) {
            let mut response = router.oneshot(request).await.unwrap_or_else(|never| match never {});
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            return response;
        }
        let grpc = is_grpc(request.headers());
        let mut response = refuse(grpc, Limit::Connections, max);
        if request.version() < Version::HTTP_2 {
            // A connection that is closed before its body was read is reset, and the answer lost with it.
            discard(request.into_body()).await;
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    })
}

/// An answer that holds its place among its connection's streams until it has been sent.
pub fn hold_permit(permit: OwnedSemaphorePermit, response: Response) -> Response {
    response.map(|body| Body::new(Held { body, _permit: permit }))
}

struct Held {
    body: Body,
    _permit: OwnedSemaphorePermit,
}

impl HttpBody for Held {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
