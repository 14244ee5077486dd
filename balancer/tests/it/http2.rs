//! Downstream HTTP/2 with prior knowledge.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use nix::sys::signal::Signal;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::backend::{ClosingBackend, RecordingBackend};
use crate::balancer::{Balancer, STREAMING_ROUTE, eventually, system, system_with};
use crate::client::{self, TIMEOUT, TestResponse};
use crate::registry::Registry;

/// A body that reads its frames from a channel.
struct Frames(mpsc::Receiver<Frame<Bytes>>);

impl Body for Frames {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        self.0.poll_recv(cx).map(|frame| frame.map(Ok))
    }
}

/// Returns a body and the sender of its frames.
fn frames() -> (mpsc::Sender<Frame<Bytes>>, Frames) {
    let (sender, receiver) = mpsc::channel(1);
    (sender, Frames(receiver))
}

pub async fn connect<B>(address: SocketAddr) -> SendRequest<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    over(TcpStream::connect(address).await.unwrap()).await
}

pub async fn over<B, S>(stream: S) -> SendRequest<B>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    testkit::http::http2_over(stream).await.expect("the HTTP/2 handshake should succeed")
}

fn request<B>(method: Method, path: &str, body: B) -> Request<B> {
    Request::builder().method(method).uri(format!("http://shop.example{path}")).body(body).unwrap()
}

fn empty(method: Method, path: &str) -> Request<Full<Bytes>> {
    request(method, path, Full::default())
}

/// Builds a gRPC request.
fn grpc_request<B>(path: &str, body: B) -> Request<B> {
    let mut grpc_request = request(Method::POST, path, body);
    grpc_request.headers_mut().insert("content-type", "application/grpc+proto".parse().unwrap());
    grpc_request
}

/// An empty gRPC message.
const EMPTY_MESSAGE: &str = "\0\0\0\0\0";

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("the operation should not time out")
}

/// Reads a whole response and its trailers.
async fn whole(response: Response<Incoming>) -> (TestResponse, HeaderMap) {
    let (head, body) = response.into_parts();
    let body = with_timeout(body.collect()).await.expect("the whole body");
    let trailers = body.trailers().cloned().unwrap_or_default();
    (TestResponse { status: head.status.as_u16(), headers: head.headers, body: body.to_bytes() }, trailers)
}

pub async fn get(sender: &mut SendRequest<Full<Bytes>>, path: &str) -> TestResponse {
    send(sender, Method::GET, path, "").await
}

pub async fn send(
    sender: &mut SendRequest<Full<Bytes>>,
    method: Method,
    path: &str,
    body: &'static str,
) -> TestResponse {
    let response = with_timeout(sender.send_request(request(method, path, Full::from(body)))).await;
    whole(response.expect("a response")).await.0
}

/// Sends a POST without Content-Length.
pub async fn post_streamed(address: SocketAddr, pieces: &[&'static str]) -> TestResponse {
    let (mut sender, (body, stream)) = (connect(address).await, frames());
    let response = sender.send_request(request(Method::POST, "/", stream));
    for piece in pieces {
        body.send(Frame::data(Bytes::from(*piece))).await.unwrap();
    }
    drop(body);
    whole(with_timeout(response).await.expect("a response")).await.0
}

async fn wait_until_idle(lb: &Balancer) {
    eventually("nothing is in flight", async || {
        let all = lb.endpoints().await;
        all["endpoints"].as_array().unwrap().iter().all(|e| e["in_flight"] == 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn header_rules_are_the_same_as_for_http1() {
    let (_registry, _backends, lb) = system(1, &["--strategy", "sticky_sessions"]).await;
    let mut sender = connect(lb.http).await;
    let mut outgoing = empty(Method::GET, "/a%20b?q=%2F&q=2");
    for (name, value) in
        [("cookie", "a=1"), ("cookie", "b=2"), ("te", "trailers"), ("x-forwarded-for", "203.0.113.7")]
    {
        outgoing.headers_mut().append(name, value.parse().unwrap());
    }
    let (answer, _) = whole(with_timeout(sender.send_request(outgoing)).await.unwrap()).await;
    assert_eq!((answer.status, answer.json()["target"].as_str().unwrap()), (200, "/a%20b?q=%2F&q=2"));
    let names = ["host", "cookie", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "te"];
    let got = names.map(|name| answer.echoed(name));
    assert_eq!(got, ["shop.example", "a=1; b=2", "127.0.0.1", "http", "shop.example", "trailers"]);
    assert_eq!(answer.echoed("x-request-id").len(), 36);
    assert!(answer.header("set-cookie").starts_with("SESSIONID="), "{:?}", answer.headers);
    assert_eq!((answer.header("x-secret"), answer.header("connection")), (String::new(), String::new()));
    assert!(!answer.header("date").is_empty());

    let head = with_timeout(sender.send_request(empty(Method::HEAD, "/"))).await.unwrap();
    assert!(head.body().is_end_stream());
    let (head, _) = whole(head).await;
    assert!(head.status == 200 && head.body.is_empty() && head.header("content-length") != "0", "{head:?}");

    let metrics = get(&mut sender, "/metrics").await;
    assert!(metrics.text().contains("loadbalancer_total_requests"), "{}", metrics.text());
    // The port also serves HTTP/1, but an HTTP/1 connection cannot switch to HTTP/2 with the preface.
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    let late = b"GET /metrics HTTP/1.1\r\nhost: a\r\n\r\nPRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    assert!(client::raw(lb.http, late).await.contains("HTTP/1.1 505"));
    wait_until_idle(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_as_for_http1() {
    let (_registry, backends, lb) = system(1, &[]).await;
    let mut sender = connect(lb.http).await;
    let mut two_hosts = empty(Method::GET, "/");
    two_hosts.headers_mut().insert("host", "other.example".parse().unwrap());
    let mut underscore = empty(Method::GET, "/");
    underscore.headers_mut().insert("content_length", "1".parse().unwrap());
    let mut expects = empty(Method::GET, "/");
    expects.headers_mut().insert("expect", "magic".parse().unwrap());
    let mut many = empty(Method::GET, "/");
    (0..200).for_each(|i| {
        drop(
            many.headers_mut().insert(
                http::HeaderName::from_bytes(format!("x-{i}").as_bytes()).unwrap(),
                "1".parse().unwrap(),
            ),
        )
    });
    let cases = [
        (two_hosts, 400, "Bad request: :authority and Host name different hosts"),
        (underscore, 400, "Bad request: invalid header field"),
        (expects, 417, "Bad request: unsupported Expect"),
        (many, 431, "Bad request: too many header fields"),
    ];
    for (outgoing, status, text) in cases {
        let (answer, _) = whole(with_timeout(sender.send_request(outgoing)).await.unwrap()).await;
        assert_eq!((answer.status, answer.text().as_str()), (status, text));
    }
    let mut tunnel = empty(Method::CONNECT, "/");
    *tunnel.uri_mut() = "other.example:443".parse().unwrap();
    let (answer, _) = whole(with_timeout(sender.send_request(tunnel)).await.unwrap()).await;
    assert_eq!((answer.status, answer.text().as_str()), (405, "CONNECT is not supported"));
    let mut long = empty(Method::GET, "/");
    long.headers_mut().insert("x-long", "x".repeat(100 * 1024).parse().unwrap());
    assert_eq!(with_timeout(sender.send_request(long)).await.unwrap().status(), 431);
    assert_eq!(backends[0].requests(), 0);
    assert_eq!(get(&mut connect(lb.http).await, "/").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_streams_share_a_connection() {
    let (_registry, backends, lb) = system(2, &[]).await;
    let sender: SendRequest<Full<Bytes>> = connect(lb.http).await;
    let one = |i: usize| {
        let mut sender = sender.clone();
        async move {
            let body = Full::from(vec![b'x'; i * 100]);
            let answer = with_timeout(sender.send_request(request(Method::POST, "/", body))).await.unwrap();
            let (answer, _) = whole(answer).await;
            assert_eq!((answer.status, answer.json()["body_bytes"].as_u64()), (200, Some(i as u64 * 100)));
        }
    };
    futures_util::future::join_all((0..500).map(one)).await;
    assert_eq!(backends.iter().map(|b| b.requests()).sum::<usize>(), 500);
    wait_until_idle(&lb).await;
}

/// Downloads 8 MiB with a client that delays its window updates, then uploads 4 MiB.
#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_pass_both_ways_and_a_slow_reader_slows_the_sender() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let mut sender = connect(lb.http).await;
    let response = with_timeout(sender.send_request(empty(Method::GET, "/big"))).await.unwrap();
    // While this response is unread, other streams on the connection are served.
    for _ in 0..20 {
        assert_eq!(get(&mut sender, "/").await.status, 200);
    }
    assert_eq!(lb.endpoint("b0", "in_flight").await, 1);
    assert_eq!(whole(response).await.0.body.len(), 8 * 1024 * 1024);

    let mut sender = connect(lb.http).await;
    let (body, stream) = frames();
    let answer = tokio::spawn(async move { sender.send_request(request(Method::POST, "/", stream)).await });
    for _ in 0..64 {
        with_timeout(body.send(Frame::data(Bytes::from(vec![b'x'; 65_536])))).await.unwrap();
    }
    drop(body);
    let (answer, _) = whole(with_timeout(answer).await.unwrap().unwrap()).await;
    assert_eq!(answer.json()["body_bytes"], 64 * 65_536);
    wait_until_idle(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_may_begin_before_the_request_has_ended() {
    let (_registry, _backends, lb) = system_with(1, STREAMING_ROUTE).await;
    let mut sender = connect(lb.http).await;
    let (body, stream) = frames();
    let response = with_timeout(sender.send_request(request(Method::POST, "/duplex", stream))).await.unwrap();
    let (_, mut answer) = response.into_parts();
    let first = with_timeout(answer.frame()).await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(first, "begins,");
    with_timeout(body.send(Frame::data(Bytes::from_static(b"more")))).await.unwrap();
    drop(body);
    assert_eq!(with_timeout(answer.collect()).await.unwrap().to_bytes(), "4 bytes");
    // If the response ends first, the balancer does not wait for the rest of the request.
    let (_body, stream) = frames();
    let early = with_timeout(sender.send_request(request(Method::POST, "/early", stream))).await.unwrap();
    let (early, _) = whole(early).await;
    assert_eq!((early.status, early.text().as_str()), (413, "too much"));
    wait_until_idle(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expect_100_continue_gets_an_interim_response() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (sender, connection) =
        h2::client::handshake(stream).await.expect("the HTTP/2 handshake should succeed");
    tokio::spawn(async move { drop(connection.await) });
    let mut sender = sender.ready().await.unwrap();
    let mut outgoing = request(Method::POST, "/", ());
    outgoing.headers_mut().insert("expect", "100-continue".parse().unwrap());
    let (mut response, mut body) = sender.send_request(outgoing, false).unwrap();
    let received = with_timeout(std::future::poll_fn(|cx| response.poll_informational(cx))).await;
    assert_eq!(received.expect("100 Continue should precede the response").unwrap().status(), 100);
    body.send_data(Bytes::from_static(b"hello"), true).unwrap();
    let (mut answer, mut text) = (with_timeout(response).await.unwrap().into_body(), Vec::new());
    while let Some(data) = with_timeout(answer.data()).await {
        text.extend_from_slice(&data.unwrap());
    }
    let text = String::from_utf8(text).unwrap();
    assert!(text.contains("\"body_bytes\":5"), "{text}");
}

/// Starts a backend that passes health checks. It reads a whole chunked body, then echoes its raw bytes with a trailer.
pub async fn start_trailer_backend() -> SocketAddr {
    async fn answer(mut stream: TcpStream) {
        let mut bytes = Vec::new();
        while let Ok(1..) = stream.read_buf(&mut bytes).await {
            if bytes.starts_with(b"GET /health ") {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
                return;
            }
            let Some(head) = bytes.windows(4).position(|w| w == b"\r\n\r\n").map(|at| at + 4) else {
                continue;
            };
            let body = &bytes[head..];
            if body.windows(3).any(|w| w == b"0\r\n") && body.ends_with(b"\r\n\r\n") {
                let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntrailer: x-sum\r\n\r\n";
                let body = String::from_utf8_lossy(body).into_owned();
                let answer = format!("{head}{:x}\r\n{body}\r\n0\r\nx-sum: 7\r\n\r\n", body.len());
                let _ = stream.write_all(answer.as_bytes()).await;
                bytes.clear();
            }
        }
    }
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(answer(stream));
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn trailers_pass_both_ways() {
    let (registry, _, lb) = system_with(0, STREAMING_ROUTE).await;
    let address = start_trailer_backend().await;
    registry.register("trailing", &format!("http://{address}"));
    lb.wait_for_rotation(&["trailing"]).await;
    let mut sender = connect(lb.http).await;
    let counted = [("content-length", "4"), ("trailer", "x-mine")];
    for (with_trailers, fields) in [(true, &[][..]), (false, &[]), (true, &counted)] {
        let (body, stream) = frames();
        let (mut sender, mut request) = (sender.clone(), request(Method::PUT, "/", stream));
        for (name, value) in fields {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        let answer = tokio::spawn(async move { sender.send_request(request).await });
        body.send(Frame::data(Bytes::from_static(b"data"))).await.unwrap();
        if with_trailers {
            let trailers = HeaderMap::from_iter([("x-mine".parse().unwrap(), "1".parse().unwrap())]);
            body.send(Frame::trailers(trailers)).await.unwrap();
        }
        drop(body);
        let (answer, trailers) = whole(with_timeout(answer).await.unwrap().unwrap()).await;
        assert_eq!(trailers["x-sum"], "7");
        let got =
            if with_trailers { "4\r\ndata\r\n0\r\nx-mine: 1\r\n\r\n" } else { "4\r\ndata\r\n0\r\n\r\n" };
        assert_eq!(answer.text(), got);
    }
    // A trailer that could change the framing or routing of the message is rejected.
    let (body, stream) = frames();
    let answer = tokio::spawn(async move { sender.send_request(request(Method::PUT, "/", stream)).await });
    body.send(Frame::trailers(HeaderMap::from_iter([("host".parse().unwrap(), "b".parse().unwrap())])))
        .await
        .unwrap();
    let (answer, _) = whole(with_timeout(answer).await.unwrap().unwrap()).await;
    assert_eq!((answer.status, answer.text().as_str()), (400, "Bad request: invalid trailer"));
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_reset_cancels_the_request_without_ejecting_the_backend() {
    let (_registry, backends, lb) = system(1, &[]).await;
    let mut sender = connect(lb.http).await;
    for _ in 0..10 {
        let before = backends[0].requests();
        let waiting = tokio::spawn(sender.send_request(empty(Method::GET, "/slow?ms=60000")));
        eventually("the backend receives the request", async || backends[0].requests() > before).await;
        waiting.abort();
        eventually("the backend's request is cancelled", async || {
            backends[0].seen.open.load(Ordering::SeqCst) == 0
        })
        .await;
    }
    // The same holds after the response has started.
    let response = with_timeout(sender.send_request(empty(Method::GET, "/quiet"))).await.unwrap();
    assert_eq!(lb.endpoint("b0", "in_flight").await, 1);
    drop(response);
    wait_until_idle(&lb).await;
    assert_eq!(lb.endpoint("b0", "state").await, "up");
    assert_eq!(get(&mut sender, "/").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_response_resets_only_its_stream_and_failed_get_is_retried() {
    let registry = Registry::start().await;
    let tape =
        RecordingBackend::start(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\nConnection: close\r\n\r\nhalf")
            .await;
    registry.register("tape", &tape.url());
    let lb = Balancer::start(&registry, &[]).await;
    lb.wait_for_rotation(&["tape"]).await;
    let mut sender = connect(lb.http).await;
    let response = with_timeout(sender.send_request(empty(Method::GET, "/"))).await.unwrap();
    assert!(
        with_timeout(response.into_body().collect()).await.is_err(),
        "a truncated body must not look complete"
    );
    assert_eq!(get(&mut sender, "/metrics").await.status, 200);
    drop(lb);

    let registry = Registry::start().await;
    let (breaker, good) = (ClosingBackend::start().await, crate::backend::Backend::start("good"));
    registry.register("breaker", &breaker.url());
    registry.register("good", &good.url());
    // After a failure, the default strategy chooses at random.
    let lb = Balancer::start(&registry, &["--strategy", "round_robin"]).await;
    lb.wait_for_rotation(&["breaker", "good"]).await;
    let mut sender = connect(lb.http).await;
    let mut statuses = Vec::new();
    for _ in 0..4 {
        let post = request(Method::POST, "/order", Full::from("one book"));
        let (answer, _) = whole(with_timeout(sender.send_request(post)).await.unwrap()).await;
        if answer.status != 200 {
            let text = "Bad gateway: backend breaker closed the connection without a response";
            assert_eq!(answer.text(), text);
        }
        statuses.push(answer.status);
    }
    for _ in 0..4 {
        assert_eq!(get(&mut sender, "/").await.status, 200, "a GET should be retried");
    }
    assert!(lb.metric("balancer_retries_total{reason=\"broke\"}").await > 0.0);
    assert!(statuses.contains(&502) && statuses.contains(&200), "a POST should not be retried: {statuses:?}");
    wait_until_idle(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_replies_are_the_same_as_for_http1() {
    let registry = Registry::start().await;
    let lb = Balancer::start(&registry, &[]).await;
    let mut sender = connect(lb.http).await;
    let answer = get(&mut sender, "/").await;
    assert_eq!((answer.status, answer.text().as_str()), (503, "No healthy backend available"));
    assert_eq!((answer.header("retry-after").as_str(), answer.header("x-request-id").len()), ("1", 36));
    let answered =
        with_timeout(sender.send_request(grpc_request("/a.B/C", Full::from(EMPTY_MESSAGE)))).await.unwrap();
    assert!(answered.body().is_end_stream(), "a gRPC error should be a trailers-only response");
    let received =
        ["content-type", "grpc-status", "grpc-message"].map(|n| answered.headers()[n].to_str().unwrap());
    assert_eq!(answered.status(), 200);
    assert_eq!(received, ["application/grpc", "14", "No healthy backend available"]);
    let settings = "
responseTimeout: 300ms
bodyIdleTimeout: 600ms
routes:
  - service: '*'
  - match: {path: /never}
    service: '*'
    timeouts: {total: 300ms}
";
    let (_registry, _backends, lb) = system_with(1, settings).await;
    let mut sender = connect(lb.http).await;
    let answer = get(&mut sender, "/slow?ms=60000").await;
    assert_eq!(
        (answer.status, answer.text().as_str()),
        (504, "Gateway timeout: backend b0 did not respond within 300ms")
    );
    let late =
        with_timeout(sender.send_request(grpc_request("/never", Full::from(EMPTY_MESSAGE)))).await.unwrap();
    assert_eq!(late.headers()["grpc-status"], "4");
    let (_body, stream) = frames();
    let mut sender = connect(lb.http).await;
    let silent = with_timeout(sender.send_request(request(Method::POST, "/", stream))).await.unwrap();
    let (silent, _) = whole(silent).await;
    assert_eq!((silent.status, silent.text().as_str()), (408, "Timed out waiting for the request body"));
    wait_until_idle(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_call_outlasts_the_response_and_body_timeouts() {
    let settings = "responseTimeout: 300ms\nbodyIdleTimeout: 300ms\n";
    let (_registry, backends, lb) = system_with(1, settings).await;
    let (mut sender, mut streaming) = (connect(lb.http).await, connect(lb.http).await);
    // gRPC servers send response headers with the first message. The second call keeps its request stream open.
    let (_body, stream) = frames();
    let subscribed = tokio::spawn(sender.send_request(grpc_request("/held", Full::from(EMPTY_MESSAGE))));
    let talking = tokio::spawn(streaming.send_request(grpc_request("/held", stream)));
    eventually("the backend receives both calls", async || backends[0].seen.open.load(Ordering::SeqCst) == 2)
        .await;
    let begun =
        with_timeout(sender.send_request(grpc_request("/quiet", Full::from(EMPTY_MESSAGE)))).await.unwrap();
    // Two later non-gRPC requests time out in turn, so the calls have outlasted the timeouts.
    for _ in 0..2 {
        let plain = with_timeout(sender.send_request(empty(Method::GET, "/quiet"))).await.unwrap();
        // On a loaded machine the response head may time out too.
        assert!(plain.status() == 504 || with_timeout(plain.into_body().collect()).await.is_err());
    }
    eventually("only the gRPC calls remain", async || lb.endpoint("b0", "in_flight").await == 3).await;
    backends[0].release();
    for late in [subscribed, talking] {
        assert_eq!(with_timeout(late).await.unwrap().expect("the call should not time out").status(), 200);
    }
    drop(begun);
    wait_until_idle(&lb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_grpc_call_does_not_eject_the_backend() {
    let (_registry, _backends, lb) = system_with(2, "tunnelIdleTimeout: 50ms\n").await;
    let mut sender = connect(lb.http).await;
    for _ in 0..16 {
        let late = with_timeout(sender.send_request(grpc_request("/never", Full::from(EMPTY_MESSAGE))))
            .await
            .unwrap();
        assert_eq!(late.headers()["grpc-status"], "4");
    }
    lb.wait_for_rotation(&["b0", "b1"]).await;
    assert!(lb.metrics().await.contains("balancer_ejections_total 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_lets_streams_finish() {
    let (_registry, backends, mut lb) = system(1, &[]).await;
    let mut sender = connect(lb.http).await;
    let held = tokio::spawn(sender.send_request(empty(Method::GET, "/held")));
    eventually("the backend receives the request", async || {
        backends[0].seen.open.load(Ordering::SeqCst) == 1
    })
    .await;
    lb.signal(Signal::SIGTERM);
    eventually("the balancer stops accepting connections", async || {
        TcpStream::connect(lb.http).await.is_err()
    })
    .await;
    backends[0].release();
    let (answer, _) = whole(with_timeout(held).await.unwrap().expect("the request should complete")).await;
    assert_eq!((answer.status, answer.text().as_str()), (200, "b0"));
    assert_eq!(lb.exited().await.code(), Some(0));
    assert!(with_timeout(sender.send_request(empty(Method::GET, "/"))).await.is_err());
}

/// The response is queued in the HTTP/2 layer but not yet sent, because the client opens its window slowly.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn slowly_read_response_survives_sigterm_and_keep_alive_timeout() {
    for settings in ["drainGrace: 1m\n", "keepAliveTimeout: 200ms\n"] {
        let (_registry, _backends, lb) = system_with(1, settings).await;
        let stream = TcpStream::connect(lb.http).await.unwrap();
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(128)
            .handshake::<_, Bytes>(stream)
            .await
            .expect("the HTTP/2 handshake should succeed");
        tokio::spawn(async move { drop(connection.await) });
        let mut sender = sender.ready().await.unwrap();
        let mut outgoing = request(Method::GET, "/", ());
        outgoing.headers_mut().insert("x-long", "x".repeat(600).parse().unwrap());
        let (response, _) = sender.send_request(outgoing, true).unwrap();
        let mut body = with_timeout(response).await.expect("a response").into_body();
        wait_until_idle(&lb).await;
        if settings.starts_with("drain") {
            lb.signal(Signal::SIGTERM);
        }
        let mut whole = Vec::new();
        let mut ticks = tokio::time::interval(Duration::from_millis(400));
        while let Some(data) = with_timeout(body.data()).await {
            let data = data.expect("the response should not be aborted");
            whole.extend_from_slice(&data);
            ticks.tick().await;
            body.flow_control().release_capacity(data.len()).unwrap();
        }
        assert!(whole.len() > 600, "the body should span several windows");
        let json: serde_json::Value = serde_json::from_slice(&whole).expect("the body should be complete");
        assert_eq!(json["instance"], "b0");
        drop((sender, body));
        if settings.starts_with("drain") {
            let mut lb = lb;
            assert_eq!(lb.exited().await.code(), Some(0));
        }
    }
}

/// An HTTP/2 client that sends raw frames.
pub struct Raw(TcpStream);

/// The frame type of GOAWAY.
pub const GOAWAY: u8 = 7;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

/// Encodes a request header block with the scheme `http`. The path and authority are literals, so the HPACK dynamic
/// table is not used.
pub fn head(method: u8, path: &str) -> Vec<u8> {
    let mut block = vec![method, 0x86, 0x04, path.len() as u8];
    block.extend(path.as_bytes());
    block.extend([0x01, 1, b'a']);
    block
}

pub const GET: u8 = 0x82;
pub const POST: u8 = 0x83;

impl Raw {
    pub async fn connect(address: SocketAddr) -> Raw {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(PREFACE).await.unwrap();
        stream.write_all(&SETTINGS).await.unwrap();
        Raw(stream)
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.expect("the connection should be open");
    }

    /// Appends the next received bytes to `bytes`. Returns false if the connection is closed.
    pub async fn read(&mut self, bytes: &mut Vec<u8>) -> bool {
        matches!(with_timeout(self.0.read_buf(bytes)).await, Ok(1..))
    }

    /// Reads the type and payload of the next frame.
    async fn next(&mut self) -> (u8, Vec<u8>) {
        let mut head = [0; 9];
        with_timeout(self.0.read_exact(&mut head)).await.expect("a frame");
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        with_timeout(self.0.read_exact(&mut payload)).await.expect("the frame payload should be complete");
        (head[3], payload)
    }

    /// Sends the output of `next` repeatedly until the server closes the connection, and returns the bytes received.
    /// Returns `None` if the connection is still open after far more frames than any limit allows.
    async fn floods(self, mut next: impl FnMut(u32) -> Vec<u8> + Send) -> Option<Vec<u8>> {
        let (mut from, mut to) = self.0.into_split();
        let reader = tokio::spawn(async move {
            let mut bytes = Vec::new();
            while matches!(from.read_buf(&mut bytes).await, Ok(1..)) {}
            bytes
        });
        let write = async {
            for i in 0..200_000u32 {
                if to.write_all(&next(i)).await.is_err() || reader.is_finished() {
                    return true;
                }
            }
            false
        };
        let closed = tokio::time::timeout(Duration::from_secs(60), write).await;
        match closed.expect("the server should either read the flood or close the connection") {
            true => Some(with_timeout(reader).await.unwrap()),
            false => None,
        }
    }
}

/// Returns the type, stream ID and payload of each complete frame in `bytes`.
pub fn frames_of(mut bytes: &[u8]) -> Vec<(u8, u32, &[u8])> {
    let mut frames = Vec::new();
    while let [a, b, c, kind, _, rest @ ..] = bytes {
        let len = u32::from_be_bytes([0, *a, *b, *c]) as usize;
        let Some((stream, rest)) = rest.split_first_chunk::<4>() else { break };
        let Some((payload, rest)) = rest.split_at_checked(len) else { break };
        frames.push((*kind, u32::from_be_bytes(*stream), payload));
        bytes = rest;
    }
    frames
}

/// Other clients are served during each flood.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn flood_closes_only_its_own_connection() {
    let (_registry, backends, lb) = system(1, &[]).await;
    let (served, failed) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (address, good, bad) = (lb.http, served.clone(), failed.clone());
    let others = tokio::spawn(async move {
        let mut sender = connect(address).await;
        loop {
            let answer = with_timeout(sender.send_request(empty(Method::GET, "/"))).await;
            let counter = if answer.is_ok_and(|a| a.status() == 200) { &good } else { &bad };
            counter.fetch_add(1, Ordering::SeqCst);
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
    type Flood = fn(u32) -> Vec<u8>;
    let floods: [(&str, Flood); 10] = [
        ("ping", |_| frame(6, 0, 0, &[7; 8]).repeat(100)),
        ("settings", |_| frame(4, 0, 0, &[0, 4, 0, 1, 0, 0]).repeat(100)),
        ("priority", |i| frame(2, 0, 2 * i + 1, &[0, 0, 0, 0, 9]).repeat(100)),
        ("window", |_| frame(8, 0, 0, &[0, 0, 0, 1]).repeat(100)),
        ("unknown", |_| frame(99, 0, 0, b"hello").repeat(100)),
        ("empty data", |i| match i {
            0 => frame(1, 0x4, 1, &head(POST, "/")),
            _ => frame(0, 0, 1, b"").repeat(100),
        }),
        ("rapid reset", |i| {
            let id = 2 * i + 1;
            [frame(1, 0x5, id, &head(GET, "/slow?ms=60000")), frame(3, 0, id, &[0, 0, 0, 8])].concat()
        }),
        ("continuation", |i| match i {
            0 => frame(1, 0x1, 1, &head(GET, "/")),
            _ => frame(9, 0, 1, b""),
        }),
        ("growing head", |i| match i {
            0 => frame(1, 0x1, 1, &head(GET, "/")),
            // A 1000-byte literal field, in a header block that never ends.
            _ => frame(9, 0, 1, &[&[0x00, 1, b'x', 0x7f, 0xe9, 0x06][..], &[b'y'; 1000]].concat()),
        }),
        ("refused streams", |i| frame(1, 0x4, 2 * i + 1, &head(POST, "/"))),
    ];
    for (name, flood) in floods {
        let before = served.load(Ordering::SeqCst);
        let received = Raw::connect(lb.http).await.floods(flood).await;
        let received = received.unwrap_or_else(|| panic!("{name}: the connection was not closed"));
        assert!(
            frames_of(&received).iter().any(|(kind, ..)| *kind == GOAWAY),
            "{name}: closed without GOAWAY"
        );
        eventually("other clients are served", async || served.load(Ordering::SeqCst) > before + 5).await;
    }
    others.abort();
    assert_eq!(failed.load(Ordering::SeqCst), 0);
    eventually("the backend has no open requests", async || {
        backends[0].seen.open.load(Ordering::SeqCst) == 0
    })
    .await;
    wait_until_idle(&lb).await;
    eventually("all connections are closed", async || {
        lb.metrics().await.contains("balancer_downstream_connections 0\n")
    })
    .await;
}

/// The client's window admits zero bytes or one byte of each response body.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn client_without_window_updates_times_out_and_does_not_affect_others() {
    let settings = "bodyIdleTimeout: 1s\nkeepAliveTimeout: 1s\n";
    let (_registry, backends, lb) = system_with(1, settings).await;
    for window in [0, 1] {
        let before = backends[0].requests();
        let mut raw = Raw::connect(lb.http).await;
        // INITIAL_WINDOW_SIZE.
        raw.send(&frame(4, 0, 0, &[0, 4, 0, 0, 0, window])).await;
        raw.send(&[1, 3, 5].map(|stream| frame(1, 0x5, stream, &head(GET, "/big"))).concat()).await;
        eventually("the backend receives all requests", async || backends[0].requests() == before + 3).await;
        assert_eq!(get(&mut connect(lb.http).await, "/").await.status, 200);
        wait_until_idle(&lb).await;
        let mut received = Vec::new();
        while raw.read(&mut received).await {}
    }
    assert_eq!(lb.endpoint("b0", "state").await, "up");
}

/// grpc-go clients do this to estimate the bandwidth-delay product.
#[tokio::test(flavor = "multi_thread")]
async fn window_update_and_ping_per_data_frame_is_not_a_flood() {
    let (_registry, _backends, lb) = system_with(1, STREAMING_ROUTE).await;
    let mut raw = Raw::connect(lb.http).await;
    let piece = frame(0, 0, 1, b"x");
    raw.send(&[frame(1, 0x4, 1, &head(POST, "/mirror")), piece.clone()].concat()).await;
    let measures = [frame(8, 0, 0, &[0, 0, 0, 1]), frame(6, 0, 0, &[7; 8]), piece].concat();
    for n in 0..5_000 {
        let mut has_come = false;
        while !has_come {
            let (kind, payload) = raw.next().await;
            assert_ne!(kind, GOAWAY, "after {n} pieces");
            has_come = kind == 0 && payload == b"x";
        }
        raw.send(&measures).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn content_length_mismatch_resets_the_stream_and_smuggles_nothing() {
    let (_registry, backends, lb) = system(1, &[]).await;
    // One body is longer and one is shorter than the declared Content-Length of 3.
    for (data, flags) in [(&b"12345GET /smuggled HTTP/1.1\r\nhost: a\r\n\r\n"[..], 0x1), (b"1", 0x1)] {
        let mut raw = Raw::connect(lb.http).await;
        let mut block = head(POST, "/");
        block.extend([0x0f, 0x0d, 1, b'3']);
        raw.0.write_all(&frame(1, 0x4, 1, &block)).await.unwrap();
        raw.0.write_all(&frame(0, flags, 1, data)).await.unwrap();
        // Send a second stream on the same connection, then wait for the reset of the first.
        raw.0.write_all(&frame(1, 0x5, 3, &head(GET, "/metrics"))).await.unwrap();
        let is_reset = |w: &[u8]| w[..4] == [0, 0, 4, 3] && w[5..] == [0, 0, 0, 1];
        let mut bytes = Vec::new();
        while !bytes.windows(9).any(is_reset) {
            assert!(with_timeout(raw.0.read_buf(&mut bytes)).await.unwrap() > 0, "no reset in {bytes:?}");
        }
    }
    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().json()["target"], "/");
    }
    wait_until_idle(&lb).await;
    assert_eq!(lb.endpoint("b0", "state").await, "up");
    assert!(backends[0].requests() <= 12);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn incomplete_and_idle_connections_time_out() {
    // The cases: a partial preface, a preface only, an incomplete header block, and an idle connection after a request.
    let whole = [PREFACE, &SETTINGS].concat();
    let cases = [
        ("headerTimeout: 300ms\n", PREFACE[..20].to_vec()),
        ("headerTimeout: 300ms\n", whole.clone()),
        ("headerTimeout: 300ms\n", [&whole[..], &frame(1, 0x1, 1, &head(GET, "/"))].concat()),
        ("keepAliveTimeout: 500ms\n", [&whole[..], &frame(1, 0x5, 1, &head(GET, "/"))].concat()),
    ];
    for (i, (limit, bytes)) in cases.iter().enumerate() {
        let (_registry, _backends, lb) = system_with(1, limit).await;
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        let mut out = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut out)).await;
        let _ = closed.unwrap_or_else(|_| panic!("case {i} is still open"));
        assert_eq!(String::from_utf8_lossy(&out).contains("\"target\":\"/\""), i == 3, "case {i}");
        eventually("all connections are closed", async || {
            lb.metrics().await.contains("balancer_downstream_connections 0\n")
        })
        .await;
    }
}
