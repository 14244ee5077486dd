//! Rejects clients that exceed the connection or stream limit, with an error that names the limit and a remedy. The
//! error is sent immediately, because a waiting client could not distinguish this node from a dead one.
//!
//! Rejection is itself bounded. At most [`REJECTIONS_MAX`] excess connections receive an error at a time, each within
//! [`REJECTION_TIMEOUT`], and the rest are closed. All rejections are counted, and one is logged per [`LOG_EVERY`].

use std::{
    net::IpAddr,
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
    response::Response,
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use registry_core::{consensus, metrics::Metrics, registry::Error};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tracing::warn;

use super::{
    connection::{Connection, is_grpc},
    event_source::Reconnect,
    handler::Handler,
    reply,
};

/// Maximum connections per port that are being rejected at the same time. Each uses a file descriptor.
pub const REJECTIONS_MAX: usize = 64;

/// Time allowed for an excess connection to send a request and receive the error, with a margin for a busy machine.
pub const REJECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum interval between log lines about one limit.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// A limit that makes the node refuse clients.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// Connections per port.
    Connections(usize),
    /// The share of those connections that one address may have.
    AddressShare(usize),
    /// Streams per connection.
    Streams(usize),
    /// The node's CPU time.
    Cpu,
}

impl Limit {
    /// Returns the metric label value.
    fn label(self) -> &'static str {
        match self {
            Limit::Connections(_) => "connections",
            Limit::AddressShare(_) => "address_connections",
            Limit::Streams(_) => "streams",
            Limit::Cpu => "cpu",
        }
    }

    /// Names the limit in the log, and returns its value.
    fn setting(self) -> (&'static str, Option<usize>) {
        match self {
            Limit::Connections(max) => ("--connections-max", Some(max)),
            Limit::AddressShare(max) => ("the share of one address in --connections-max", Some(max)),
            Limit::Streams(max) => ("--streams-per-connection-max", Some(max)),
            Limit::Cpu => ("CPU time", None),
        }
    }

    /// Returns the error for a client that exceeds this limit.
    fn error(self) -> Error {
        let what = match self {
            Limit::Connections(max) => {
                format!("connections: the limit for this port is {max}; close some, or use another node")
            }
            Limit::AddressShare(max) => format!(
                "connections from this address: the limit for this port is {max}, and the last ones are kept for other \
                 addresses; close some, or use another node"
            ),
            Limit::Streams(max) => {
                format!(
                    "watches and pipelines on this connection: the limit is {max}; open another connection"
                )
            }
            Limit::Cpu => {
                "reads: this node is short of CPU time; retry later, or use another node".to_owned()
            }
        };
        Error::Consensus(consensus::Error::Overloaded { what })
    }
}

/// Counts rejections and logs them at a limited rate.
#[derive(Debug)]
pub struct Refusals {
    metrics: Arc<Metrics>,
    logged: Mutex<Option<Instant>>,
}

impl Refusals {
    /// Creates a counter that reports to `metrics`.
    pub fn new(metrics: Arc<Metrics>) -> Refusals {
        Refusals { metrics, logged: Mutex::default() }
    }

    /// Records one rejection.
    pub fn note(&self, limit: Limit) {
        self.note_from(limit, None);
    }

    /// Like [`Refusals::note`], and logs the client's address.
    pub fn note_from(&self, limit: Limit, from: Option<IpAddr>) {
        let refused = self.metrics.refused(limit.label());
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            let (limit, max) = limit.setting();
            warn!(
                limit,
                max,
                refused,
                from = from.map(tracing::field::display),
                "rejecting clients: a limit is reached"
            );
        }
    }
}

/// Builds the error response for `limit` in the protocol of the request.
pub fn refuse(grpc: bool, limit: Limit) -> Response {
    reply::reject(grpc, &limit.error())
}

/// Returns whether `path` is a probe or metrics path. These are served even over the connection limit, so that a
/// supervisor does not restart a node that is only busy.
pub fn is_probe_path(path: &str) -> bool {
    matches!(path, "/livez" | "/healthz" | "/readyz" | "/metrics")
        || path == "/grpc.health.v1.Health/Check"
        || path.starts_with("/actuator/")
}

/// Builds the handler for an excess connection, which serves one request and closes. Probes and scrapes are passed to
/// `handler`. Any other request receives the error of `limit`.
pub fn too_many_connections(limit: Limit, handler: Handler) -> Handler {
    let router: Router = Router::new().fallback(async move |request: Request| {
        if let Some(connection) = Connection::of(request.extensions()) {
            connection.stop.cancel();
        }
        if is_probe_path(request.uri().path()) {
            let mut response = handler.call(request).await;
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            return response;
        }
        let grpc = is_grpc(request.headers());
        let mut response = Reconnect::of(&request).apply(refuse(grpc, limit));
        if request.version() < Version::HTTP_2 {
            // Closing a connection with an unread body resets it, and the client would lose the response.
            flux_body::discard(request.into_body()).await;
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    });
    router.into()
}

/// Wraps a response so that it holds its stream permit until the body has been sent.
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
