//! Operations: configuration, metrics, readiness and shutdown.

use std::io::{Read, Write};
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::Method;
use nix::sys::signal::Signal;
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::balancer::{Balancer, command, eventually, system};
use crate::client::{self, Client};
use crate::registry::Registry;

#[tokio::test(flavor = "multi_thread")]
async fn original_config_file_is_accepted() {
    let registry = Registry::start().await;
    let backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    let config = format!(
        "port: 0\nstrategy: least_connections\nserviceRegistryURL: {}/api/v1/services\n\
         serviceRegistryType: HTTP\nhealthCheckInterval: 1m30s\nbackendHealthPath: /health\n\
         healthCheckTimeout: 300ms\n",
        registry.url()
    );
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(&["b0"]).await;
    assert_eq!(lb.endpoints().await["strategy"], "least_connections");
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], lb.http.port()));
    assert_eq!(client::get(address, "/").await.unwrap().status, 200);
}

#[test]
fn check_accepts_valid_and_rejects_invalid_config() {
    let dir = tempfile::tempdir().unwrap();
    let run = |text: &str| {
        std::fs::write(dir.path().join("c.yaml"), text).unwrap();
        let out = command(dir.path()).args(["check", "c.yaml"]).stdin(Stdio::null()).output().unwrap();
        (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
    };
    let (code, text) = run("port: 8080\nhealthCheckInterval: 1m30s\n");
    assert!(code == Some(0) && text.contains("is good") && text.contains("every 1m 30s"), "{text}");
    let (code, text) = run("port: 8080\nhealthChekInterval: 5s\n");
    assert_eq!(code, Some(78));
    assert_eq!(
        text.trim(),
        r#"error: c.yaml:2:1: unknown key "healthChekInterval", did you mean "healthCheckInterval"?"#
    );
    let help = command(dir.path()).arg("--help").output().unwrap();
    let help = String::from_utf8_lossy(&help.stdout).into_owned();
    for word in
        ["--registry", "--admin", "--strategy", "--state-dir", "check", "SIGTERM", "least_connections"]
    {
        assert!(help.contains(word), "--help does not mention {word}:\n{help}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_fails_if_the_port_is_in_use() {
    let registry = Registry::start().await;
    let lb = Balancer::start(&registry, &[]).await;
    let dir = tempfile::tempdir().unwrap();
    let port = lb.http.port().to_string();
    let out = command(dir.path())
        .args(["--host", "127.0.0.1", "--port", &port, "--admin", "127.0.0.1:0"])
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(
        out.status.code() == Some(1) && text.contains(&format!("cannot listen on 127.0.0.1:{port}")),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_are_served_on_both_ports_and_removed_with_their_backend() {
    let (registry, mut backends, lb) = system(2, &["--strategy", "round_robin"]).await;
    for i in 0..4 {
        client::get(lb.http, &format!("/some/path/{i}")).await.unwrap();
    }
    client::send(lb.http, client::request("BREW".parse().unwrap(), "/", &[], "")).await.unwrap();
    // A response is counted after it has been sent, so the client can receive it first.
    eventually("all requests are counted", async || {
        let text = lb.metrics().await;
        let counted = text.lines().filter(|l| l.starts_with("loadbalancer_total_requests{"));
        counted.filter_map(|l| l.rsplit(' ').next()?.parse::<u32>().ok()).sum::<u32>() == 5
    })
    .await;
    let data = client::get(lb.http, "/metrics").await.unwrap();
    assert_eq!(data.header("content-type"), "text/plain; version=0.0.4");
    let host = backends[0].address.to_string();
    for text in [data.text(), lb.metrics().await] {
        for line in [
            r#"loadbalancer_total_requests{backend_id="b0",method="GET",path="/",status="200",strategy="round_robin"} 2"#,
            r#"loadbalancer_request_duration_seconds_count{backend_id="b1",method="GET",path="/",status="200",strategy="round_robin"} 2"#,
            r#"method="OTHER",path="/",status="200""#,
            &format!(r#"loadbalancer_backend_status{{backend_host="{host}",backend_id="b0"}} 1"#),
            &format!(r#"loadbalancer_backend_active_connections{{backend_host="{host}",backend_id="b0"}} 0"#),
            r#"balancer_upstream_seconds_count{service="#,
            "balancer_pool_revision 2",
            "balancer_pool_age_seconds",
            r#"balancer_endpoints{state="up"} 2"#,
            r#"balancer_endpoints{state="down"} 0"#,
            r#"balancer_retries_total{reason="connect"} 0"#,
            "balancer_retries_unaffordable_total 0",
            r#"balancer_refused_total{reason="no_endpoint"} 0"#,
            "balancer_ejections_total 0",
            "balancer_upstream_connect_failures_total 0",
            "balancer_reports_dropped_total 0",
            "balancer_downstream_connections",
        ] {
            assert!(text.contains(line), "no {line} in\n{text}");
        }
        assert!(!text.contains("/some/path"), "raw paths are not labels");
        let bucket = r#"loadbalancer_request_duration_seconds_bucket{backend_id="b0",method="GET",path="/",status="200",strategy="round_robin",le=""#;
        let bounds = text.lines().filter_map(|line| line.strip_prefix(bucket)?.split('"').next());
        let original =
            ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "5", "10", "+Inf"];
        assert_eq!(bounds.collect::<Vec<_>>(), original);
    }
    backends[0].kill();
    let dead = format!(r#"loadbalancer_backend_status{{backend_host="{host}",backend_id="b0"}} 0"#);
    eventually("the backend is reported as down", async || {
        // A request to the dead backend detects the failure and is retried.
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
        lb.metrics().await.contains(&dead)
    })
    .await;
    registry.deregister("b0");
    eventually("the backend's series are removed", async || !lb.metrics().await.contains("\"b0\"")).await;
    assert!(lb.metrics().await.contains("backend_id=\"b1\""));
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn readiness_reports_a_missing_catalog() {
    let lb = Balancer::spawn(&["--registry", "http://127.0.0.1:1"], "").await;
    let answer = client::get(lb.admin, "/readyz").await.unwrap();
    assert!(answer.status == 503 && answer.text().starts_with("no catalog yet"), "{}", answer.text());
    assert_eq!(client::get(lb.admin, "/livez").await.unwrap().status, 200);
    assert_eq!(client::get(lb.admin, "/else").await.unwrap().status, 404);
    let answer = client::send(lb.admin, client::request(Method::POST, "/livez", &[], "")).await.unwrap();
    assert_eq!(answer.status, 405);
    assert_eq!(client::get(lb.http, "/").await.unwrap().text(), "No healthy backend available");
    assert_eq!(lb.pool_age_seconds().await, f64::INFINITY, "no catalog has been received");
}

/// The endpoint behaves like an unreachable host. At startup, the balancer waits only briefly for the first health
/// checks.
#[tokio::test(flavor = "multi_thread")]
async fn unresponsive_endpoint_does_not_block_startup() {
    let (registry, backend) = (Registry::start().await, Backend::start("b0"));
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    registry.register("b0", &backend.url());
    registry.register("b1", &format!("http://{}", mute.local_addr().unwrap()));
    let config = "port: 0\nhost: 127.0.0.1\nhealthCheckTimeout: 60s\n";
    let lb = Balancer::spawn(&["--registry", &registry.url()], config).await;
    eventually("the balancer is ready", async || lb.ready().await).await;
    lb.wait_for_rotation(&["b0"]).await;
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_finishes_in_flight_requests_and_exits_0() {
    let (_registry, backends, mut lb) = system(1, &[]).await;
    let (http, admin) = (lb.http, lb.admin);
    let held = tokio::spawn(client::get(http, "/held"));
    eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
    let mut idle = Client::connect(http).await.unwrap();
    assert_eq!(idle.get("/").await.unwrap().status, 200);
    lb.signal(Signal::SIGTERM);
    eventually("the balancer is not ready", async || {
        client::get(admin, "/readyz")
            .await
            .is_ok_and(|r| (r.status, r.text().as_str()) == (503, "draining\n"))
    })
    .await;
    eventually("the balancer stops accepting connections", async || client::get(http, "/").await.is_err())
        .await;
    backends[0].release();
    let answer = held.await.unwrap().expect("the request should complete");
    assert_eq!((answer.status, answer.header("connection").as_str()), (200, "close"));
    assert_eq!(lb.exited().await.code(), Some(0));
}

/// Each catalog change writes a log line to a full pipe.
#[tokio::test(flavor = "multi_thread")]
async fn blocked_stderr_does_not_block_the_balancer() {
    let registry = Registry::start().await;
    let (stays, comes) = (Backend::start("b0"), Backend::start("b1"));
    registry.register("b0", &stays.url());
    let (_unread, stderr) = testkit::full_pipe();
    let mut lb = Balancer::logging_to(stderr, &registry).await;
    for _ in 0..10 {
        registry.register("b1", &comes.url());
        lb.wait_for_rotation(&["b0", "b1"]).await;
        registry.deregister("b1");
        lb.wait_for_rotation(&["b0"]).await;
    }
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    lb.signal(Signal::SIGTERM);
    assert_eq!(lb.exited().await.code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_ends_after_the_grace_period_or_a_second_signal() {
    let registry = Registry::start().await;
    let backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    for (grace, signals, code) in [("300ms", 1, 0), ("60s", 2, 1)] {
        let config = format!(
            "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\ndrainGrace: {grace}\n",
            registry.url()
        );
        let mut lb = Balancer::spawn(&[], &config).await;
        lb.wait_for_rotation(&["b0"]).await;
        let endless = tokio::spawn(client::get(lb.http, "/held"));
        eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
        let since = Instant::now();
        for _ in 0..signals {
            lb.signal(Signal::SIGTERM);
            eventually("the signal is handled", async || {
                lb.log().contains("draining") || client::get(lb.admin, "/livez").await.is_err()
            })
            .await;
        }
        assert_eq!(lb.exited().await.code(), Some(code), "{}", lb.log());
        assert!(since.elapsed() < Duration::from_secs(10));
        assert!(endless.await.unwrap().is_err());
    }
}

/// Every established connection gets a response, whether its request is sent before or just after the signal.
#[tokio::test(flavor = "multi_thread")]
async fn sigterm_resets_no_established_connection() {
    for _ in 0..20 {
        if requests_cross_sigterm().await {
            return;
        }
    }
    panic!("this machine is too slow to send a request within {SEND_DEADLINE:?} of a signal");
}

/// A client that receives `Connection: close` reconnects, and must be refused immediately. If its SYN were dropped, the
/// kernel would retransmit only after a second.
#[tokio::test(flavor = "multi_thread")]
async fn reconnect_during_drain_is_refused_immediately() {
    let (_registry, _backends, mut lb) = system(1, &["--workers", "8"]).await;
    let mut clients = Vec::new();
    for _ in 0..16 {
        let mut client = Client::connect(lb.http).await.unwrap();
        assert_eq!(client.get("/").await.unwrap().status, 200);
        clients.push(client);
    }
    lb.signal(Signal::SIGTERM);
    let address = lb.http;
    join_all(clients.into_iter().map(async |mut client| {
        while client.get("/").await.expect("no reset").header("connection") != "close" {}
        let again = tokio::time::timeout(Duration::from_millis(900), TcpStream::connect(address)).await;
        let refused =
            again.expect("the connect should not time out").expect_err("the connection should be refused");
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    }))
    .await;
    assert_eq!(lb.exited().await.code(), Some(0));
}

/// Shorter than the time that a draining balancer waits for a connection's first request.
const SEND_DEADLINE: Duration = Duration::from_millis(400);

/// Returns false if the late requests were sent too late for a response to be guaranteed.
async fn requests_cross_sigterm() -> bool {
    const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
    let (_registry, _backends, mut lb) = system(1, &[]).await;
    let connect =
        || std::net::TcpStream::connect(lb.http).expect("the balancer should accept the connection");
    let mut late: Vec<_> = (0..16).map(|_| connect()).collect();
    let mut early: Vec<_> = (0..64).map(|_| connect()).collect();
    // Idle keep-alive connections that have not received `Connection: close`.
    let mut kept = Vec::new();
    for _ in 0..16 {
        let mut client = Client::connect(lb.http).await.unwrap();
        assert_eq!(client.get("/").await.unwrap().status, 200);
        kept.push(client);
    }
    early.iter_mut().for_each(|stream| stream.write_all(REQUEST).expect("the write should succeed"));
    let since = Instant::now();
    lb.signal(Signal::SIGTERM);
    eventually("the balancer starts draining", async || lb.log().contains("draining")).await;
    let sent = late.iter_mut().all(|stream| stream.write_all(REQUEST).is_ok());
    let answers = join_all(kept.iter_mut().map(|client| client.get("/"))).await;
    if since.elapsed() > SEND_DEADLINE {
        return false;
    }
    assert!(sent);
    for answer in answers {
        assert_eq!(answer.expect("no reset").status, 200);
    }
    for mut stream in late.into_iter().chain(early) {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("no reset");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer:?}");
    }
    assert_eq!(lb.exited().await.code(), Some(0));
    true
}
