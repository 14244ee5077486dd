//! Upstream HTTP/2 without TLS (h2c): multiplexing, flow control, resets and retries.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, Method, Request, Response};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, RwLock, Semaphore};

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::client;
use crate::http2;
use crate::registry::Registry;

/// An HTTP/2-only backend that records which connections carried requests.
struct H2Backend {
    address: SocketAddr,
    seen: Arc<BackendState>,
    task: tokio::task::JoinHandle<()>,
}

struct BackendState {
    /// Connections that carried anything other than health checks.
    connections: Mutex<BTreeSet<usize>>,
    requests: AtomicUsize,
    holding: AtomicUsize,
    /// Streams that were reset while they were held.
    resets: AtomicUsize,
    /// Number of `/late-end` streams that ended normally.
    ends: AtomicUsize,
    /// Number of `/count-body` requests whose body ended normally.
    whole_bodies: AtomicUsize,
    /// Number of small messages sent by `/drip`.
    drips: AtomicUsize,
    /// Each permit releases one held stream.
    release: Semaphore,
    /// Starts a graceful shutdown of all open connections.
    shutdown: Notify,
    /// While a test holds the write lock, new connections do not get the server's preface.
    handshake_lock: RwLock<()>,
    streams_max: u32,
}

impl H2Backend {
    async fn start(streams_max: u32) -> H2Backend {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let seen = Arc::new(BackendState {
            connections: Mutex::default(),
            requests: AtomicUsize::new(0),
            holding: AtomicUsize::new(0),
            resets: AtomicUsize::new(0),
            ends: AtomicUsize::new(0),
            whole_bodies: AtomicUsize::new(0),
            drips: AtomicUsize::new(0),
            release: Semaphore::new(0),
            shutdown: Notify::new(),
            handshake_lock: RwLock::default(),
            streams_max,
        });
        let shared = seen.clone();
        let task = tokio::spawn(async move {
            // Aborting this task drops the set and closes every connection.
            let mut connections = tokio::task::JoinSet::new();
            for number in 0.. {
                let Ok((stream, _)) = listener.accept().await else { return };
                connections.spawn(serve(stream, number, shared.clone()));
            }
        });
        H2Backend { address, seen, task }
    }

    fn requests(&self) -> usize {
        self.seen.requests.load(Ordering::SeqCst)
    }

    fn connections(&self) -> usize {
        self.seen.connections.lock().unwrap().len()
    }

    async fn wait_for_held(&self, n: usize) {
        let holding = &self.seen.holding;
        eventually(&format!("{n} streams are held"), async || holding.load(Ordering::SeqCst) == n).await;
    }
}

impl Drop for H2Backend {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(stream: TcpStream, number: usize, seen: Arc<BackendState>) {
    drop(seen.handshake_lock.read().await);
    let mut builder = h2::server::Builder::new();
    builder.max_concurrent_streams(seen.streams_max);
    let Ok(mut connection) = builder.handshake::<_, Bytes>(stream).await else { return };
    let mut streams = tokio::task::JoinSet::new();
    let mut ending = false;
    loop {
        let accepted = tokio::select! {
            accepted = connection.accept() => accepted,
            () = seen.shutdown.notified(), if !ending => {
                ending = true;
                connection.graceful_shutdown();
                continue;
            }
        };
        let Some(Ok((request, respond))) = accepted else { return };
        if request.uri().path() != "/health" {
            seen.connections.lock().unwrap().insert(number);
            seen.requests.fetch_add(1, Ordering::SeqCst);
        }
        let seen = seen.clone();
        streams.spawn(async move {
            // An error means that the balancer reset the stream.
            let _ = answer(request, respond, &seen).await;
        });
    }
}

async fn answer(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    seen: &BackendState,
) -> Result<(), h2::Error> {
    let (head, body) = request.into_parts();
    match head.uri.path() {
        "/refuse-once" if seen.requests.load(Ordering::SeqCst) == 1 => {
            respond.send_reset(Reason::REFUSED_STREAM)
        }
        "/refuse" => respond.send_reset(Reason::REFUSED_STREAM),
        "/fail" => respond.send_reset(Reason::INTERNAL_ERROR),
        "/cut" => {
            let mut stream = respond.send_response(Response::new(()), false)?;
            send(&mut stream, Bytes::from_static(b"begins")).await?;
            seen.release.acquire().await.unwrap().forget();
            stream.send_reset(Reason::INTERNAL_ERROR);
        }
        "/grpc-error" => {
            let head =
                Response::builder().header("content-type", "application/grpc").header("grpc-status", "5");
            respond.send_response(head.body(()).unwrap(), true)?;
        }
        "/trailers" => {
            let mut stream = respond.send_response(Response::new(()), false)?;
            send(&mut stream, Bytes::from_static(b"part")).await?;
            // gRPC services put request IDs and long error details in trailers.
            let details = "d".repeat(10_000);
            let trailers =
                [("grpc-status", "0"), ("x-request-id", "r1"), ("grpc-status-details-bin", &details)];
            let trailers = trailers.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            stream.send_trailers(HeaderMap::from_iter(trailers))?;
        }
        // Sends Content-Length and trailers. The request's `x-content-type` and `x-trailer` set the matching response
        // headers.
        "/counted" => {
            let mut response = Response::builder().header("content-length", 4);
            for name in ["content-type", "trailer"] {
                if let Some(value) = head.headers.get(format!("x-{name}")) {
                    response = response.header(name, value);
                }
            }
            let mut stream = respond.send_response(response.body(()).unwrap(), false)?;
            send(&mut stream, Bytes::from_static(b"part")).await?;
            stream.send_trailers(HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())]))?;
        }
        // Sends the request's `x-body` as the body, and ends with the trailer that `x-trailer` names.
        "/end-with" => {
            let mut stream = respond.send_response(Response::new(()), false)?;
            send(&mut stream, Bytes::copy_from_slice(head.headers["x-body"].as_bytes())).await?;
            let name = head.headers["x-trailer"].to_str().unwrap().parse().unwrap();
            stream.send_trailers(HeaderMap::from_iter([(name, 7.into())]))?;
        }
        // Responds with `x-count` fields that have the name in `x-name`.
        "/fields" => {
            let count = head.headers["x-count"].to_str().unwrap().parse().unwrap();
            let name = head.headers["x-name"].as_bytes();
            let response = (0..count).fold(Response::builder(), |response, _| response.header(name, 0));
            respond.send_response(response.body(()).unwrap(), true)?;
        }
        // Holds the stream until its request body ends or fails.
        "/count-body" => {
            seen.holding.fetch_add(1, Ordering::SeqCst);
            let (mut body, mut is_whole) = (body, true);
            while is_whole && let Some(data) = body.data().await {
                is_whole = data.is_ok();
            }
            seen.whole_bodies.fetch_add(usize::from(is_whole), Ordering::SeqCst);
            seen.holding.fetch_sub(1, Ordering::SeqCst);
            respond.send_response(Response::new(()), true)?;
        }
        "/big" => {
            let mut stream = respond.send_response(Response::new(()), false)?;
            send(&mut stream, Bytes::from(vec![b'x'; 8 * 1024 * 1024])).await?;
            stream.send_data(Bytes::new(), true)?;
        }
        // Sends interim responses, then reads the body.
        "/hints" => {
            let interim = |status: u16| Response::builder().status(status);
            respond.send_informational(interim(103).header("link", "</a>").body(()).unwrap())?;
            respond.send_informational(interim(100).body(()).unwrap())?;
            echo(head, body, respond).await?;
        }
        // Sends an endless stream of small messages.
        "/drip" => {
            let mut stream = respond.send_response(Response::new(()), false)?;
            stream.reserve_capacity(1 << 20);
            while let Some(capacity) = poll_fn(|cx| stream.poll_capacity(cx)).await {
                for _ in 0..capacity? / 3 {
                    stream.send_data(Bytes::from_static(b"dot"), false)?;
                    seen.drips.fetch_add(1, Ordering::SeqCst);
                }
                stream.reserve_capacity(1 << 20);
            }
        }
        // Sends the whole body, and END_STREAM only when released.
        "/late-end" => {
            let response = Response::builder().header("content-length", 4).body(()).unwrap();
            let mut stream = respond.send_response(response, false)?;
            send(&mut stream, Bytes::from_static(b"late")).await?;
            if released(seen, poll_fn(|cx| stream.poll_reset(cx))).await {
                stream.send_data(Bytes::new(), true)?;
                seen.ends.fetch_add(1, Ordering::SeqCst);
            }
        }
        // Starts a response without reading the request body.
        "/begin" => {
            let mut stream = respond.send_response(Response::new(()), false)?;
            send(&mut stream, Bytes::from_static(b"begins")).await?;
            released(seen, poll_fn(|cx| stream.poll_reset(cx))).await;
        }
        "/hold" => {
            if released(seen, poll_fn(|cx| respond.poll_reset(cx))).await {
                respond.send_response(Response::new(()), true)?;
            }
        }
        _ => echo(head, body, respond).await?,
    }
    Ok(())
}

/// Holds a stream. Returns true when it is released, or false if it is reset first.
async fn released(seen: &BackendState, reset: impl Future<Output = Result<Reason, h2::Error>>) -> bool {
    seen.holding.fetch_add(1, Ordering::SeqCst);
    let is_released = tokio::select! {
        permit = seen.release.acquire() => { permit.unwrap().forget(); true }
        _ = reset => { seen.resets.fetch_add(1, Ordering::SeqCst); false }
    };
    seen.holding.fetch_sub(1, Ordering::SeqCst);
    is_released
}

async fn echo(
    head: http::request::Parts,
    mut body: RecvStream,
    mut respond: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let mut length = 0;
    while let Some(data) = body.data().await {
        let data = data?;
        length += data.len();
        body.flow_control().release_capacity(data.len())?;
    }
    let pairs = |map: &HeaderMap| -> Vec<(String, String)> {
        map.iter().map(|(n, v)| (n.to_string(), v.to_str().unwrap_or("?").to_owned())).collect()
    };
    let trailers = body.trailers().await?.map(|map| pairs(&map)).unwrap_or_default();
    let text = json!({"method": head.method.as_str(), "uri": head.uri.to_string(), "headers": pairs(&head.headers),
                      "body_bytes": length, "trailers": trailers});
    let length = text.to_string().len();
    let response = Response::builder().header("content-length", length).body(()).unwrap();
    let has_body = head.method != Method::HEAD;
    let mut stream = respond.send_response(response, !has_body)?;
    if has_body {
        send(&mut stream, Bytes::from(text.to_string())).await?;
        stream.send_data(Bytes::new(), true)?;
    }
    Ok(())
}

async fn send(stream: &mut SendStream<Bytes>, mut data: Bytes) -> Result<(), h2::Error> {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        let Some(capacity) = poll_fn(|cx| stream.poll_capacity(cx)).await else { return Ok(()) };
        let capacity = capacity?.min(data.len());
        stream.send_data(data.split_to(capacity), false)?;
    }
    Ok(())
}

/// Starts an h2c backend whose URL has a base path, and a balancer with one worker.
async fn base_path_system(streams_max: u32) -> (Registry, H2Backend, Balancer) {
    let registry = Registry::start().await;
    let peer = H2Backend::start(streams_max).await;
    let url = format!("http://{}/base", peer.address);
    registry.register_as("g0", &url, &json!({"metadata": {"protocol": "h2c"}, "healthPath": "/health"}));
    let args = ["--registry", &registry.url(), "--workers", "1"];
    let balancer = Balancer::spawn(&args, "").await;
    (registry, peer, balancer)
}

async fn plain_system(streams_max: u32) -> (Registry, H2Backend, Balancer) {
    let registry = Registry::start().await;
    let peer = H2Backend::start(streams_max).await;
    let url = format!("http://{}", peer.address);
    registry.register_as("g0", &url, &json!({"metadata": {"protocol": "h2c"}}));
    let balancer = Balancer::start(&registry, &["--workers", "1"]).await;
    balancer.wait_for_rotation(&["g0"]).await;
    (registry, peer, balancer)
}

#[tokio::test(flavor = "multi_thread")]
async fn h2c_endpoint_gets_health_checks_and_requests_over_http2() {
    let (_registry, peer, lb) = plain_system(100).await;
    let headers = [("host", "shop.example:81"), ("x-forwarded-for", "203.0.113.7"), ("te", "gzip")];
    let request = client::request(Method::PUT, "/a%20b?q=%2F", &headers, "four");
    let answer = client::send(lb.http, request).await.unwrap();
    let json = answer.json();
    assert_eq!((answer.status, &json["method"], &json["body_bytes"]), (200, &json!("PUT"), &json!(4)));
    assert_eq!(json["uri"], "http://shop.example:81/a%20b?q=%2F");
    let got = ["host", "te", "x-forwarded-for", "x-forwarded-proto", "content-length", "connection"];
    let got = got.map(|name| answer.echoed(name));
    assert_eq!(got, ["", "trailers", "127.0.0.1", "http", "4", ""]);
    // Later requests reuse the upstream connection, although each has a new downstream connection.
    let head = client::send(lb.http, client::request(Method::HEAD, "/", &[], "")).await.unwrap();
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert!(head.header("content-length").parse::<usize>().unwrap() > 0);
    for _ in 0..20 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    assert_eq!((peer.connections(), peer.requests()), (1, 22));
}

#[tokio::test(flavor = "multi_thread")]
async fn base_path_is_prepended() {
    let (_registry, _peer, lb) = base_path_system(100).await;
    eventually("the backend receives the base path", async || {
        let Ok(answer) = client::get(lb.http, "/x").await else { return false };
        answer.status == 200 && answer.json()["uri"] == "http://shop.example/base/x"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_pass_both_ways() {
    let (_registry, _peer, lb) = plain_system(100).await;
    let body = "y".repeat(4 * 1024 * 1024);
    let answer = client::post(lb.http, "/", &body).await.unwrap();
    assert_eq!(answer.json()["body_bytes"], body.len());
    let answer = client::get(lb.http, "/big").await.unwrap();
    assert_eq!(answer.body.len(), 8 * 1024 * 1024);
}

#[tokio::test(flavor = "multi_thread")]
async fn announced_trailers_are_forwarded_despite_content_length() {
    let (_registry, _peer, lb) = plain_system(100).await;
    for announcement in ["x-content-type: application/grpc+proto", "x-trailer: grpc-status"] {
        let request =
            format!("GET /counted HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{announcement}\r\n\r\n");
        let answer = client::raw(lb.http, request.as_bytes()).await;
        assert!(answer.ends_with("\r\n4\r\npart\r\n0\r\ngrpc-status: 0\r\n\r\n"), "{answer}");
        assert!(!answer.contains("content-length"), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trailers_pass_both_ways() {
    let (_registry, _peer, lb) = plain_system(100).await;
    let answer =
        client::raw(lb.http, b"GET /trailers HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    assert!(answer.contains("\r\n4\r\npart\r\n0\r\n") && answer.ends_with("\r\n\r\n"), "{answer}");
    let details = format!("\r\ngrpc-status-details-bin: {}\r\n", "d".repeat(10_000));
    for trailer in ["\r\ngrpc-status: 0\r\n", "\r\nx-request-id: r1\r\n", &details] {
        assert!(answer.contains(trailer), "{answer}");
    }
    let request = b"POST /up HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n\
                    3\r\nabc\r\n0\r\nx-sum: 7\r\n\r\n";
    let answer = client::raw(lb.http, request).await;
    assert!(
        answer.contains(r#""body_bytes":3"#) && answer.contains(r#""trailers":[["x-sum","7"]]"#),
        "{answer}"
    );
    let answer =
        client::raw(lb.http, b"GET /grpc-error HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    assert!(answer.contains("grpc-status: 5\r\n") && answer.contains("content-length: 0\r\n"), "{answer}");
}

/// Sends `request` over HTTP/2, with `data` and then an `x-sum` trailer. Returns the response's body and trailers.
async fn call(
    lb: &Balancer,
    request: Request<()>,
    data: Bytes,
) -> Result<(Vec<u8>, Option<HeaderMap>), h2::Error> {
    let (sender, connection) = h2::client::handshake(TcpStream::connect(lb.http).await.unwrap()).await?;
    tokio::spawn(async move { drop(connection.await) });
    let (response, mut stream) = sender.ready().await?.send_request(request, false)?;
    if !data.is_empty() {
        stream.send_data(data, false)?;
    }
    stream.send_trailers(HeaderMap::from_iter([("x-sum".parse().unwrap(), 7.into())]))?;
    let (mut body, mut bytes) = (response.await?.into_body(), Vec::new());
    while let Some(data) = body.data().await {
        bytes.extend_from_slice(&data?);
    }
    Ok((bytes, body.trailers().await?))
}

/// The largest body exceeds the endpoint's window, so its trailers have to wait behind it.
#[tokio::test(flavor = "multi_thread")]
async fn request_trailers_follow_a_body_of_any_size() {
    let (_registry, _peer, lb) = plain_system(100).await;
    for size in [0, 1, 16 * 1024, 16 * 1024 + 1, 1024 * 1024] {
        let data = "y".repeat(size);
        let chunk = if size == 0 { String::new() } else { format!("{size:x}\r\n{data}\r\n") };
        let head = "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n";
        let from_http1 = client::raw(lb.http, format!("{head}{chunk}0\r\nx-sum: 7\r\n\r\n").as_bytes()).await;
        let request = Request::post("http://a/").body(()).unwrap();
        let from_http2 = String::from_utf8(call(&lb, request, data.into()).await.unwrap().0).unwrap();
        for answer in [from_http1, from_http2] {
            assert!(answer.contains(&format!("\"body_bytes\":{size},")), "{size}: {answer}");
            assert!(answer.contains(r#""trailers":[["x-sum","7"]]"#), "{size}: {answer}");
        }
    }
}

/// A trailer that could change the framing aborts the response.
#[tokio::test(flavor = "multi_thread")]
async fn response_trailers_are_validated_and_forwarded_even_without_data() {
    let (_registry, _peer, lb) = plain_system(100).await;
    for (body, chunk) in [("", ""), ("part", "4\r\npart\r\n")] {
        for (name, is_valid) in [("grpc-status", true), ("content_length", false)] {
            let fields = format!("connection: close\r\nx-body: {body}\r\nx-trailer: {name}\r\n");
            let request = format!("GET /end-with HTTP/1.1\r\nhost: a\r\n{fields}\r\n");
            let answer = client::raw(lb.http, request.as_bytes()).await;
            let end = if is_valid { "0\r\ngrpc-status: 7\r\n\r\n" } else { "" };
            assert!(answer.ends_with(&format!("\r\n\r\n{chunk}{end}")), "{name}: {answer}");

            let request = Request::post("http://a/end-with").header("x-body", body).header("x-trailer", name);
            let answer = call(&lb, request.body(()).unwrap(), Bytes::new()).await.ok();
            let trailers = HeaderMap::from_iter([(name.parse().unwrap(), 7.into())]);
            assert_eq!(answer, is_valid.then(|| (body.as_bytes().to_vec(), Some(trailers))), "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn response_heads_are_validated_like_http1_heads() {
    let (_registry, _peer, lb) = plain_system(100).await;
    for (name, count, status) in [
        ("content-length", "2", 502),
        ("content-length", "1", 200),
        ("transfer_encoding", "1", 502),
        ("x-many", "90", 200),
        ("x-many", "200", 502),
    ] {
        let request = client::request(Method::POST, "/fields", &[("x-name", name), ("x-count", count)], "");
        let answer = client::send(lb.http, request).await.unwrap();
        assert_eq!(answer.status, status, "{count} of {name}: {}", answer.text());
    }
}

/// The retry must neither lose the end of the body nor read the pipelined request as more of it.
#[tokio::test(flavor = "multi_thread")]
async fn refused_chunked_request_is_retried_with_its_trailers() {
    for (chunks, size) in [("", 0), ("1\r\na\r\n2\r\nbc\r\n", 3)] {
        let (_registry, peer, lb) = plain_system(100).await;
        let requests = format!(
            "POST /refuse-once HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n{chunks}0\r\nx-sum: 7\r\n\r\n\
             GET /next HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n"
        );
        let answers = client::raw(lb.http, requests.as_bytes()).await;
        let answers: Vec<&str> = answers.split("HTTP/1.1 200 ").collect();
        let ["", first, second] = answers[..] else { panic!("{answers:?}") };
        assert!(first.contains(&format!("\"body_bytes\":{size},")), "{first}");
        assert!(first.contains(r#""trailers":[["x-sum","7"]]"#), "{first}");
        assert!(second.contains("http://a/next"), "{second}");
        assert_eq!(peer.requests(), 3);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn truncated_request_does_not_look_complete_to_the_endpoint() {
    let (_registry, peer, lb) = plain_system(100).await;
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    let request = b"POST /count-body HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n";
    stream.write_all(request).await.unwrap();
    peer.wait_for_held(1).await;
    stream.shutdown().await.unwrap();
    // The balancer passes a half-close on only after it has seen that the client still reads.
    let _ = tokio::time::timeout(Duration::from_secs(1), stream.read_to_end(&mut Vec::new())).await;
    socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
    drop(stream);
    peer.wait_for_held(0).await;
    assert_eq!(peer.seen.whole_bodies.load(Ordering::SeqCst), 0);
    assert_eq!(client::post(lb.http, "/count-body", "abc").await.unwrap().status, 200);
    assert_eq!(peer.seen.whole_bodies.load(Ordering::SeqCst), 1);
}

/// This includes requests that arrive before the endpoint has sent its stream limit.
#[tokio::test(flavor = "multi_thread")]
async fn exceeding_the_stream_limit_opens_another_connection() {
    let (registry, peer) = (Registry::start().await, H2Backend::start(2).await);
    let url = format!("http://{}", peer.address);
    registry.register_as("g0", &url, &json!({"metadata": {"protocol": "h2c"}}));
    let url = registry.url();
    let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nconnectTimeout: 1m\n");
    let lb = Balancer::spawn(&["--workers", "1"], &config).await;
    lb.wait_for_rotation(&["g0"]).await;
    let silent = peer.seen.handshake_lock.write().await;
    let held: Vec<_> = (0..6).map(|_| tokio::spawn(client::get(lb.http, "/hold"))).collect();
    eventually("all requests are in flight", async || lb.endpoint("g0", "in_flight").await == 6).await;
    drop(silent);
    peer.wait_for_held(6).await;
    assert_eq!(peer.connections(), 3);
    assert_eq!(
        lb.metric("balancer_retries_total{reason=\"unsent\"}").await,
        0.0,
        "no stream should be refused"
    );
    peer.seen.release.add_permits(6);
    for held in held {
        assert_eq!(held.await.unwrap().unwrap().status, 200);
    }
}

/// This includes 100 Continue, for a client that waits for it before sending the body.
#[tokio::test(flavor = "multi_thread")]
async fn interim_responses_reach_http1_and_http2_clients() {
    let (_registry, _peer, lb) = plain_system(100).await;
    let mut client = TcpStream::connect(lb.http).await.unwrap();
    let head = b"PUT /hints HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\nexpect: 100-continue\r\nconnection: close\r\n\r\n";
    client.write_all(head).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"100 Continue\r\n\r\n") {
        assert!(client.read_buf(&mut answer).await.unwrap() > 0, "{}", String::from_utf8_lossy(&answer));
    }
    client.write_all(b"hello").await.unwrap();
    client.read_to_end(&mut answer).await.unwrap();
    let answer = String::from_utf8(answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 103 ") && answer.contains("\r\nlink: </a>\r\n\r\n"), "{answer}");
    assert!(
        answer.contains("\r\n\r\nHTTP/1.1 200 OK\r\n") && answer.contains("\"body_bytes\":5"),
        "{answer}"
    );

    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(async move { drop(connection.await) });
    let request = Request::put("http://a/hints").header("expect", "100-continue").body(()).unwrap();
    let (mut response, mut body) = sender.ready().await.unwrap().send_request(request, false).unwrap();
    for status in [103, 100] {
        let interim = poll_fn(|cx| response.poll_informational(cx))
            .await
            .expect("the interim response should be forwarded")
            .unwrap();
        assert_eq!(interim.status(), status);
        assert_eq!(interim.headers().contains_key("link"), status == 103);
    }
    body.send_data(Bytes::from_static(b"hello"), true).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
}

/// The h2 crate treats too many buffered small frames as a flood and closes the connection.
#[tokio::test(flavor = "multi_thread")]
async fn client_that_does_not_read_small_messages_does_not_affect_others() {
    let (_registry, peer, lb) = plain_system(100).await;
    // The kernel sizes its buffers by segment size. With the loopback MSS it would buffer megabytes of 3-byte messages.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket2::SockRef::from(&socket).set_tcp_mss(536).unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut unread = socket.connect(lb.http).await.unwrap();
    unread.write_all(b"GET /drip HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let (drips, last) = (&peer.seen.drips, Mutex::new((0, Instant::now())));
    eventually("backpressure stops the backend", async || {
        let (now, mut last) = (drips.load(Ordering::SeqCst), last.lock().unwrap());
        if now != last.0 {
            *last = (now, Instant::now());
        }
        now > 0 && last.1.elapsed() > Duration::from_millis(500)
    })
    .await;
    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    assert_eq!(peer.connections(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn client_disconnect_cancels_only_its_own_stream() {
    let (_registry, peer, lb) = plain_system(100).await;
    let stays = tokio::spawn(client::get(lb.http, "/hold"));
    peer.wait_for_held(1).await;
    let mut leaves = TcpStream::connect(lb.http).await.unwrap();
    leaves.write_all(b"GET /hold HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    peer.wait_for_held(2).await;
    drop(leaves);
    peer.wait_for_held(1).await;
    assert_eq!(peer.seen.resets.load(Ordering::SeqCst), 1);
    peer.seen.release.add_permits(1);
    assert_eq!(stays.await.unwrap().unwrap().status, 200);
    assert_eq!(peer.connections(), 1);
    // The disconnect does not count as an endpoint failure.
    assert_eq!(lb.endpoint("g0", "state").await, "up");
}

/// The endpoint never opens its flow-control window, either before or after it starts the response.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn stream_is_reset_when_the_endpoint_does_not_read_the_request() {
    let (registry, peer) = (Registry::start().await, H2Backend::start(100).await);
    registry.register_as(
        "g0",
        &format!("http://{}", peer.address),
        &json!({"metadata": {"protocol": "h2c"}}),
    );
    let url = registry.url();
    let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nbodyIdleTimeout: 3s\n");
    let lb = Balancer::spawn(&["--workers", "1"], &config).await;
    lb.wait_for_rotation(&["g0"]).await;
    let length = 8 * 1024 * 1024;
    for (resets, path) in [(1, "/hold"), (2, "/begin")] {
        let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n");
        let (mut answer, mut request) = TcpStream::connect(lb.http).await.unwrap().into_split();
        let sending = tokio::spawn(async move {
            request.write_all(head.as_bytes()).await.unwrap();
            // The balancer closes the connection before reading the whole body.
            let _ = request.write_all(&vec![b'x'; length]).await;
        });
        let mut first = [0; 12];
        answer.read_exact(&mut first).await.expect("a response should start");
        let begins: &[u8] = if path == "/hold" { b"HTTP/1.1 504" } else { b"HTTP/1.1 200" };
        assert_eq!(first, begins);
        eventually("the stream is reset", async || peer.seen.resets.load(Ordering::SeqCst) == resets).await;
        peer.wait_for_held(0).await;
        drop(answer);
        sending.abort();
    }
    assert_eq!((peer.connections(), client::get(lb.http, "/").await.unwrap().status), (1, 200));
}

/// A stream with a complete response must not be reset, because servers close connections that have many resets.
#[tokio::test(flavor = "multi_thread")]
async fn stream_that_ends_after_its_body_is_not_reset() {
    let (_registry, peer, lb) = plain_system(100).await;
    for n in 1..4 {
        let answer = client::get(lb.http, "/late-end").await.unwrap();
        assert_eq!((answer.status, answer.text().as_str()), (200, "late"));
        peer.seen.release.add_permits(1);
        eventually("the stream ends", async || peer.seen.ends.load(Ordering::SeqCst) == n).await;
    }
    assert_eq!(peer.seen.resets.load(Ordering::SeqCst), 0);
}

/// HTTP/1 accepts characters that RFC 3986 requires to be percent-encoded. HTTP/2 does not.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_http2_targets_are_encoded_and_invalid_hosts_rejected() {
    let (_registry, peer, lb) = plain_system(100).await;
    for (target, encoded) in [
        ("/a<b>?q=\"`", "/a%3Cb%3E?q=%22%60"),
        ("/{a|b}^\\?<>", "/%7Ba%7Cb%7D%5E%5C?%3C%3E"),
        ("/a[]'%3C?a[]=~", "/a[]'%3C?a[]=~"),
    ] {
        let request = format!("GET {target} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        let answer = client::raw(lb.http, request.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 200 "), "{target}: {answer}");
        assert!(answer.contains(&format!("\"uri\":\"http://a{encoded}\"")), "{target}: {answer}");
    }
    let asked = peer.requests();
    // Once encoded, the last target exceeds the length limit of the HTTP/2 library.
    let long = format!("/{}", "<".repeat(22_000));
    for (target, host) in
        [("/", "%61.example"), ("/", "a<b"), ("/", "a\"b"), ("/", "[:::::::::]"), (long.as_str(), "a")]
    {
        let request = format!("GET {target} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        let answer = client::raw(lb.http, request.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 400 "), "{host}: {answer}");
    }
    assert_eq!(peer.requests(), asked);
    assert!(lb.metrics().await.contains("balancer_retries_total{reason=\"unsent\"} 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn post_is_retried_only_after_refused_stream() {
    for speaks_http2 in [false, true] {
        let (_registry, peer, lb) = plain_system(100).await;
        let mut sender = http2::connect(lb.http).await;
        let mut post = async |path: &str| match speaks_http2 {
            true => http2::send(&mut sender, Method::POST, path, "one book").await,
            false => client::post(lb.http, path, "one book").await.unwrap(),
        };
        let answer = post("/refuse-once").await;
        assert_eq!((answer.status, peer.requests()), (200, 2), "{}", answer.text());
        assert_eq!(answer.json()["body_bytes"], 8);
        let answer = post("/fail").await;
        assert_eq!((answer.status, peer.requests()), (502, 3), "{}", answer.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_streams_do_not_eject_the_endpoint() {
    let (_registry, _peer, lb) = plain_system(100).await;
    for _ in 0..10 {
        let answer = client::post(lb.http, "/refuse", "one book").await.unwrap();
        let text = answer.text();
        assert_eq!((answer.status, &*text), (502, "Bad gateway: backend g0 refused the stream"));
    }
    assert_eq!(lb.endpoint("g0", "state").await, "up");
}

/// A truncated body must not look complete.
#[tokio::test(flavor = "multi_thread")]
async fn upstream_reset_aborts_the_response() {
    let (_registry, peer, lb) = plain_system(100).await;
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    stream.write_all(b"GET /cut HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"begins\r\n") {
        assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "{}", String::from_utf8_lossy(&bytes));
    }
    peer.seen.release.add_permits(1);
    let rest = bytes.len();
    // The connection is reset or closed without the final chunk.
    let _ = stream.read_to_end(&mut bytes).await;
    assert_eq!(String::from_utf8_lossy(&bytes[rest..]), "");
}

/// The server sends GOAWAY and finishes its open streams. No request fails, including non-idempotent ones.
#[tokio::test(flavor = "multi_thread")]
async fn upstream_goaway_fails_no_request() {
    let (_registry, peer, lb) = plain_system(100).await;
    let ending = async {
        for _ in 0..20 {
            let before = peer.requests();
            eventually("more requests arrive", async || peer.requests() > before + 5).await;
            peer.seen.shutdown.notify_waiters();
        }
    };
    let asking = async {
        loop {
            let answer = client::post(lb.http, "/x", "").await.expect("a response");
            assert_eq!(answer.status, 200, "after {}: {}", peer.requests(), answer.text());
        }
    };
    tokio::select! {
        () = ending => {}
        () = asking => {}
    }
    assert!(peer.connections() > 10, "{} connections", peer.connections());
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_fail_over_from_a_dead_endpoint() {
    let (registry, peer, lb) = plain_system(100).await;
    let other = H2Backend::start(100).await;
    let url = format!("http://{}", other.address);
    registry.register_as("g1", &url, &json!({"metadata": {"protocol": "h2c"}}));
    lb.wait_for_rotation(&["g0", "g1"]).await;
    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    drop(peer);
    for _ in 0..50 {
        let answer = client::get(lb.http, "/").await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

/// `g0` supports only HTTP/2 and has no protocol metadata. `b0` supports both protocols and registers as `http1`.
#[tokio::test(flavor = "multi_thread")]
async fn instance_metadata_overrides_the_configured_protocol() {
    let (registry, peer, backend) =
        (Registry::start().await, H2Backend::start(100).await, Backend::start("b0"));
    registry.register("g0", &format!("http://{}", peer.address));
    registry.register_as("b0", &backend.url(), &json!({"metadata": {"protocol": "http1"}}));
    let config = |protocols: &str| {
        let url = registry.url();
        format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nprotocols: {protocols}\n")
    };
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("config.yaml");
    let lb = Balancer::spawn_in(dir, &[], &config("{web: h2c}")).await;
    let both = &["b0", "g0"][..];
    for (protocols, ids) in [("{web: h2c}", both), ("{}", &["b0"]), ("{'*': h2c}", both)] {
        std::fs::write(&file, config(protocols)).unwrap();
        let reload = client::request(Method::POST, "/v1/reload", &[], "");
        assert_eq!(client::send(lb.admin, reload).await.unwrap().status, 200);
        lb.wait_for_rotation(ids).await;
        for _ in 0..4 {
            let answer = client::get(lb.http, "/x").await.unwrap().json();
            // Over HTTP/2, the target that `b0` echoes would include the host.
            assert!(answer["target"] == "/x" || answer["uri"].is_string(), "{answer}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn grpc_instance_gets_grpc_health_checks() {
    let (reporter, service) = tonic_health::server::health_reporter();
    reporter.set_service_status("shop.Cart", tonic_health::ServingStatus::Serving).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let server = tonic::transport::Server::builder().add_service(service);
    let incoming = tonic::transport::server::TcpIncoming::from(listener);
    let _server =
        tokio_util::task::AbortOnDropHandle::new(tokio::spawn(server.serve_with_incoming(incoming)));
    let registry = Registry::start().await;
    let metadata = json!({"protocol": "GRPC", "health-check-service": "shop.Cart"});
    registry.register_as("cart", &url, &json!({"metadata": metadata}));
    let lb = Balancer::start(&registry, &[]).await;
    lb.wait_for_rotation(&["cart"]).await;
    reporter.set_service_status("shop.Cart", tonic_health::ServingStatus::NotServing).await;
    lb.wait_for_rotation(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_that_authenticates_its_connection_gets_a_private_one() {
    let (_registry, peer, lb) = plain_system(100).await;
    let mut users = Vec::new();
    for connections in 1..=2 {
        let mut user = client::Client::connect(lb.http).await.unwrap();
        let login = client::request(Method::GET, "/", &[("authorization", "Negotiate ticket")], "");
        assert_eq!(user.send(login).await.unwrap().status, 200);
        assert_eq!(user.get("/").await.unwrap().status, 200);
        assert_eq!(peer.connections(), connections);
        users.push(user);
    }
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    assert_eq!(peer.connections(), 3);
}
