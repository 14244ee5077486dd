//! Test backends: a well-behaved HTTP server, and misbehaving ones built on raw sockets. The server has its own runtime
//! so that it can be stopped abruptly, like a killed process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::{Query, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use serde_json::json;
pub use testkit::ports::unique_address;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::SetOnce;

use crate::client::TIMEOUT;

pub struct Backend {
    pub id: String,
    pub address: SocketAddr,
    pub seen: Arc<BackendState>,
    runtime: Option<Runtime>,
}

#[derive(Default)]
pub struct BackendState {
    /// Number of requests, excluding health checks.
    pub requests: AtomicUsize,
    /// If set, the health check returns 503.
    pub sick: AtomicBool,
    /// Number of requests in progress.
    pub open: AtomicUsize,
    /// Highest value that `open` has reached.
    pub open_max: AtomicUsize,
    /// Set when requests for `/held` and `/held-body` may complete.
    released: SetOnce<()>,
}

#[derive(Clone)]
struct Shared {
    id: String,
    seen: Arc<BackendState>,
}

impl Backend {
    pub fn start(id: &str) -> Backend {
        Backend::on(id, unique_address(), Arc::default())
    }

    /// Starts a backend on `address`.
    pub fn at(id: &str, address: SocketAddr) -> Backend {
        Backend::on(id, address, Arc::default())
    }

    fn on(id: &str, address: SocketAddr, seen: Arc<BackendState>) -> Backend {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let shared = Shared { id: id.to_owned(), seen: seen.clone() };
        let (sender, receiver) = std::sync::mpsc::channel();
        runtime.spawn(async move {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(address).expect("a free port");
            let listener = socket.listen(1024).unwrap();
            sender.send(listener.local_addr().unwrap()).unwrap();
            axum::serve(listener, router(shared)).await.unwrap();
        });
        let address = receiver.recv().expect("the backend should start listening");
        Backend { id: id.to_owned(), address, seen, runtime: Some(runtime) }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn requests(&self) -> usize {
        self.seen.requests.load(Ordering::SeqCst)
    }

    /// Completes pending requests for `/held` and `/held-body`. Later ones complete immediately.
    pub fn release(&self) {
        self.seen.released.set(()).expect("release should be called only once");
    }

    /// Stops the backend abruptly, closing every socket even if a request is in progress.
    pub fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Shutting down a runtime blocks, which is not allowed on the test's async threads.
            let ending = std::thread::spawn(move || runtime.shutdown_timeout(TIMEOUT));
            ending.join().expect("the runtime should shut down");
            // A child process that is being spawned holds a copy of every open socket until it calls exec.
            let deadline = Instant::now() + TIMEOUT;
            while std::net::TcpStream::connect(self.address).is_ok() {
                assert!(Instant::now() < deadline, "{} still accepts connections", self.address);
            }
        }
    }

    /// Restarts the backend on the same address.
    pub fn revive(&mut self) {
        *self = Backend::on(&self.id, self.address, self.seen.clone());
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the handlers of a [`Backend`], for another server.
pub fn handlers(id: &str, seen: Arc<BackendState>) -> Router {
    router(Shared { id: id.to_owned(), seen })
}

fn router(shared: Shared) -> Router {
    let seen = shared.seen.clone();
    let routes = Router::new()
        .route("/slow", get(slow))
        .route("/held", any(held))
        .route("/held-body", any(held_body))
        .route("/sse", get(events))
        .route("/ws", get(socket))
        .route("/own-session", get(own_session))
        .route("/reply", any(reply))
        .route("/reply/", any(reply))
        .route("/early", any(early))
        .route("/never", any(never))
        .route("/big", get(big))
        .route("/quiet", any(quiet))
        .route("/quiet-events", get(quiet_events))
        .route("/duplex", any(duplex))
        .route("/mirror", any(mirror))
        .fallback(echo)
        .layer(axum::middleware::from_fn(move |request: Request, next: axum::middleware::Next| {
            let seen = seen.clone();
            async move {
                seen.requests.fetch_add(1, Ordering::SeqCst);
                next.run(request).await
            }
        }));
    Router::new().route("/health", get(health)).merge(routes).with_state(shared)
}

async fn health(State(shared): State<Shared>) -> http::StatusCode {
    match shared.seen.sick.load(Ordering::SeqCst) {
        true => http::StatusCode::SERVICE_UNAVAILABLE,
        false => http::StatusCode::OK,
    }
}

/// Responds with the backend's ID and a description of the request.
async fn echo(State(shared): State<Shared>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let headers: Vec<(String, String)> = head
        .headers
        .iter()
        .map(|(n, v)| (n.to_string(), String::from_utf8_lossy(v.as_bytes()).into_owned()))
        .collect();
    let Ok(body) = axum::body::to_bytes(body, usize::MAX).await else {
        return http::StatusCode::BAD_REQUEST.into_response();
    };
    let answer = json!({"instance": shared.id, "method": head.method.as_str(), "target": head.uri.to_string(),
                        "headers": headers, "body_bytes": body.len()});
    (
        [("x-instance", shared.id), ("connection", "x-secret".into()), ("x-secret", "1".into())],
        answer.to_string(),
    )
        .into_response()
}

struct OpenGuard(Arc<BackendState>);

impl OpenGuard {
    fn new(seen: &Arc<BackendState>) -> OpenGuard {
        let open = seen.open.fetch_add(1, Ordering::SeqCst) + 1;
        seen.open_max.fetch_max(open, Ordering::SeqCst);
        OpenGuard(seen.clone())
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

#[derive(serde::Deserialize)]
struct Slow {
    ms: u64,
}

async fn slow(State(shared): State<Shared>, Query(slow): Query<Slow>) -> String {
    let _open = OpenGuard::new(&shared.seen);
    tokio::time::sleep(Duration::from_millis(slow.ms)).await;
    shared.id
}

/// Responds after [`Backend::release`] is called.
async fn held(State(shared): State<Shared>) -> String {
    let _open = OpenGuard::new(&shared.seen);
    shared.seen.released.wait().await;
    shared.id
}

/// Reads the request body after [`Backend::release`] is called.
async fn held_body(state: State<Shared>, request: Request) -> Response {
    held(state.clone()).await;
    echo(state, request).await
}

/// Sends an endless stream of server-sent events. The first is sent immediately.
async fn events(State(shared): State<Shared>) -> Response {
    let stream = futures_util::stream::unfold((0u32, OpenGuard::new(&shared.seen)), |(n, open)| async move {
        if n > 0 {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        Some((Ok::<_, !>(format!("data: {n}\n\n")), (n + 1, open)))
    });
    ([("content-type", "text/event-stream")], Body::from_stream(stream)).into_response()
}

async fn socket(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(|mut socket| async move {
        while let Some(Ok(message)) = socket.recv().await {
            if socket.send(message).await.is_err() {
                return;
            }
        }
    })
}

async fn own_session() -> impl IntoResponse {
    [("set-cookie", "SESSIONID=of-the-application; Path=/")]
}

/// Responds with the status in `x-status`, and with a header `NAME` for each request header `x-reply-NAME`.
async fn reply(State(shared): State<Shared>, sent: http::HeaderMap) -> Response {
    let status = sent.get("x-status").map_or(http::StatusCode::OK, |s| s.as_bytes().try_into().unwrap());
    let mut response = (status, [("x-instance", shared.id)]).into_response();
    for (name, value) in &sent {
        if let Some(name) = name.as_str().strip_prefix("x-reply-") {
            response.headers_mut().append(http::HeaderName::try_from(name).unwrap(), value.clone());
        }
    }
    response
}

/// Responds without reading the request body.
async fn early() -> impl IntoResponse {
    (http::StatusCode::PAYLOAD_TOO_LARGE, "too much")
}

/// Never responds.
async fn never() {
    std::future::pending().await
}

/// Returns a body that sends one chunk and then stalls.
fn stalled_body(shared: Shared) -> Body {
    let stream = futures_util::stream::unfold((0, OpenGuard::new(&shared.seen)), |(n, open)| async move {
        if n > 0 {
            std::future::pending::<()>().await;
        }
        Some((Ok::<_, !>("data: 0\n\n"), (1, open)))
    });
    Body::from_stream(stream)
}

async fn quiet(State(shared): State<Shared>) -> Body {
    stalled_body(shared)
}

async fn quiet_events(State(shared): State<Shared>) -> impl IntoResponse {
    ([("content-type", "text/event-stream; charset=utf-8")], stalled_body(shared))
}

/// Starts the response immediately and finishes it after reading the whole request body.
async fn duplex(request: Request) -> Body {
    let begins = futures_util::stream::once(async { Ok::<_, axum::Error>("begins,".to_owned()) });
    let ends = futures_util::stream::once(async {
        let body = axum::body::to_bytes(request.into_body(), usize::MAX).await?;
        Ok(format!("{} bytes", body.len()))
    });
    Body::from_stream(futures_util::StreamExt::chain(begins, ends))
}

/// Streams the request body back as it arrives.
async fn mirror(request: Request) -> Body {
    request.into_body()
}

async fn big() -> Vec<u8> {
    vec![b'x'; 8 * 1024 * 1024]
}

/// A backend that passes health checks. For any other request, it closes the connection without responding.
pub struct ClosingBackend {
    pub address: SocketAddr,
    pub requests: Arc<AtomicUsize>,
    task: tokio::task::JoinHandle<()>,
}

impl ClosingBackend {
    pub async fn start() -> ClosingBackend {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = requests.clone();
        let task = tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let requests = counted.clone();
                tokio::spawn(async move {
                    let mut bytes = vec![0; 4096];
                    let n = stream.read(&mut bytes).await.unwrap_or(0);
                    if bytes[..n].starts_with(b"GET /health ") {
                        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
                    } else if n > 0 {
                        requests.fetch_add(1, Ordering::SeqCst);
                    }
                });
            }
        });
        ClosingBackend { address, requests, task }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

impl Drop for ClosingBackend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A listener that never accepts. Its backlog holds one connection, which the health check takes; further connection
/// attempts time out.
pub struct FullBacklog {
    listener: TcpListener,
}

impl FullBacklog {
    pub fn start() -> FullBacklog {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).expect("a free port");
        FullBacklog { listener: socket.listen(0).unwrap() }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.listener.local_addr().unwrap())
    }
}

/// A raw-socket backend that passes health checks, records all other bytes, and answers every request head with fixed
/// bytes, which need not be valid HTTP.
pub struct RecordingBackend {
    pub address: SocketAddr,
    bytes: Arc<std::sync::Mutex<Vec<u8>>>,
    connections: Arc<AtomicUsize>,
    task: tokio::task::JoinHandle<()>,
}

impl RecordingBackend {
    pub async fn start(answer: &'static [u8]) -> RecordingBackend {
        RecordingBackend::answering(answer, None).await
    }

    /// Sends `answer` for the first request on each connection. For the second, it sends `last_response` and closes.
    pub async fn start_once(answer: &'static [u8], last_response: &'static [u8]) -> RecordingBackend {
        RecordingBackend::answering(answer, Some(last_response)).await
    }

    async fn answering(answer: &'static [u8], last_response: Option<&'static [u8]>) -> RecordingBackend {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (bytes, connections) = (Arc::default(), Arc::new(AtomicUsize::new(0)));
        let (kept, counted): (Arc<std::sync::Mutex<Vec<u8>>>, _) = (bytes, connections.clone());
        let bytes = kept.clone();
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(record(stream, answer, last_response, kept.clone(), counted.clone()));
            }
        });
        RecordingBackend { address, bytes, connections, task }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the bytes received on all connections, excluding health checks.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.lock().unwrap()).into_owned()
    }

    /// Returns the number of connections that carried anything other than health checks.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

async fn record(
    mut stream: tokio::net::TcpStream,
    answer: &'static [u8],
    last_response: Option<&'static [u8]>,
    kept: Arc<std::sync::Mutex<Vec<u8>>>,
    connections: Arc<AtomicUsize>,
) {
    let (mut counted, mut has_answered) = (false, false);
    let mut bytes = vec![0; 65_536];
    while let Ok(n @ 1..) = stream.read(&mut bytes).await {
        if bytes[..n].starts_with(b"GET /health ") {
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
            continue;
        }
        if !std::mem::replace(&mut counted, true) {
            connections.fetch_add(1, Ordering::SeqCst);
        }
        kept.lock().unwrap().extend_from_slice(&bytes[..n]);
        if bytes[..n].windows(4).any(|w| w == b"\r\n\r\n") {
            if let Some(last_response) = last_response.filter(|_| std::mem::replace(&mut has_answered, true))
            {
                let _ = stream.write_all(last_response).await;
                return;
            }
            let _ = stream.write_all(answer).await;
            if answer.windows(17).any(|w| w == b"Connection: close") {
                return;
            }
        }
    }
}

impl Drop for RecordingBackend {
    fn drop(&mut self) {
        self.task.abort();
    }
}
