//! Routes with `bufferRequests: true`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Method;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually, wrapped_command};
use crate::client::{self, Client, TIMEOUT, request};
use crate::registry_routes::System;
use crate::scripted::{self, Connection, ScriptedBackend};
use crate::{http2, site};

const ROUTE: &str = "routes: [{ service: web, bufferRequests: true }]";
pub const CHUNKED: &str = "transfer-encoding: chunked";

/// Returns a text in which every misplaced part is noticed.
pub fn text(length: usize) -> String {
    let mut text: String = (0..=length / 8).map(|n| format!("{n:07} ")).collect();
    text.truncate(length);
    text
}

pub fn chunk(length: usize) -> String {
    format!("{length:x}\r\n{}\r\n", text(length))
}

/// A POST whose body the test sends in parts.
pub struct Upload(pub TcpStream);

impl Upload {
    pub async fn begin(lb: &Balancer, path: &str, headers: &str, body: &str) -> Upload {
        let mut upload = Upload(TcpStream::connect(lb.http).await.unwrap());
        upload
            .send(&format!("POST {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{headers}\r\n\r\n{body}"))
            .await;
        upload
    }

    pub async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    /// Sends `rest`, and returns the response, which must have `status`.
    pub async fn finish(mut self, rest: &str, status: u16) -> String {
        self.send(rest).await;
        let mut response = String::new();
        timeout(TIMEOUT, self.0.read_to_string(&mut response)).await.unwrap().unwrap();
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{response}");
        response
    }
}

/// Waits until the balancer holds `bytes` of bodies and has `files` unlinked files open. Returns their former paths.
pub async fn wait_for_store(lb: &Balancer, bytes: u32, files: usize) -> Vec<String> {
    eventually(&format!("{bytes} bytes and {files} files are stored"), async || {
        let stored = lb.metric("balancer_request_buffer_bytes").await;
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", lb.pid())).unwrap().skip(3);
        let paths = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
        let unlinked: Vec<_> =
            paths.map(|path| path.display().to_string()).filter(|path| path.ends_with("(deleted)")).collect();
        (stored == f64::from(bytes) && unlinked.len() == files).then_some(unlinked)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_arrive_unchanged_in_both_protocols() {
    for protocols in ["", "protocols: { web: h2c }"] {
        let (_registry, _backend, lb) = site::start(&format!("{ROUTE}\n{protocols}")).await;
        let mut http1 = Client::connect(lb.http).await.unwrap();
        let mut http2 = http2::connect(lb.http).await;
        for length in [0, 1, 16_384, 16_385, 131_072, 3_000_001] {
            let body = text(length);
            let response = http1.send(request(Method::POST, "/mirror", &[], &body)).await.unwrap();
            assert!(response.body == body, "HTTP/1, {length} bytes, {protocols}");
            let response =
                http2.send_request(request(Method::POST, "http://shop.example/mirror", &[], &body));
            let echoed = http_body_util::BodyExt::collect(response.await.unwrap()).await.unwrap();
            assert!(echoed.to_bytes() == body, "HTTP/2, {length} bytes, {protocols}");
        }
        wait_for_store(&lb, 0, 0).await;
        assert_eq!(site::admin(&lb, "/v1/routes").await["routes"][0]["options"], json!(["buffer requests"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_is_chosen_after_the_upload() {
    let (registry, old, lb) = site::start(&format!("{ROUTE}\nstateDir: state")).await;
    let upload = Upload::begin(&lb, "/up", "content-length: 50001", &text(50_000)).await;
    let files = wait_for_store(&lb, 50_000, 1).await;
    assert!(files[0].contains("/state/"), "{files:?}");
    assert_eq!(lb.endpoint("b0", "in_flight").await, 0);

    let new = Backend::start("b1");
    registry.register("b1", &new.url());
    registry.deregister("b0");
    lb.wait_for_rotation(&["b1"]).await;
    assert!(upload.finish("!", 200).await.contains(r#""body_bytes":50001"#));
    assert_eq!((old.requests(), new.requests()), (0, 1));
    let line = site::logged(&lb, "path", "/up").await;
    assert_eq!(line["status"], 200);
    assert!(line["buffered_ms"].as_f64() > Some(0.0), "{line}");
    assert!(!lb.metrics().await.contains("\"499\""), "the request is counted once");
}

#[tokio::test(flavor = "multi_thread")]
async fn route_that_changes_during_the_upload_applies() {
    let mut system =
        System::start("registryRoutes: true\npolicies: { office: { allow: [192.0.2.0/24] } }").await;
    system.add("web-1", json!({"version": "v1"})).await;
    system.add("web-2", json!({"version": "v2"})).await;
    for (route, status) in [
        (json!({"version": "v2"}), 200),
        (json!({"policy": "office"}), 403),
        (json!({"match": {"host": "b"}}), 404),
    ] {
        let old = system.store("web", json!({"version": "v1", "bufferRequests": true})).await;
        let upload = Upload::begin(&system.lb, "/", "content-length: 2", "a").await;
        wait_for_store(&system.lb, 1, 0).await;
        system.delete(&old).await;
        let new = system.store("web", route).await;
        site::wait_until_up(&system.lb, "web-2").await;
        upload.finish("b", status).await;
        system.delete(&new).await;
    }
    assert_eq!((system.backends[0].requests(), system.backends[1].requests()), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_bodies_get_a_length_and_can_be_pipelined() {
    let (_registry, _backend, lb) = site::start(ROUTE).await;
    let post = |chunks: &str| format!("POST / HTTP/1.1\r\nhost: a\r\n{CHUNKED}\r\n\r\n{chunks}0\r\n\r\n");
    let last = "GET /last HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let requests = post(&chunk(1000).repeat(100)) + &post("") + &post(&chunk(3)) + last;
    let responses = client::raw(lb.http, requests.as_bytes()).await;
    for length in [100_000, 0, 3] {
        assert!(responses.contains(&format!(r#"["content-length","{length}"]"#)), "{responses}");
    }
    assert!(responses.contains("/last") && !responses.contains("chunked"), "{responses}");
    assert_eq!(http2::post_streamed(lb.http, &["123", "45"]).await.echoed("content-length"), "5");
    Upload::begin(&lb, "/", CHUNKED, &chunk(3)).await.finish("no size\r\n", 400).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_with_trailers_stays_chunked() {
    let (registry, _, lb) = crate::balancer::system_with(0, ROUTE).await;
    registry.register("t", &format!("http://{}", http2::start_trailer_backend().await));
    lb.wait_for_rotation(&["t"]).await;
    let upload = Upload::begin(&lb, "/", CHUNKED, "1\r\na\r\n").await;
    wait_for_store(&lb, 1, 0).await;
    let response = upload.finish("1\r\nb\r\n0\r\nx-check: 1\r\n\r\n", 200).await;
    assert!(response.contains("2\r\nab\r\n0\r\nx-check: 1\r\n\r\n"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn request_is_admitted_once_before_it_gets_100_continue() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("users"), format!("a:{}\n", bcrypt::hash("b", 4).unwrap())).unwrap();
    let settings = "policies: { staff: { basicAuth: { usersFile: users } } }
routes: [{ service: web, bufferRequests: true, policy: staff, rateLimit: { requests: 2, per: 24h } }]";
    let (_registry, backend, lb) = site::start_in(dir, settings).await;
    let headers = "expect: 100-continue\r\ncontent-length: 2";
    Upload::begin(&lb, "/", headers, "").await.finish("", 401).await;

    let mut upload = Upload::begin(&lb, "/", &format!("{headers}\r\nauthorization: Basic YTpi"), "").await;
    let mut interim = [0; 25];
    timeout(TIMEOUT, upload.0.read_exact(&mut interim)).await.unwrap().unwrap();
    assert_eq!((&interim, backend.requests()), (b"HTTP/1.1 100 Continue\r\n\r\n", 0));
    assert!(!upload.finish("ab", 200).await.contains("expect"));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_routes_that_stream_are_not_buffered() {
    let settings = "routes:
- { match: { path: /up }, service: web, bufferRequests: true }
- { match: { path: /stream }, service: web, bufferRequests: false }
- { service: web }";
    let (_registry, backend, lb) = site::start(settings).await;
    for (path, header) in [
        ("/stream", "content-type: text/plain"),
        ("/", "content-type: application/grpc+proto"),
        ("/", "content-type: application/grpc-web-text"),
        ("/", "content-type: application/connect+proto"),
        ("/up", "content-type: application/grpc"),
        ("/up", "content-type: application/grpc-web+proto"),
        ("/up", "content-type: application/connect+json"),
    ] {
        let before = backend.requests();
        let _upload = Upload::begin(&lb, path, &format!("{header}\r\n{CHUNKED}"), &chunk(1)).await;
        eventually(header, async || backend.requests() > before).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn body_above_its_limit_gets_413() {
    let settings = "routes:
- { match: { path: /small }, service: web, bufferRequests: true, maxBodyBytes: 20000 }
- { match: { path: /large }, service: web, bufferRequests: true, maxBodyBytes: 2GiB }
- { service: web, bufferRequests: true }";
    let (_registry, backend, lb) = site::start(settings).await;
    for (path, limit) in [("/small", 20_000), ("/", 100 << 20), ("/large", 1 << 30)] {
        let upload = Upload::begin(&lb, path, &format!("content-length: {}", limit + 1), "").await;
        assert!(upload.finish("", 413).await.contains(&limit.to_string()));
    }
    Upload::begin(&lb, "/small", CHUNKED, &chunk(20_000)).await.finish(&chunk(1), 413).await;
    assert_eq!(backend.requests(), 0);
    Upload::begin(&lb, "/small", CHUNKED, &chunk(20_000)).await.finish("0\r\n\r\n", 200).await;
    wait_for_store(&lb, 0, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_store_gets_503_until_a_client_leaves() {
    let (_registry, backend, lb) =
        site::start(&format!("{ROUTE}\nrequestBuffering: {{ maxTotalBytes: 50000 }}")).await;
    let first = Upload::begin(&lb, "/", CHUNKED, &chunk(40_000)).await;
    wait_for_store(&lb, 40_000, 1).await;
    Upload::begin(&lb, "/", "content-length: 10001", "").await.finish("", 503).await;
    Upload::begin(&lb, "/", CHUNKED, &chunk(10_001)).await.finish("", 503).await;
    assert_eq!(lb.metric("balancer_refused_total{reason=\"buffer_full\"}").await, 2.0);

    drop(first);
    assert_eq!(site::logged(&lb, "reason", "client_left").await["status"], 499);
    wait_for_store(&lb, 0, 0).await;
    assert_eq!(backend.requests(), 0);
    assert_eq!(client::post(lb.http, "/", &text(50_000)).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_http2_stream_frees_its_file() {
    let (_registry, _backend, lb) = site::start(ROUTE).await;
    let (mut sender, connection) =
        h2::client::handshake(TcpStream::connect(lb.http).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let (_response, mut body) =
        sender.send_request(http::Request::post("http://a/").body(()).unwrap(), false).unwrap();
    body.send_data(text(100_000).into(), false).unwrap();
    wait_for_store(&lb, 100_000, 1).await;
    body.send_reset(h2::Reason::CANCEL);
    wait_for_store(&lb, 0, 0).await;
    assert_eq!(site::logged(&lb, "reason", "client_left").await["status"], 499);
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_body_gets_408() {
    for limit in ["requestBuffering: { timeout: 500ms }", "bodyIdleTimeout: 500ms"] {
        let (_registry, backend, lb) = site::start(&format!("{ROUTE}\n{limit}")).await;
        Upload::begin(&lb, "/", CHUNKED, &chunk(20_000)).await.finish("", 408).await;
        assert_eq!(backend.requests(), 0);
        wait_for_store(&lb, 0, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn total_timeout_and_latency_start_after_the_upload() {
    let (_registry, _backend, lb) =
        site::start("routes: [{ service: web, bufferRequests: true, timeouts: { total: 5s } }]").await;
    let upload = Upload::begin(&lb, "/", "content-length: 2", "a").await;
    wait_for_store(&lb, 1, 0).await;
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    upload.finish("b", 200).await;
    eventually("the latency excludes the upload", async || {
        let metrics = lb.metrics().await;
        let sum = metrics.lines().find(|line| line.starts_with("balancer_upstream_seconds_sum"));
        sum.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .is_some_and(|sum| 0.0 < sum && sum < 6.0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_write_keeps_the_body_in_memory_up_to_a_limit() {
    let registry = crate::registry::Registry::start().await;
    let backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    let dir = tempfile::tempdir().unwrap();
    let bodies = dir.path().join("bodies");
    let config = format!(
        "port: 0\nhost: 127.0.0.1\naccessLog: stdout\nserviceRegistryURL: {}\n{ROUTE}\nrequestBuffering: {{ dir: bodies }}",
        registry.url()
    );
    site::assert_refused(dir.path(), &[(&config, "is not a directory")]);
    std::fs::create_dir(&bodies).unwrap();
    // A limit on the size of files makes a write fail partway, as on a full disk.
    let limited =
        wrapped_command(&["sh", "-c", "trap '' XFSZ; ulimit -f 100; exec \"$@\"", "sh"], dir.path());
    let lb = Balancer::spawn_as(limited, dir, &[], &config).await;
    lb.wait_for_rotation(&["b0"]).await;

    // The start of this body is in the file, and the rest is in memory.
    let body = text(300_000);
    let upload = Upload::begin(&lb, "/mirror", "content-length: 300000", &body[..20_000]).await;
    wait_for_store(&lb, 20_000, 1).await;
    assert!(upload.finish(&body[20_000..], 200).await.ends_with(&body));
    wait_for_store(&lb, 0, 0).await;
    // This fails if a file is left. Without the directory, no byte reaches a file.
    std::fs::remove_dir(bodies).unwrap();

    let too_large = "x".repeat((64 << 20) + 1);
    let response =
        Upload::begin(&lb, "/", "content-length: 70000000", &too_large).await.finish("", 503).await;
    assert!(response.contains("cannot store the request body"), "{response}");
    site::logged(&lb, "reason", "buffer_failed").await;
    eventually("the cause is logged", async || lb.log().contains("File too large")).await;
    wait_for_store(&lb, 0, 0).await;
    assert_eq!(backend.requests(), 1);
    assert!(client::post(lb.http, "/mirror", &body).await.unwrap().body == body);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_body_is_sent_again_only_if_the_method_is_idempotent() {
    for (method, status) in [(Method::PUT, 200), (Method::POST, 502)] {
        let has_failed = Arc::new(AtomicBool::new(false));
        let script = move |mut connection: Connection| {
            let has_failed = has_failed.clone();
            async move {
                let Some(_) = connection.head().await else { return };
                let is_retry = has_failed.swap(true, Ordering::SeqCst);
                let mut body = vec![0; if is_retry { 300_000 } else { 100_000 }];
                connection.stream.read_exact(&mut body).await.unwrap();
                if is_retry {
                    connection.respond("200 OK", str::from_utf8(&body).unwrap()).await;
                }
            }
        };
        let (registry, _first, lb) = scripted::system(ROUTE, script.clone()).await;
        let second = ScriptedBackend::start(script).await;
        registry.register("t", &second.url);
        lb.wait_for_rotation(&["s", "t"]).await;
        let response = client::send(lb.http, request(method, "/", &[], &text(300_000))).await.unwrap();
        assert_eq!((response.status, response.body == text(300_000)), (status, status == 200));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn body_in_memory_is_mirrored() {
    let (registry, _backend, lb) =
        site::start("routes: [{ service: web, bufferRequests: true, mirror: { service: shadow } }]").await;
    let shadow = crate::backend::RecordingBackend::start(b"HTTP/1.1 204 No Content\r\n\r\n").await;
    registry.register_as("m", &shadow.url(), &json!({"service": "shadow"}));
    site::wait_until_up(&lb, "m").await;
    assert_eq!(client::post(lb.http, "/large", &text(20_000)).await.unwrap().status, 200);
    Upload::begin(&lb, "/", CHUNKED, "5\r\nhello\r\n").await.finish("0\r\n\r\n", 200).await;
    eventually("the copy arrives", async || shadow.text().contains("\r\n\r\nhello")).await;
    assert!(!shadow.text().contains("/large"));
}
