//! Tests of head conversion and frame credits, and of unresponsive clients on a paused clock.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use expect_test::{Expect, expect};
use h2::Reason;
use http::{HeaderMap, Request, StatusCode};
use tokio::io::AsyncReadExt;
use tokio::task::LocalSet;
use tokio::time::{interval, timeout};
use tokio_util::sync::CancellationToken;

use super::frames::{ConnectionError, Frames};
use super::{Peer, heads, serve};
use crate::config::{DebugHeaders, Limits};
use crate::grpc;
use crate::http::body_store::BodyStore;
use crate::http::worker::{Shared, Worker};
use crate::picker::{Queue, Settings, Strategy};
use crate::policy::PasswordChecker;
use crate::pool::{Address, Endpoint, Entry, HealthStatus, Pool};
use crate::report;
use crate::route::{self, Routes};
use crate::table::Table;
use crate::telemetry::exposition::Exposition;
use crate::telemetry::metrics::Metrics;

fn check(request: http::request::Builder, is_over: bool, expected: Expect) {
    let (parts, ()) = request.body(()).unwrap().into_parts();
    let mut read = balancer_http1::Request::default();
    let text = match heads::read(&parts, is_over, &mut read) {
        Ok(()) => {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let fields = read.fields.iter().map(|f| format!("{}: {}\n", text(f.text), text(f.value)));
            format!("{} {} {:?}\n{}", read.method, read.target(), read.framing, fields.collect::<String>())
        }
        Err(why) => format!("{} {why}\n", why.status()),
    };
    expected.assert_eq(&text);
}

#[test]
fn http2_head_converts_to_http1() {
    let uri = "http://shop.example:81/a?q=1";
    check(
        Request::get(uri).header("cookie", "a=1").header("x-a", "1").header("cookie", "b=2"),
        true,
        expect![[r#"
            GET /a?q=1 Empty
            host: shop.example:81
            x-a: 1
            cookie: a=1; b=2
        "#]],
    );
    check(
        Request::post(uri).header("host", "SHOP.example:81").header("te", "trailers"),
        false,
        expect![[r#"
            POST /a?q=1 Chunked
            host: shop.example:81
            te: trailers
            transfer-encoding: chunked
        "#]],
    );
    check(
        Request::post("/").header("host", "a").header("content-length", "3"),
        false,
        expect![[r#"
            POST / Length(3)
            host: a
            content-length: 3
        "#]],
    );
    check(
        Request::connect("other:443"),
        true,
        expect![[r#"
            CONNECT other:443 Empty
            host: other:443
        "#]],
    );
}

#[test]
fn ambiguous_heads_are_rejected() {
    let two = || {
        expect![[r#"
            400 Bad Request :authority and Host name different hosts
        "#]]
    };
    check(Request::get("http://a/").header("host", "b"), true, two());
    check(Request::get("http://a/").header("host", "a").header("host", "b"), true, two());
    let field = || {
        expect![[r#"
            400 Bad Request connection-specific header is not allowed in HTTP/2
        "#]]
    };
    for name in ["connection", "keep-alive", "transfer-encoding", "upgrade", "proxy-connection"] {
        check(Request::get("http://a/").header(name, "x"), true, field());
    }
    check(
        Request::get("http://a/").header("te", "gzip"),
        true,
        expect![[r#"
            400 Bad Request unsupported TE
        "#]],
    );
}

#[test]
fn request_trailers_are_validated() {
    let trailers = HeaderMap::from_iter([("x-sum".parse().unwrap(), "7".parse().unwrap())]);
    assert_eq!(heads::check_trailers(&trailers), Ok(()));
    for name in ["content-length", "x_forwarded_for"] {
        let trailers = HeaderMap::from_iter([(name.parse().unwrap(), "7".parse().unwrap())]);
        assert!(heads::check_trailers(&trailers).is_err(), "{name} must be rejected in trailers");
    }
}

/// Builds a frame with a zero-filled payload.
fn frame(kind: u8, flags: u8, payload: usize) -> Vec<u8> {
    let len = (payload as u32).to_be_bytes();
    let mut bytes = vec![len[1], len[2], len[3], kind, flags, 0, 0, 0, 1];
    bytes.resize(9 + payload, 0);
    bytes
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Returns how many copies of `frame`, each split at `cut`, are accepted in one burst. Stops at 10,000.
fn allowed(frame: &[u8], cut: usize) -> usize {
    let now = Instant::now();
    let mut frames = Frames::new(now);
    frames.received(PREFACE, now).unwrap();
    (0..10_000)
        .take_while(|_| {
            let (a, b) = frame.split_at(cut.min(frame.len()));
            frames.received(a, now).and_then(|()| frames.received(b, now)).is_ok()
        })
        .count()
}

#[test]
fn control_and_empty_frames_cost_credits() {
    for cut in [0, 1, 5, 9, 10] {
        for (kind, flags, payload) in [
            (6, 0, 8),
            (4, 0, 0),
            (4, 0, 6),
            (2, 0, 5),
            (3, 0, 4),
            (8, 0, 4),
            (0, 0, 0),
            (0, 8, 200),
            (99, 0, 1),
        ] {
            assert_eq!(allowed(&frame(kind, flags, payload), cut), 2000, "{kind} {flags} {payload} {cut}");
        }
        for (kind, flags, payload) in [(0, 0, 1), (0, 1, 0), (0, 8, 300), (1, 4, 20), (9, 4, 20)] {
            assert_eq!(allowed(&frame(kind, flags, payload), cut), 10_000, "{kind} {flags} {payload} {cut}");
        }
    }
}

#[test]
fn credits_accrue_with_time_and_sent_data() {
    let now = Instant::now();
    let mut frames = Frames::new(now);
    let ping = frame(6, 0, 8);
    frames.received(&[PREFACE, &ping.repeat(2000)].concat(), now).unwrap();
    let later = now + Duration::from_secs(1);
    frames.received(&ping.repeat(200), later).unwrap();
    frames.sent(64 * 100, 0);
    frames.received(&ping.repeat(100), later).unwrap();
    // Each piece pays for one PING and two window updates.
    frames.sent(0, 100);
    frames.received(&ping.repeat(300), later).unwrap();
    assert_eq!(frames.received(&ping, later), Err(ConnectionError::Flood));
}

#[test]
fn invalid_frame_gets_its_error_code_at_any_split() {
    // The second of two settings: INITIAL_WINDOW_SIZE of 2^31.
    let mut settings = frame(4, 0, 12);
    settings[15..].copy_from_slice(&[0, 4, 0x80, 0, 0, 0]);
    let sizes = [(2, 0, 4), (3, 0, 3), (4, 0, 5), (4, 1, 6), (6, 0, 7), (7, 0, 7), (8, 0, 3)];
    let sizes = sizes.map(|(kind, flags, payload)| (frame(kind, flags, payload), Reason::FRAME_SIZE_ERROR));
    for (broken, reason) in sizes.into_iter().chain([(settings, Reason::FLOW_CONTROL_ERROR)]) {
        let all = [PREFACE, &frame(4, 0, 6), &broken].concat();
        for cut in 0..all.len() {
            let now = Instant::now();
            let mut frames = Frames::new(now);
            let result = frames.received(&all[..cut], now).and_then(|()| frames.received(&all[cut..], now));
            assert_eq!(result, Err(ConnectionError::Broken(reason)), "{broken:?} {cut}");
        }
    }
}

#[test]
fn local_reply_maps_to_grpc_status() {
    for (status, code) in
        [(503, "14"), (502, "14"), (504, "4"), (408, "4"), (400, "13"), (431, "8"), (405, "2")]
    {
        let head = http::Response::builder()
            .status(status)
            .header("content-type", "text/plain")
            .header("content-length", "3")
            .header("x-request-id", "7");
        let head = grpc::trailers_only(head.body(()).unwrap(), "50 % of “it”\n".as_bytes());
        let fields = ["grpc-status", "grpc-message", "content-type", "x-request-id"];
        let got = fields.map(|name| head.headers()[name].to_str().unwrap());
        assert_eq!(got, [code, "50 %25 of %E2%80%9Cit%E2%80%9D%0A", "application/grpc", "7"]);
        assert_eq!((head.status(), head.headers().get("content-length")), (StatusCode::OK, None));
    }
}

#[test]
fn grpc_calls_are_detected_by_content_type() {
    let is_call = |kind: &str| {
        let mut request = balancer_http1::Request::default();
        let head = format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-type: {kind}\r\n\r\n");
        request.parse(head.as_bytes()).unwrap();
        grpc::is_call(&request.fields)
    };
    let yes = ["application/grpc", "application/grpc+proto", "application/grpc;charset=utf-8"];
    assert!(yes.iter().all(|kind| is_call(kind)));
    assert!(!["application/grpc-web", "application/json", "text/plain"].iter().any(|kind| is_call(kind)));
}

/// Size of the metrics response: two frames, which fit in the initial flow control windows.
const SCRAPE_BYTES: usize = 30_000;

/// Creates a worker with `table` and no access log or tracer.
fn worker(table: Table) -> Rc<Worker> {
    let metrics = Arc::new(Metrics::new());
    let (reporter, _) = report::channel(metrics.reports_dropped.clone());
    Rc::new(Worker::new(&Shared {
        readiness: Arc::default(),
        suspensions: Arc::default(),
        io_uring: false,
        bodies: BodyStore::new(Default::default(), metrics.buffered_bytes.clone()),
        open: CancellationToken::new(),
        table: Arc::new(ArcSwap::from_pointee(table)),
        pending_queue: Arc::default(),
        passwords: Arc::new(PasswordChecker::new(1)),
        limits: Limits::default(),
        reporter,
        metrics,
        exposition: Exposition::new(|| "x".repeat(SCRAPE_BYTES)),
        debug_config: DebugHeaders::default(),
        age: Arc::new(|| None),
        automatic: Arc::default(),
        access: None,
        tracer: None,
    }))
}

/// The start of a connection: the preface, SETTINGS, and a GET for `/` on host `a`.
const GET_ROOT: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
                      \0\0\0\x04\0\0\0\0\0\
                      \0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x41\x01a";

/// The only endpoint is busy, so the request stays queued until the connection closes.
#[tokio::test(start_paused = true)]
async fn unanswered_ping_closes_connection_and_cancels_request() {
    let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
    let endpoint = Arc::new(Endpoint::new(1, "busy", "web", address));
    let _held = endpoint.begin();
    let entry = Entry::new(endpoint, 100, HealthStatus::Up, String::new());
    let queue = Queue { size: 1, timeout: Duration::from_secs(3600) };
    let load_balancing = Settings { requests_max: 1, queue, ..Strategy::RoundRobin.into() };
    let routes = Arc::new(Routes::catch_all(load_balancing, route::Limits::default()));
    let pools = [Arc::new(Pool::new(1, vec![entry]))].into_iter().collect();
    let worker = worker(Table { pools, ..Table::without_pools(routes) });
    let (_silent, stream) = tokio::io::duplex(64 * 1024);
    let peer = Peer { address: "192.0.2.1".into(), scheme: "http", listener: Default::default() };
    let silence = async {
        let mut served = Box::pin(serve(worker.clone(), stream, GET_ROOT.to_vec(), peer));
        let early = timeout(Duration::from_secs(39), &mut served).await;
        assert!(
            early.is_err() && worker.pending_queue.waiting() == 1,
            "the PING is sent after 20 s and times out after another 20 s"
        );
        timeout(Duration::from_secs(20), served).await.expect("the connection should close");
        worker.tasks.close();
        timeout(Duration::from_secs(1), worker.tasks.wait()).await.expect("the request should be cancelled");
        assert_eq!(worker.pending_queue.waiting(), 0);
    };
    LocalSet::new().run_until(silence).await;
}

/// Like `GET_ROOT`, for `/metrics`.
const GET_METRICS: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
                         \0\0\0\x04\0\0\0\0\0\
                         \0\0\x0f\x01\x05\0\0\0\x01\x82\x86\x04\x08/metrics\x41\x01a";

/// A client with large windows sends nothing for minutes, and a PING is queued behind the data that it has not read
/// yet.
#[tokio::test(start_paused = true)]
async fn slow_reader_is_not_disconnected() {
    let worker = worker(Table::default());
    let (mut client, stream) = tokio::io::duplex(1024);
    let peer = Peer { address: "127.0.0.1".into(), scheme: "http", listener: Default::default() };
    let reading = async {
        let (mut ticks, mut bytes, mut taken) = (interval(Duration::from_secs(5)), [0; 1024], 0);
        // This takes more than a minute.
        while taken < SCRAPE_BYTES / 2 {
            ticks.tick().await;
            taken += client.read(&mut bytes).await.unwrap();
        }
    };
    let both = async {
        tokio::select! {
            () = reading => {}
            _ = serve(worker, stream, GET_METRICS.to_vec(), peer) => panic!("the slow client was disconnected"),
        }
    };
    LocalSet::new().run_until(both).await;
}
