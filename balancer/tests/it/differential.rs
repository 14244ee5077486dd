//! Compares what a client and a backend see through the balancer with what they see on a direct connection, for each pair
//! of HTTP/1 and HTTP/2. The tests after the comparison cover streams that have no direct counterpart.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{SinkExt, StreamExt};
use h2::Reason;
use http::Request;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::sync::{Barrier, mpsc};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::cases::{CASES, Pairs};
use self::peer::Step::{self, *};
use self::peer::Version::{self, Http1, Http2};
use self::peer::{MIB, Peer};
use crate::balancer::{Balancer, eventually, system_with};
use crate::client::{self, TIMEOUT};
use crate::registry::Registry;

mod cases;
mod peer;

const SETTINGS: &str = "
routes:
  - {service: '*', bufferRequests: false}
  - match: {path: /quiet}
    service: '*'
    bufferRequests: false
    timeouts: {response: 200ms, bodyIdle: 200ms}
  - {match: {path: /401}, respond: {status: 401}}
  - {match: {path: /403}, respond: {status: 403}}
  - match: {path: /limited}
    service: '*'
    timeouts: {total: 1s}
";

/// What the client and the backend have received.
type Seen = (Vec<String>, Vec<String>);

/// Backends that follow scripts.
struct Backends {
    addresses: Vec<SocketAddr>,
    requests: mpsc::UnboundedReceiver<Peer>,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl Backends {
    async fn start(version: Version, count: usize, has_websockets: bool) -> Backends {
        let (sender, requests) = mpsc::unbounded_channel();
        let started =
            join_all((0..count).map(|_| peer::listen(version, has_websockets, sender.clone()))).await;
        let (addresses, _tasks) = started.into_iter().unzip();
        Backends { addresses, requests, _tasks }
    }

    /// Starts a balancer in front of the backends, which are named `b0`, `b1` and so on.
    async fn balance(&self, version: Version, settings: &str) -> (Registry, Balancer) {
        let (registry, _, lb) = system_with(0, &format!("workers: 1\n{settings}")).await;
        let metadata =
            json!({"protocol": if version == Http2 { "h2c" } else { "http1" }, "health-check": "tcp"});
        let ids = &["b0", "b1"][..self.addresses.len()];
        for (id, address) in ids.iter().zip(&self.addresses) {
            registry.register_as(id, &format!("http://{address}"), &json!({ "metadata": metadata }));
        }
        lb.wait_for_rotation(ids).await;
        (registry, lb)
    }

    /// Runs both scripts, with a client that connects to `address`.
    async fn exchange(
        &mut self,
        (version, address): (Version, SocketAddr),
        client: &[Step],
        backend: &[Step],
    ) -> Seen {
        let meeting = Barrier::new(2);
        let client = async { Peer::connect(version, address).await.run(client, &meeting).await };
        let backend = async { self.requests.recv().await.unwrap().run(backend, &meeting).await };
        let seen = timeout(TIMEOUT, async { tokio::join!(client, backend) }).await;
        seen.unwrap_or_else(|_| (vec!["hung".to_owned()], Vec::new()))
    }
}

/// Returns the differences for one pair of protocols.
async fn differences(client: Version, backend: Version) -> Vec<String> {
    let mut backends = Backends::start(backend, 1, false).await;
    let (_registry, lb) = backends.balance(backend, SETTINGS).await;
    let mut found = Vec::new();
    for &(name, pairs, client_steps, backend_steps) in CASES {
        if !matches!(
            (pairs, client, backend),
            (Pairs::All, ..)
                | (Pairs::Http1Only, Http1, Http1)
                | (Pairs::Http2Backend, _, Http2)
                | (Pairs::Http2Only, Http2, Http2)
        ) {
            continue;
        }
        let direct = async |version| {
            let mut backends = Backends::start(version, 1, false).await;
            backends.exchange((version, backends.addresses[0]), client_steps, backend_steps).await
        };
        let (mut got, (for_client, _), (_, for_backend)) = tokio::join!(
            backends.exchange((client, lb.http), client_steps, backend_steps),
            direct(client),
            direct(backend)
        );
        let mut want = (for_client, for_backend);
        assert!(!want.1.is_empty(), "{name}: the scripts hang on a direct connection");
        if client != backend {
            // HTTP/1 has no error codes.
            let lines = [&mut got.0, &mut got.1, &mut want.0, &mut want.1].into_iter().flatten();
            lines.filter(|line| line.starts_with("aborted")).for_each(|line| line.truncate("aborted".len()));
        }
        if got != want {
            found.push(format!("{client:?} to {backend:?}, {name}:\n  proxied {got:?}\n  direct  {want:?}"));
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_see_the_same_as_on_a_direct_connection() {
    let pairs = [(Http1, Http1), (Http1, Http2), (Http2, Http1), (Http2, Http2)];
    let found = join_all(pairs.map(|(client, backend)| differences(client, backend))).await.concat();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn http1_client_that_offers_to_take_trailers_gets_them_after_a_length() {
    let mut backends = Backends::start(Http2, 1, false).await;
    let (_registry, lb) = backends.balance(Http2, "").await;
    let backend = [Head("200\ncontent-length: 4"), Data("down"), Trailers("x-sum: 2")];
    for (head, want) in [
        ("GET /\nte: gzip, trailers", ["200", "down", r#"end ["x-sum: 2"]"#]),
        ("GET /", ["200, content-length: 4", "down", "end []"]),
    ] {
        let client = [OnlyHead(head), ReadHead, ReadToEnd];
        assert_eq!(backends.exchange((Http1, lb.http), &client, &backend).await.0, want);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_calls_that_the_balancer_ends_get_the_matching_status() {
    let mut backends = Backends::start(Http2, 1, false).await;
    let (_registry, lb) = backends.balance(Http2, SETTINGS).await;
    for (head, status) in [
        ("POST /401\ncontent-type: application/grpc", "grpc-status: 16"),
        ("POST /403\ncontent-type: application/grpc", "grpc-status: 7"),
    ] {
        let seen = Peer::connect(Http2, lb.http).await.run(&[Head(head), ReadHead], &Barrier::new(1)).await;
        assert!(seen[0].ends_with(status), "{seen:?}");
    }
    let client = [Head("POST /limited\ncontent-type: application/grpc"), ReadHead, ReadToEnd];
    let (seen, _) =
        backends.exchange((Http2, lb.http), &client, &[Head("200\ncontent-type: application/grpc")]).await;
    assert_eq!(seen[1..], [r#"end ["grpc-status: 4"]"#]);
}

/// A gRPC server resets a call with CANCEL when the client's deadline passes.
#[tokio::test(flavor = "multi_thread")]
async fn expired_grpc_deadlines_do_not_eject_the_backend() {
    let mut backends = Backends::start(Http2, 2, false).await;
    let (_registry, lb) = backends.balance(Http2, "").await;
    let (call, cancel) = (Head("POST /a.B/C\ncontent-type: application/grpc"), Reset(Reason::CANCEL));
    for _ in 0..16 {
        backends.exchange((Http2, lb.http), &[call, ReadHead], &[cancel]).await;
    }
    for _ in 0..16 {
        let backend = [Head("200\ncontent-type: application/grpc"), Meet, cancel];
        backends.exchange((Http2, lb.http), &[call, ReadHead, Meet, ReadToEnd], &backend).await;
    }
    lb.wait_for_rotation(&["b0", "b1"]).await;
    assert_eq!(lb.metric("balancer_ejections_total").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_limit_is_configurable() {
    let mut backends = Backends::start(Http2, 1, false).await;
    let (_registry, lb) = backends.balance(Http2, "maxConcurrentStreams: 150\n").await;
    let (sender, connection) =
        h2::client::handshake(TcpStream::connect(lb.http).await.unwrap()).await.unwrap();
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let mut open = Vec::new();
    for _ in 0..150 {
        let request = Request::post("http://a/a.B/C").header("content-type", "application/grpc").body(());
        let call = sender.clone().ready().await.unwrap().send_request(request.unwrap(), false).unwrap();
        open.push((call, timeout(TIMEOUT, backends.requests.recv()).await.expect("the call should arrive")));
    }
    assert_eq!(sender.current_max_send_streams(), 150);
    eventually("the limit is logged", async || lb.log().contains("maxConcurrentStreams")).await;
    // Browsers open a WebSocket on a separate HTTP/1 connection only if this setting is absent.
    assert!(!sender.is_extended_connect_protocol_enabled());
}

/// The backend's window takes 4 MiB, and the balancer's widened window 2 MiB. The case "upload from a distance"
/// checks that the window widens.
#[tokio::test(flavor = "multi_thread")]
async fn distant_upload_stops_when_the_backend_does_not_read() {
    let backends = Backends::start(Http2, 1, false).await;
    let (_registry, lb) = backends.balance(Http2, "").await;
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let handshake =
        h2::client::Builder::new().max_send_buffer_size(2 * MIB).handshake::<_, bytes::Bytes>(stream);
    let (sender, connection) = handshake.await.unwrap();
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let request = Request::post("http://a/").body(()).unwrap();
    let (_response, mut body) = sender.clone().ready().await.unwrap().send_request(request, false).unwrap();
    let (mut sent, mut stalled, deadline) = (0, 0, tokio::time::Instant::now() + TIMEOUT);
    while sent <= 4 * MIB || stalled < 10 {
        assert!(tokio::time::Instant::now() < deadline, "the balancer accepted only {sent} bytes");
        body.reserve_capacity(2 * MIB);
        // One simulated round trip.
        sleep(Duration::from_millis(60)).await;
        let len = body.capacity();
        if len > 0 {
            body.send_data(vec![0; len].into(), false).unwrap();
            sent += len;
        }
        stalled = if len == 0 { stalled + 1 } else { 0 };
        assert!(sent <= 8 * MIB, "the balancer accepted {sent} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_ends_a_grpc_web_stream() {
    let mut backends = Backends::start(Http1, 1, false).await;
    let (registry, lb) = backends.balance(Http1, "").await;
    let client = [OnlyHead("POST /\ncontent-type: application/grpc-web"), ReadHead, ReadToEnd];
    let backend = [Head("200\ncontent-type: application/grpc-web")];
    let url = format!("http://{}", backends.addresses[0]);
    let drain = async {
        eventually("the stream is open", async || lb.endpoint("b0", "in_flight").await == 1).await;
        registry.drain("b0", &url, "100ms");
    };
    let ((seen, _), ()) = tokio::join!(backends.exchange((Http1, lb.http), &client, &backend), drain);
    assert_eq!(seen[1..], ["aborted"]);
}

/// The key and its digest are the example of RFC 6455 §1.3.
#[tokio::test(flavor = "multi_thread")]
async fn websocket_reaches_a_backend_that_speaks_only_http2() {
    const OPEN: Step = Head(
        "GET /ws?a\nconnection: upgrade\nupgrade: websocket\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\n\
         sec-websocket-version: 13",
    );
    let mut backends = Backends::start(Http2, 1, true).await;
    let (_registry, lb) = backends.balance(Http2, "").await;
    let client = [OPEN, ReadHead, Read(2), Data("up"), End, ReadToEnd];
    let backend = [Head("200\nsec-websocket-protocol: chat"), Data("hi"), ReadToEnd, Data("bye"), End];
    let (client, backend) = backends.exchange((Http1, lb.http), &client, &backend).await;
    let accepted = "101, sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=, sec-websocket-protocol: chat, upgrade: websocket";
    assert_eq!(client, [accepted, "hi", "bye", "end []"]);
    assert_eq!(backend, ["CONNECT /ws?a, :protocol: websocket, sec-websocket-version: 13", "up", "end []"]);
    let refusal = [Head("403\ncontent-length: 2"), Data("no"), End];
    let (client, _) = backends.exchange((Http1, lb.http), &[OPEN, ReadHead, ReadToEnd], &refusal).await;
    assert_eq!(client, ["403, content-length: 2", "no", "end []"]);

    // A backend that has no WebSockets at all gets an ordinary request.
    let mut backends = Backends::start(Http2, 1, false).await;
    let (_registry, lb) = backends.balance(Http2, "").await;
    let (client, backend) = backends.exchange((Http1, lb.http), &[OPEN, ReadHead], &[OnlyHead("204")]).await;
    assert!(client == ["204"] && backend[0].starts_with("GET /ws?a, "), "{client:?} {backend:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn websocket_uses_http1_if_an_http2_backend_needs_that() {
    let (_registry, _backends, lb) = system_with(1, "workers: 1\nprotocols: {'*': h2c}\n").await;
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async("ws://a/ws", stream).await.unwrap();
    socket.send("hello".into()).await.unwrap();
    let reply = timeout(TIMEOUT, socket.next()).await.unwrap().unwrap().unwrap();
    assert!(reply.to_text().unwrap().contains("hello"), "{reply}");
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
}
