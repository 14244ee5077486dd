//! The sample backend's request handlers: one route for each kind of traffic that a balancer must proxy.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    body::Body,
    extract::{
        MatchedPath, Query, Request, State, WebSocketUpgrade,
        ws::{Message, WebSocket},
    },
    http::{HeaderMap, StatusCode, header},
    middleware::{self, Next},
    response::{IntoResponse, Response, Sse, sse},
    routing::{any, get, post},
};
use futures_util::{Stream, StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{fault, metrics::Metrics};

/// Maximum delay of `/slow`, and maximum interval between `/sse` events.
const DELAY_MS_MAX: u64 = 60_000;
/// Maximum number of events in one `/sse` response.
const EVENTS_MAX: u64 = 10_000;
/// Longest WebSocket message that is echoed.
const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The header that carries the request id.
const REQUEST_ID: &str = "x-request-id";

/// The state that all handlers share.
#[derive(Clone)]
pub(super) struct Shared {
    /// The instance id.
    pub instance: Arc<str>,
    pub metrics: Arc<Metrics>,
    /// Cancelled at shutdown, to end event streams and WebSockets.
    pub stopping: CancellationToken,
    pub fault: fault::Switch,
}

/// Returns the router for the main port.
pub(super) fn service(shared: Shared) -> Router {
    Router::new()
        .route("/", get(identity))
        .route("/health", get(|| async { "ok\n" }))
        .route("/slow", get(slow))
        .route("/echo", any(echo))
        .route("/sse", get(events))
        .route("/ws", any(websocket))
        .layer(middleware::from_fn_with_state(shared.fault.clone(), fault::apply))
        .layer(middleware::from_fn_with_state(shared.clone(), count))
        .with_state(shared)
}

/// Returns the router for the metrics port, which no balancer forwards to.
pub(super) fn scrape(shared: Shared) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/degrade/{fault}", post(fault::set).with_state(shared.fault.clone()))
        .with_state(shared)
}

/// The response that identifies this instance.
#[derive(Serialize)]
struct Identity {
    instance: Arc<str>,
}

async fn identity(State(shared): State<Shared>) -> Json<Identity> {
    Json(Identity { instance: shared.instance })
}

/// The query of `/slow`: `ms` is the delay before the response.
#[derive(Deserialize)]
struct Slow {
    #[serde(default)]
    ms: u64,
}

async fn slow(State(shared): State<Shared>, Query(Slow { ms }): Query<Slow>) -> Json<Identity> {
    tokio::time::sleep(delay(ms)).await;
    identity(State(shared)).await
}

fn delay(ms: u64) -> Duration {
    Duration::from_millis(ms.min(DELAY_MS_MAX))
}

/// A description of the received request. The body is measured as a stream and never buffered.
#[derive(Serialize)]
struct Echo {
    instance: Arc<str>,
    method: String,
    uri: String,
    headers: BTreeMap<String, String>,
    body_bytes: u64,
    body_crc32c: u32,
}

async fn echo(State(shared): State<Shared>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    match measure(body).await {
        Ok((body_bytes, body_crc32c)) => Json(Echo {
            instance: shared.instance,
            method: head.method.to_string(),
            uri: head.uri.to_string(),
            headers: printable(&head.headers),
            body_bytes,
            body_crc32c,
        })
        .into_response(),
        Err(error) => {
            (StatusCode::BAD_REQUEST, format!("failed to read the request body: {error}\n")).into_response()
        }
    }
}

/// Returns the length and the CRC-32C of `body`.
async fn measure(body: Body) -> Result<(u64, u32), axum::Error> {
    let mut chunks = body.into_data_stream();
    let (mut bytes, mut crc) = (0, 0);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        bytes += chunk.len() as u64;
        crc = crc32c::crc32c_append(crc, &chunk);
    }
    Ok((bytes, crc))
}

/// Returns the headers sorted by name, with repeated values joined as in RFC 9110 §5.3.
fn printable(headers: &HeaderMap) -> BTreeMap<String, String> {
    let mut printable: BTreeMap<String, String> = BTreeMap::new();
    for (name, value) in headers {
        let value = String::from_utf8_lossy(value.as_bytes());
        let entry = printable.entry(name.to_string()).or_default();
        if !entry.is_empty() {
            entry.push_str(", ");
        }
        entry.push_str(&value);
    }
    printable
}

/// The query of `/sse`: `n` events, `ms` milliseconds apart.
#[derive(Deserialize)]
struct Events {
    #[serde(default = "default_count")]
    n: u64,
    #[serde(default = "default_interval_ms")]
    ms: u64,
}

fn default_count() -> u64 {
    10
}

fn default_interval_ms() -> u64 {
    100
}

async fn events(
    State(shared): State<Shared>,
    Query(Events { n, ms }): Query<Events>,
) -> Sse<impl Stream<Item = Result<sse::Event, !>>> {
    let stopping = shared.stopping.clone().cancelled_owned();
    let events = stream::iter(0..n.min(EVENTS_MAX)).then(move |number| {
        let data = json!({"instance": &*shared.instance, "n": number}).to_string();
        async move {
            if number > 0 {
                tokio::time::sleep(delay(ms)).await;
            }
            Ok(sse::Event::default().id(number.to_string()).data(data))
        }
    });
    Sse::new(events.take_until(stopping))
}

async fn websocket(State(shared): State<Shared>, upgrade: WebSocketUpgrade) -> Response {
    upgrade
        .max_message_size(MESSAGE_BYTES_MAX)
        .on_upgrade(move |socket| echo_messages(socket, shared.stopping))
}

async fn echo_messages(mut socket: WebSocket, stopping: CancellationToken) {
    loop {
        let message = tokio::select! {
            message = socket.recv() => message,
            () = stopping.cancelled() => {
                drop(socket.send(Message::Close(None)).await);
                return;
            }
        };
        let sent = match message {
            Some(Ok(message @ (Message::Text(_) | Message::Binary(_)))) => socket.send(message).await,
            // The WebSocket library replies to pings.
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
            Some(Ok(Message::Close(_)) | Err(_)) | None => return,
        };
        if sent.is_err() {
            return;
        }
    }
}

async fn metrics(State(shared): State<Shared>) -> Response {
    match shared.metrics.render() {
        Ok(text) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

async fn count(
    State(shared): State<Shared>,
    path: Option<MatchedPath>,
    request: Request,
    next: Next,
) -> Response {
    // Echo the request id, so that the client can match the response to its request.
    let id = request.headers().get(REQUEST_ID).cloned();
    let route = path.as_ref().map_or("none", MatchedPath::as_str);
    // The guard is also dropped if the client disconnects.
    let in_flight = InFlight::of(&shared.metrics);
    let mut response = next.run(request).await;
    if let Some(id) = id {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    drop(in_flight);
    shared.metrics.requests.with_label_values(&[route, response.status().as_str()]).inc();
    response
}

struct InFlight<'a>(&'a Metrics);

impl InFlight<'_> {
    fn of(metrics: &Metrics) -> InFlight<'_> {
        metrics.in_flight.inc();
        InFlight(metrics)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.in_flight.dec();
    }
}
