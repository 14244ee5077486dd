//! REST over HTTP/1.1. Messages are proto3 JSON, and watches use long polling.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{StatusCode, header};
use http_body_util::{BodyDataStream, BodyExt, Full, Limited};
use hyper::body::{Frame, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use proto::calls;
use proto::registry::v1 as wire;
use serde::Deserialize;
use tokio::time::Instant;
use tokio_stream::StreamExt;

use super::call::{self, Encoded, Reply, from_json};
use super::connector::{Alpn, Connector, Dialer};
use super::rest_request::Request;
use super::watch_message::{WatchMessage, Watcher};
use super::{Failure, NOT_A_REGISTRY, RESPONSE_BYTES_MAX, other_server};
use crate::Error;
use crate::error::Code;
use crate::nodes::credentials::Bearer;
use crate::nodes::latency::{Latencies, Latency, until};
use crate::nodes::leader_hint::Node;

#[cfg(test)]
mod tests;

/// The idle timeout of pooled connections. It is shorter than the nodes' timeout, so that a request is never sent on a
/// connection that the node is closing.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(15);

type Pool = Client<Connector, Full<Bytes>>;

/// The HTTP connection pools of all nodes.
#[derive(Debug)]
pub(crate) struct Rest {
    dialer: Dialer,
    latencies: Arc<Latencies>,
    pools: Mutex<HashMap<Node, Arc<Pool>>>,
}

/// The response to a long poll.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Poll {
    pub(crate) updates: Vec<wire::WatchResponse>,
    #[serde(default)]
    history: String,
    #[serde(default)]
    history_lost: bool,
}

/// The body of a long poll of a feed.
#[derive(Deserialize)]
struct SyncPoll {
    messages: Vec<wire::SyncResponse>,
}

/// An RFC 9457 problem with the registry's extension members. A body without the required ones did not come from the
/// registry.
#[derive(Deserialize)]
struct Problem {
    #[serde(default)]
    title: String,
    #[serde(default)]
    detail: String,
    code: String,
    #[serde(default)]
    cause: String,
    retryable: bool,
    had_no_effect: bool,
    leader: Option<ProblemLeader>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ProblemLeader {
    grpc: String,
    rest: String,
}

impl Rest {
    pub(crate) fn new(dialer: Dialer, latencies: Arc<Latencies>) -> Rest {
        Rest { dialer, latencies, pools: Mutex::default() }
    }

    pub(crate) async fn call(
        &self,
        node: &Node,
        bearer: &Bearer,
        call: &dyn call::Request,
    ) -> Result<Reply, Failure> {
        let (latency, began) = (self.latencies.of(node), Instant::now());
        let mut response = self.open(node, bearer, call.rest()).await.map_err(Failure::no_response)?;
        if response.status().is_success() {
            // The body may be as late as the headers were.
            latency.raise(began.elapsed().saturating_sub(call.policy().wait()));
        }
        let headers = std::mem::take(response.headers_mut());
        let (status, body) = read(response, &latency).await.map_err(Failure::no_response)?;
        let reply = successful(status, &body).and_then(|body| {
            let reply = call.decode(Encoded::Json(body)).map_err(|why| not_a_registry(&why))?;
            // Unknown fields are ignored, so any JSON object would otherwise pass for an empty response.
            match reply.header.node_id == 0 && reply.header.cluster_id.is_empty() {
                true => Err(not_a_registry("the response has no registry header")),
                false => Ok(reply),
            }
        });
        reply.map_err(|failure| match other_server::describe(&headers, &body) {
            Some(server) if !failure.reached && !failure.error.is_access_error() => {
                Failure { error: failure.error.annotate(&server), ..failure }
            }
            _ => failure,
        })
    }

    /// Makes one long poll for changes after the position in `open`. `wait` is rounded down to whole seconds. A large
    /// response may take any time, as long as data keeps arriving.
    pub(crate) async fn poll(
        &self,
        node: &Node,
        bearer: &Bearer,
        open: &wire::WatchOpen,
        watcher: Watcher,
        wait: Duration,
    ) -> Result<Vec<WatchMessage>, Failure> {
        let request = Request::new(&calls::REGISTRY_WATCH, &[])
            .query("service", &open.service)
            .query("cluster_id", &open.cluster_id)
            // A new watch has no state, which is different from having the state of revision 0.
            .query("since", &(open.min_revision == 0).then_some(open.after_revision))
            .query("min_revision", &open.min_revision)
            .query("wait", &format!("{}s", wait.as_secs()));
        let request = Request { watcher: Some(watcher), ..request };
        let poll: Poll = self.long_poll(node, bearer, request, wait).await?;
        let history = wire::WatchHistory { history: poll.history, history_lost: poll.history_lost };
        let message = |response| WatchMessage { history: history.clone(), ..WatchMessage::from(response) };
        Ok(poll.updates.into_iter().map(message).collect())
    }

    /// Returns the messages of the next step of a participant's feed. The node waits up to `wait` for it.
    pub(crate) async fn sync(
        &self,
        node: &Node,
        bearer: &Bearer,
        open: &wire::SyncRequest,
        wait: Duration,
    ) -> Result<Vec<WatchMessage>, Failure> {
        let request = Request::new(&calls::TABLES_SYNC, &[])
            .query("service", &open.service)
            .query("cluster_id", &open.cluster_id)
            .query("after_revision", &open.after_revision)
            .query("min_revision", &open.min_revision)
            .query("history", &open.history)
            .query("cursor", &open.cursor)
            .query("participant", &open.participant)
            .query("default_pool", &open.default_pool);
        let poll: SyncPoll = self.long_poll(node, bearer, request, wait).await?;
        Ok(poll.messages.into_iter().map(WatchMessage::from).collect())
    }

    async fn long_poll<T: serde::de::DeserializeOwned>(
        &self,
        node: &Node,
        bearer: &Bearer,
        request: Request,
        wait: Duration,
    ) -> Result<T, Failure> {
        let (latency, began) = (self.latencies.of(node), Instant::now());
        let response = with_idle_timeout(&latency, self.open(node, bearer, request)).await;
        let (status, body) =
            read(response.map_err(Failure::no_response)?, &latency).await.map_err(Failure::no_response)?;
        let body = successful(status, &body)?;
        latency.record(began.elapsed(), wait);
        from_json(body).map_err(not_a_registry)
    }

    /// Opens a backup stream.
    pub(crate) async fn backup(&self, node: &Node, bearer: &Bearer) -> Result<super::ByteStream, Failure> {
        let request = Request::new(&calls::ADMIN_BACKUP, &[]);
        let response = self.open(node, bearer, request).await.map_err(Failure::no_response)?;
        let status = response.status();
        let interrupted =
            |error| Error::new(Code::Unavailable, format!("the response was interrupted: {error}"));
        if !status.is_success() {
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            return Err(body.map_or_else(
                |error| Failure::no_response(interrupted(error.to_string())),
                |body| parse_error(status, &body.to_bytes()),
            ));
        }
        let chunks = BodyDataStream::new(response.into_body());
        Ok(Box::pin(chunks.map(move |chunk| chunk.map_err(|error| interrupted(error.to_string())))))
    }

    /// Returns the body of a successful GET of `path`.
    pub(crate) async fn get(&self, node: &Node, bearer: &Bearer, path: &str) -> Result<Bytes, Error> {
        let request =
            Request { method: "GET", path_and_query: path.to_owned(), body: Bytes::new(), watcher: None };
        let (status, body) = read(self.open(node, bearer, request).await?, &self.latencies.of(node)).await?;
        if status.is_success() { Ok(body) } else { Err(parse_error(status, &body).error) }
    }

    /// Sends a request and returns once the response headers arrive.
    async fn open(
        &self,
        node: &Node,
        bearer: &Bearer,
        request: Request,
    ) -> Result<http::Response<Incoming>, Error> {
        let (url, watcher) = (format!("{}{}", node.rest, request.path_and_query), request.watcher);
        let mut request = http::Request::builder()
            .method(request.method)
            .uri(url)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::ACCEPT, "application/json")
            .body(Full::new(request.body))
            .map_err(|error| Error::invalid(format!("{}: {error}", node.rest)))?;
        bearer.add_to(request.headers_mut());
        if let Some(watcher) = watcher {
            watcher.add_to(request.headers_mut());
        }
        self.pool(node)
            .request(request)
            .await
            .inspect(|response| bearer.observe(response.headers()))
            .map_err(|error| Error::new(Code::Unavailable, cause(&error)).no_effect(Some(error.is_connect())))
    }

    /// Closes the idle connections to `node`.
    pub(super) fn forget(&self, node: &Node) {
        self.lock().remove(node);
    }

    fn pool(&self, node: &Node) -> Arc<Pool> {
        let new = || {
            let pool = Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(POOL_IDLE_TIMEOUT)
                .build(Connector::new(self.dialer.clone(), Alpn::Http1, self.latencies.of(node)));
            Arc::new(pool)
        };
        Arc::clone(self.lock().entry(node.clone()).or_insert_with(new))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Node, Arc<Pool>>> {
        self.pools.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads a whole response body, with an idle timeout but no total timeout.
async fn read(response: http::Response<Incoming>, latency: &Latency) -> Result<(StatusCode, Bytes), Error> {
    let status = response.status();
    let mut body = pin!(Limited::new(response.into_body(), RESPONSE_BYTES_MAX));
    let mut bytes = BytesMut::new();
    loop {
        let interrupted = |error| {
            Error::new(Code::Unavailable, format!("the response was interrupted: {error}"))
                .no_effect(Some(false))
        };
        let frame =
            with_idle_timeout(latency, async { body.frame().await.transpose().map_err(interrupted) }).await?;
        match frame.map(Frame::into_data) {
            Some(Ok(data)) => bytes.extend_from_slice(&data),
            Some(Err(_)) => {} // trailers are ignored
            None => return Ok((status, bytes.freeze())),
        }
    }
}

async fn with_idle_timeout<T>(
    latency: &Latency,
    next: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let began = Instant::now();
    let silent =
        || Error::new(Code::Timeout, format!("no data from the node for {:?}", latency.idle_timeout()));
    until(|| began + latency.idle_timeout(), next).await.ok_or_else(silent)?
}

/// Returns the body of a success.
fn successful(status: StatusCode, body: &[u8]) -> Result<&[u8], Failure> {
    if status.is_success() { Ok(body) } else { Err(parse_error(status, body)) }
}

/// The failure for a response that came from a proxy or from another kind of server.
fn not_a_registry(evidence: &str) -> Failure {
    let error = Error::new(Code::Unavailable, format!("{NOT_A_REGISTRY}: {evidence}"));
    Failure::no_response(error.no_effect(Some(false)))
}

/// Converts an error response from the registry or from a proxy.
fn parse_error(status: StatusCode, body: &[u8]) -> Failure {
    let Ok(problem) = serde_json::from_slice::<Problem>(body) else {
        return not_a_registry(&format!("received {status} from a proxy or another server"));
    };
    let message = if problem.detail.is_empty() { problem.title } else { problem.detail };
    if problem.code == "TLS_REQUIRED" {
        // The node serves no request on this connection, so it counts as unreachable.
        return Failure::no_response(Error::certificate(message));
    }
    let leader = problem.leader.unwrap_or_default();
    Failure {
        error: Error::from_registry(&problem.code, code_of(status), message)
            .with_cause(&problem.cause)
            .retryable(Some(problem.retryable))
            .no_effect(Some(problem.had_no_effect)),
        reached: true,
        unknown_call: false,
        leader: Node::from_urls(&leader.grpc, &leader.rest),
    }
}

/// Maps the HTTP status, for error codes that this version does not recognise.
fn code_of(status: StatusCode) -> Code {
    match status {
        StatusCode::NOT_FOUND | StatusCode::GONE => Code::NotFound,
        StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Code::Precondition,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::INSUFFICIENT_STORAGE => Code::ResourceExhausted,
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Code::Timeout,
        StatusCode::NOT_IMPLEMENTED | StatusCode::METHOD_NOT_ALLOWED => Code::Unimplemented,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
        status if status.is_client_error() => Code::InvalidArgument,
        _ => Code::Internal,
    }
}

fn cause(error: &hyper_util::client::legacy::Error) -> String {
    let first: &dyn std::error::Error = error;
    std::iter::successors(Some(first), |error| error.source()).last().unwrap_or(first).to_string()
}
