//! Timeouts and connection limits.

use std::net::TcpStream;
use std::process;
use std::sync::LazyLock;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};

use crate::backend::{Backend, FullBacklog, RecordingBackend};
use crate::balancer::{Balancer, eventually, system_with, wrapped_command};
use crate::client::{self, Client};
use crate::http2;
use crate::load_balancing::wait_for_queued;
use crate::registry::Registry;

/// Ejects an endpoint after one failure, for longer than a test runs.
const EJECT_AT_ONCE: &str =
    "strategy: round_robin\noutlierDetection: {failures: 1, baseEjection: 1m, maxEjection: 1m}\n";

/// Waits until the access log has failed attempts for `path`, and returns them.
async fn failed_attempts(lb: &Balancer, path: &str) -> Vec<Value> {
    let mut failed = Vec::new();
    eventually("a failed attempt is in the log", async || {
        let lines = lb.output().into_iter().map(|line| serde_json::from_str::<Value>(&line).expect("JSON"));
        let lists = lines.filter(|line| line["path"] == path).map(|line| line["failed_attempts"].clone());
        failed = lists.flat_map(|list| list.as_array().cloned().unwrap_or_default()).collect();
        !failed.is_empty()
    })
    .await;
    failed
}

#[tokio::test(flavor = "multi_thread")]
async fn total_timeout_in_the_queue_returns_504_without_an_attempt() {
    let settings = "
maxRequestsPerEndpoint: 1
queue: {size: 9, timeout: 1m}
routes:
  - service: '*'
  - match: {path: /short}
    service: '*'
    timeouts: {total: 300ms}
";
    let (_registry, backends, lb) = system_with(1, settings).await;
    let holds = tokio::spawn(client::get(lb.http, "/slow?ms=60000"));
    eventually("the first request occupies the slot", async || {
        backends[0].seen.open.load(Ordering::SeqCst) == 1
    })
    .await;
    for method in [Method::GET, Method::POST] {
        let late = client::send(lb.http, client::request(method, "/short", &[], "")).await.unwrap();
        assert_eq!(late.status, 504);
        assert_eq!(late.text(), "Gateway timeout: no backend became available in time");
    }
    holds.abort();
    eventually("the slot is free", async || lb.endpoint("b0", "in_flight").await == 0).await;
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    assert_eq!(backends[0].requests(), 2, "timed-out requests should not reach the backend");
}

/// If a request spends most of its total timeout in the queue, the timeout is not the endpoint's failure.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn timeout_counts_as_failure_only_if_the_endpoint_had_enough_time() {
    let settings = format!(
        "{EJECT_AT_ONCE}
maxRequestsPerEndpoint: 1
queue: {{size: 9, timeout: 1m}}
routes:
  - service: '*'
  - match: {{path: /never}}
    service: '*'
    timeouts: {{total: 4s}}
"
    );
    let (registry, backends, lb) = system_with(2, &settings).await;
    let holders: Vec<_> = (0..2).map(|_| tokio::spawn(client::get(lb.http, "/held"))).collect();
    let is_held = |b: &Backend| b.seen.open.load(Ordering::SeqCst) == 1;
    eventually("both backends are busy", async || backends.iter().all(is_held)).await;
    let late = tokio::spawn(client::get(lb.http, "/never"));
    wait_for_queued(&lb, 1).await;
    let since = Instant::now();
    eventually("most of the total timeout has elapsed", async || since.elapsed() >= Duration::from_secs(3))
        .await;
    backends.iter().for_each(Backend::release);
    let late = late.await.unwrap().unwrap();
    assert_eq!(late.status, 504, "{}", late.text());
    for holder in holders {
        assert_eq!(holder.await.unwrap().unwrap().status, 200);
    }
    // Once a new endpoint is in rotation, all earlier failure reports have been processed.
    let fresh = Backend::start("b2");
    registry.register("b2", &fresh.url());
    lb.wait_for_rotation(&["b0", "b1", "b2"]).await;

    let silent = client::get(lb.http, "/never").await.unwrap();
    assert!(silent.text().ends_with("did not respond within 4s"), "{}", silent.text());
    eventually("the endpoint that had the full timeout is ejected", async || {
        lb.metrics().await.contains("balancer_ejections_total 1\n")
    })
    .await;
}

/// A second endpoint is available, but there is no retry once the total timeout has elapsed.
#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn connect_is_bounded_by_the_connect_timeout_and_the_total_timeout() {
    let registry = Registry::start().await;
    let (full, good) = (FullBacklog::start(), Backend::start("good"));
    registry.register_as("full", &full.url(), &json!({"metadata": {"health-check": "tcp"}}));
    registry.register("good", &good.url());
    // A health check would fail once the backlog is full, hence the long interval.
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nworkers: 1\naccessLog: stdout
healthCheckInterval: 1m
connectTimeout: 3s
strategy: round_robin
routes:
  - service: '*'
  - match: {{path: /short}}
    service: '*'
    timeouts: {{total: 2s}}
",
        registry.url()
    );
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(&["full", "good"]).await;
    // This fills the backlog, unless a stalled health check has done so.
    let fill = tokio::net::TcpStream::connect(full.url().replace("http://", ""));
    let _filler = tokio::time::timeout(Duration::from_secs(1), fill).await;
    for (path, status, limit) in [("/short", 504, "2s"), ("/", 200, "3s")] {
        // With round robin, one of two requests tries the unreachable endpoint first.
        let mut statuses = Vec::new();
        for _ in 0..2 {
            statuses.push(client::get(lb.http, path).await.unwrap().status);
        }
        statuses.sort();
        assert_eq!(statuses, [200, status]);
        let why = json!(format!("did not accept a connection within {limit}"));
        for attempt in failed_attempts(&lb, path).await {
            assert_eq!((&attempt["endpoint"], &attempt["why"]), (&json!("full"), &why));
        }
    }
}

/// Covers a head that exceeds the size limit and one that stalls.
#[tokio::test(flavor = "multi_thread")]
async fn unterminated_response_head_fails_only_its_own_request() {
    const STALLED: &[u8] = b"HTTP/1.1 200 OK\r\nX: y\r\n";
    static OVERSIZED: LazyLock<Vec<u8>> = LazyLock::new(|| [STALLED, &b"X: y\r\n".repeat(100_000)].concat());
    let cases: [(&'static [u8], u16, &str); 2] = [
        (&OVERSIZED, 502, "Bad gateway: backend tape sent an invalid response: the head is too long"),
        (STALLED, 504, "Gateway timeout: backend tape did not respond within 1s"),
    ];
    for (answer, status, text) in cases {
        let registry = Registry::start().await;
        let (tape, good) = (RecordingBackend::start(answer).await, Backend::start("good"));
        registry.register("good", &good.url());
        registry.register("tape", &tape.url());
        let url = registry.url();
        let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nresponseTimeout: 1s\n");
        let lb = Balancer::spawn(&["--workers", "1", "--strategy", "round_robin"], &config).await;
        lb.wait_for_rotation(&["good", "tape"]).await;
        let posts = futures_util::future::join_all((0..4).map(|_| client::post(lb.http, "/", "x"))).await;
        let (passed, failed): (Vec<_>, Vec<_>) =
            posts.into_iter().map(Result::unwrap).partition(|answer| answer.status == 200);
        assert_eq!((passed.len(), failed.len()), (2, 2));
        for answer in failed {
            assert_eq!((answer.status, answer.text().as_str()), (status, text));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_over_the_limit_waits_until_another_closes() {
    let (_registry, _backends, lb) = system_with(1, "workers: 1\nmaxConnections: 1\n").await;
    let mut first = Client::connect(lb.http).await.unwrap();
    assert_eq!(first.get("/").await.unwrap().status, 200);
    let second = tokio::spawn(client::get(lb.http, "/"));
    for _ in 0..100 {
        assert_eq!(first.get("/").await.unwrap().status, 200);
    }
    assert!(!second.is_finished(), "the second connection was served while the first was open");
    assert!(lb.metrics().await.contains("balancer_downstream_connections 1\n"));
    drop(first);
    assert_eq!(second.await.unwrap().unwrap().status, 200);
}

/// The balancer raises its soft file limit to the hard limit. At that limit, new clients wait until others disconnect.
#[tokio::test(flavor = "multi_thread")]
async fn accept_resumes_after_file_descriptor_exhaustion() {
    let (registry, backend) = (Registry::start().await, Backend::start("b0"));
    registry.register("b0", &backend.url());
    let dir = tempfile::tempdir().unwrap();
    let limited = wrapped_command(&["prlimit", "--nofile=64:1024"], dir.path());
    let url = registry.url();
    let config =
        format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nworkers: 1\nheaderTimeout: 1m\n");
    let lb = Balancer::spawn_as(limited, dir, &[], &config).await;
    lb.wait_for_rotation(&["b0"]).await;
    let connect = |_| TcpStream::connect(lb.http).unwrap();
    let mut idle: Vec<TcpStream> = (0..100).map(connect).collect();
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);

    let pid = format!("--pid={}", lb.pid());
    let lowered = process::Command::new("prlimit").args(["--nofile=64:64", &pid]).status();
    assert!(lowered.unwrap().success());
    // Use up any free descriptor numbers below the new limit.
    idle.extend((0..50).map(connect));
    let mut late = tokio::spawn(client::get(lb.http, "/"));
    let answered = tokio::time::timeout(Duration::from_millis(200), &mut late).await;
    assert!(answered.is_err(), "served despite the file descriptor limit: {answered:?}");
    drop(idle);
    assert_eq!(late.await.unwrap().unwrap().status, 200);
    assert!(lb.ready().await);
}

/// `maxConnections` is lower than the number of accept loops.
#[tokio::test(flavor = "multi_thread")]
async fn every_listener_is_served_at_the_connection_limit() {
    let registry = Registry::start().await;
    let backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    let listener = "- {address: '127.0.0.1:0'}\n";
    let config = format!(
        "serviceRegistryURL: {}\nworkers: 2\nmaxConnections: 2\nlisteners:\n{}",
        registry.url(),
        listener.repeat(3)
    );
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(&["b0"]).await;
    for _ in 0..8 {
        for address in &lb.listeners {
            assert_eq!(client::get(*address, "/").await.unwrap().status, 200);
        }
    }
}

/// The endpoint closes an idle connection just as the next request arrives, as in a race with its keep-alive timeout.
#[tokio::test(flavor = "multi_thread")]
async fn stale_keep_alive_connection_retries_get_and_put_but_not_post() {
    const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
    const LATE: &[u8] = b"HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-length: 4\r\n\r\nlate";
    for last_response in [b"", LATE] {
        let registry = Registry::start().await;
        let tape = RecordingBackend::start_once(OK, last_response).await;
        registry.register("tape", &tape.url());
        let lb = Balancer::start(&registry, &["--workers", "1"]).await;
        lb.wait_for_rotation(&["tape"]).await;
        let mut client = Client::connect(lb.http).await.unwrap();
        for n in 0..20 {
            let answer = client.get("/").await.unwrap();
            assert_eq!((answer.status, answer.text().as_str()), (200, "ok"), "GET {n}");
        }
        let mut statuses = Vec::new();
        for n in 0..20 {
            let post = client::request(Method::POST, &format!("/order/{n}/"), &[], "one book");
            statuses.push(client.send(post).await.unwrap().status);
            let sent = tape.text().matches(&format!("POST /order/{n}/ ")).count();
            assert_eq!(sent, 1, "POST {n} is delivered once");
        }
        let failed = if last_response.is_empty() { 502 } else { 408 };
        assert!(statuses.iter().all(|status| [200, failed].contains(status)), "{statuses:?}");
        assert!(statuses.contains(&200) && statuses.contains(&failed), "{statuses:?}");
        let mut http2_sender = http2::connect(lb.http).await;
        for n in 0..10 {
            let path = format!("/shelf/{n}/");
            let put = client::request(Method::PUT, &path, &[], "one book");
            assert_eq!(client.send(put).await.unwrap().status, 200, "PUT {n}");
            let text = tape.text();
            let (_, last) = text.rsplit_once(path.as_str()).expect("the backend should receive the PUT");
            assert!(last.contains("\r\n\r\none book"), "PUT {n} should have its whole body: {last}");
            let answer = http2::send(&mut http2_sender, Method::PUT, "/shelf", "one book").await;
            assert_eq!(answer.status, 200, "PUT {n} over HTTP/2");
        }
    }
}
