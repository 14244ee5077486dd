//! Backend and registry failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};

use crate::backend::{Backend, ClosingBackend};
use crate::balancer::{Balancer, eventually, system, system_with};
use crate::client::{self, Client};
use crate::registry::Registry;
use crate::routes;

/// Background load: sends GETs on keep-alive connections until stopped, and records the failures.
pub struct Load {
    stop: Arc<AtomicBool>,
    sent: Arc<AtomicUsize>,
    tasks: Vec<tokio::task::JoinHandle<Vec<String>>>,
}

impl Load {
    pub fn start(lb: &Balancer, clients: usize) -> Load {
        let (stop, sent) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let address = lb.http;
        let run = |_| {
            let (stop, sent) = (stop.clone(), sent.clone());
            tokio::spawn(async move {
                let mut failed = Vec::new();
                let mut client =
                    Client::connect(address).await.expect("the balancer should accept the connection");
                while !stop.load(Ordering::SeqCst) && failed.len() < 100 {
                    sent.fetch_add(1, Ordering::SeqCst);
                    match client.get("/").await {
                        Ok(answer) if answer.status == 200 => {}
                        Ok(answer) => failed.push(format!("{}: {}", answer.status, answer.text())),
                        Err(error) => {
                            failed.push(error.to_string());
                            client = Client::connect(address)
                                .await
                                .expect("the balancer should accept the connection");
                        }
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                failed
            })
        };
        let tasks = (0..clients).map(run).collect();
        Load { stop, sent, tasks }
    }

    /// Waits until `n` more requests have been sent.
    pub async fn wait_for_requests(&self, n: usize) {
        let from = self.sent.load(Ordering::SeqCst);
        eventually("more requests are sent", async || self.sent.load(Ordering::SeqCst) >= from + n).await;
    }

    pub async fn stop(self) -> Vec<String> {
        self.stop.store(true, Ordering::SeqCst);
        let mut failed = Vec::new();
        for task in self.tasks {
            failed.extend(task.await.unwrap());
        }
        failed
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_backend_fails_no_get_and_rejoins_after_restart() {
    // Endpoints that are down are checked more often than this interval.
    let (_registry, mut backends, lb) = system_with(3, "healthCheckInterval: 1m\n").await;
    let load = Load::start(&lb, 8);
    load.wait_for_requests(300).await;
    for backend in &mut backends {
        backend.kill();
        load.wait_for_requests(300).await;
        eventually("the endpoint is marked down", async || lb.endpoint(&backend.id, "state").await == "down")
            .await;
        backend.revive();
        lb.wait_for_rotation(&["b0", "b1", "b2"]).await;
        load.wait_for_requests(100).await;
    }
    assert_eq!(load.stop().await, Vec::<String>::new());
}

/// Starts two backends, one of which closes the connection on every request.
async fn half_broken() -> (Registry, ClosingBackend, Backend, Balancer) {
    let registry = Registry::start().await;
    let (breaker, good) = (ClosingBackend::start().await, Backend::start("good"));
    registry.register("breaker", &breaker.url());
    registry.register("good", &good.url());
    let lb = Balancer::start(&registry, &["--strategy", "round_robin"]).await;
    lb.wait_for_rotation(&["breaker", "good"]).await;
    (registry, breaker, good, lb)
}

#[tokio::test(flavor = "multi_thread")]
async fn get_is_retried_and_post_is_never_delivered_twice() {
    let (_registry, breaker, good, lb) = half_broken().await;
    let (mut failed, mut passed) = (0, 0);
    for _ in 0..4 {
        let answer = client::post(lb.http, "/order", "one book").await.unwrap();
        match answer.status {
            200 => passed += 1,
            502 => {
                let text = answer.text();
                assert_eq!(text, "Bad gateway: backend breaker closed the connection without a response");
                failed += 1;
            }
            other => panic!("status {other}"),
        }
    }
    assert_eq!((breaker.requests(), good.requests()), (failed, passed));
    assert!(failed > 0 && failed + passed == 4);
    for _ in 0..4 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    assert!(lb.metric("balancer_retries_total{reason=\"broke\"}").await > 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn put_is_retried_with_its_body() {
    let (_registry, breaker, _good, lb) = half_broken().await;
    let put = b"PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n\
                5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n";
    for _ in 0..4 {
        let answer = client::raw(lb.http, put).await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"body_bytes\":11"), "{answer}");
    }
    assert!(breaker.requests() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn post_is_retried_when_the_connection_is_refused() {
    let (_registry, mut backends, lb) = system(2, &["--strategy", "round_robin"]).await;
    // Open keep-alive connections to both backends. Killing one leaves stale connections in the pool.
    for _ in 0..4 {
        assert_eq!(client::post(lb.http, "/", "x").await.unwrap().status, 200);
    }
    backends[0].kill();
    for _ in 0..8 {
        let answer = client::post(lb.http, "/", "x").await.unwrap();
        assert_eq!((answer.status, answer.header("x-instance").as_str()), (200, "b1"));
    }
    assert_eq!(backends[1].requests(), 2 + 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_fails_requests_is_ejected() {
    let (_registry, breaker, _good, lb) = half_broken().await;
    eventually("the endpoint is ejected", async || {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
        lb.endpoint("breaker", "state").await == "ejected"
    })
    .await;
    assert_eq!(lb.endpoint("breaker", "why").await, "5 failed requests within 10 s; ejected for 5 s");
    assert_eq!(breaker.requests(), 5);
}

/// The only healthy backend dies. The other fails its health check but can serve requests.
#[tokio::test(flavor = "multi_thread")]
async fn retry_falls_back_to_an_unhealthy_backend() {
    let (_registry, mut backends, lb) = system(2, &[]).await;
    backends[1].seen.sick.store(true, Ordering::SeqCst);
    lb.wait_for_rotation(&["b0"]).await;
    backends[0].kill();
    let answer = client::get(lb.http, "/").await.unwrap();
    assert_eq!((answer.status, answer.header("x-instance").as_str()), (200, "b1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_backend_is_503_and_refusing_backends_are_502() {
    let registry = Registry::start().await;
    let lb = Balancer::start(&registry, &[]).await;
    let answer = client::get(lb.http, "/").await.unwrap();
    assert_eq!((answer.status, answer.text().as_str()), (503, "No healthy backend available"));

    let mut backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    lb.wait_for_rotation(&["b0"]).await;
    backend.kill();
    for _ in 0..2 {
        let answer = client::get(lb.http, "/").await.unwrap();
        assert_eq!(
            (answer.status, answer.text().as_str()),
            (502, "Bad gateway: backend b0 refused the connection")
        );
    }
    registry.deregister("b0");
    eventually("requests get 503 again", async || client::get(lb.http, "/").await.unwrap().status == 503)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_serves_during_a_registry_outage_and_catches_up() {
    let (registry, _backends, lb) = system_with(2, "debugHeaders: true\n").await;
    let load = Load::start(&lb, 2);
    let stopped = registry.stop().await;
    load.wait_for_requests(200).await;
    eventually("the balancer reports a stale catalog and stays ready", async || {
        lb.endpoints().await["age_ms"].as_u64() > Some(1500) && lb.ready().await
    })
    .await;
    let age = lb.pool_age_seconds().await;
    assert!(age > 1.5, "{age}");
    let debug_request = client::request(Method::GET, "/", &[("x-balancer-debug", "1")], "");
    let age_header = client::send(lb.http, debug_request).await.unwrap().header("x-balancer-pool-age");
    assert!(age_header.parse::<f64>().expect("seconds") > 1.5, "{age_header}");
    let registry = stopped.restart().await;
    let fresh = Backend::start("b2");
    registry.register("b2", &fresh.url());
    lb.wait_for_rotation(&["b0", "b1", "b2"]).await;
    assert_eq!(load.stop().await, Vec::<String>::new());
}

/// Each balancer watches the same catalog through a different registry server.
#[tokio::test(flavor = "multi_thread")]
async fn balancers_with_different_catalogs_fail_no_request_and_converge() {
    const OUTAGE: Duration = Duration::from_secs(10);
    let (registry, mut backends, one) = system(3, &[]).await;
    let way = registry.another_server().await;
    let two = Balancer::start(&way, &[]).await;
    two.wait_for_rotation(&["b0", "b1", "b2"]).await;
    let loads = [Load::start(&one, 2), Load::start(&two, 2)];
    let (cut, since) = (way.stop().await, Instant::now());
    let (successor, guest) = (Backend::start("b3"), Backend::start("b4"));
    registry.register("b3", &successor.url());
    registry.deregister("b0");
    one.wait_for_rotation(&["b1", "b2", "b3"]).await;
    backends[0].kill();
    while since.elapsed() < OUTAGE {
        registry.register("b4", &guest.url());
        one.wait_for_rotation(&["b1", "b2", "b3", "b4"]).await;
        registry.deregister("b4");
        one.wait_for_rotation(&["b1", "b2", "b3"]).await;
    }
    assert_eq!(
        two.endpoint("b3", "state").await,
        Value::Null,
        "the disconnected balancer should not have b3"
    );

    let _way = cut.restart().await;
    two.wait_for_rotation(&["b1", "b2", "b3"]).await;
    assert_eq!(one.endpoints().await["revision"], two.endpoints().await["revision"]);
    for load in loads {
        assert_eq!(load.stop().await, Vec::<String>::new());
    }
}

/// During a rolling restart, clients can reach the new balancer before its first catalog arrives.
#[tokio::test(flavor = "multi_thread")]
async fn request_waits_for_the_first_catalog() {
    let (registry, backend) = (Registry::start().await, Backend::start("b0"));
    registry.register("b0", &backend.url());
    let url = registry.url();
    let stopped = registry.stop().await;
    let lb = Balancer::spawn(&["--registry", &url], "").await;
    let mut early = tokio::spawn(client::get(lb.http, "/"));
    let answered = tokio::time::timeout(Duration::from_millis(200), &mut early).await;
    assert!(answered.is_err(), "answered without a catalog: {answered:?}");
    let _registry = stopped.restart().await;
    assert_eq!(early.await.unwrap().unwrap().status, 200);
}

/// The original balancer dropped every backend when a restarted registry returned an empty list.
#[tokio::test(flavor = "multi_thread")]
async fn registry_data_loss_fails_no_request() {
    let (registry, backends, lb) = system(2, &[]).await;
    let load = Load::start(&lb, 2);
    registry.lose_everything();
    eventually("the balancer receives the empty catalog", async || lb.endpoints().await["revision"] == 1)
        .await;
    load.wait_for_requests(100).await;
    registry.register("b0", &backends[0].url());
    load.wait_for_requests(100).await;
    assert_eq!(load.stop().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_without_a_registry_uses_the_saved_catalog() {
    const HOUR_MS: u64 = 3_600_000;
    let dir = tempfile::tempdir().unwrap();
    let state = ["--state-dir", dir.path().to_str().unwrap()];
    let (registry, _backends, mut lb) = system(2, &state).await;
    let file = dir.path().join("endpoints-balancer.json");
    eventually("the catalog is saved", async || {
        std::fs::read_to_string(&file).is_ok_and(|t| t.contains("b1"))
    })
    .await;
    lb.signal(nix::sys::signal::Signal::SIGKILL);
    lb.exited().await;
    // Make the saved catalog one hour old.
    let mut saved: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    saved["saved_at_ms"] = (saved["saved_at_ms"].as_u64().unwrap() - HOUR_MS).into();
    std::fs::write(&file, saved.to_string()).unwrap();
    let url = registry.url();
    registry.stop().await;
    let again = Balancer::spawn(&[&state[..], &["--registry", &url]].concat(), "").await;
    again.wait_for_rotation(&["b0", "b1"]).await;
    assert_eq!(client::get(again.http, "/").await.unwrap().status, 200);
    assert!(again.ready().await);
    let age_ms = again.endpoints().await["age_ms"].as_u64();
    assert!(age_ms >= Some(HOUR_MS) && again.pool_age_seconds().await >= 3600.0, "{age_ms:?}");
}

/// Every attempt fails. Retries are limited to a fifth of the requests, plus the budget's reserve.
#[tokio::test(flavor = "multi_thread")]
async fn retry_budget_limits_retries_to_a_failing_service() {
    const REQUESTS: usize = 1_500;
    let registry = Registry::start().await;
    let breakers =
        [ClosingBackend::start().await, ClosingBackend::start().await, ClosingBackend::start().await];
    for (n, breaker) in breakers.iter().enumerate() {
        registry.register(&format!("b{n}"), &breaker.url());
    }
    let lb = Balancer::start(&registry, &["--workers", "1"]).await;
    lb.wait_for_rotation(&["b0", "b1", "b2"]).await;
    let since = Instant::now();
    let mut connection = Client::connect(lb.http).await.unwrap();
    for _ in 0..REQUESTS {
        assert_eq!(connection.get("/").await.unwrap().status, 502);
    }
    let sent: usize = breakers.iter().map(ClosingBackend::requests).sum();
    let with_time = 10 * (since.elapsed().as_secs() as usize + 1);
    assert!(sent <= REQUESTS + REQUESTS / 5 + 100 + with_time, "{sent} for {REQUESTS}");
    assert!(sent > REQUESTS, "some requests should be retried");
    assert!(!lb.metrics().await.contains("balancer_retries_unaffordable_total 0\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_budget_is_per_route() {
    let routes = "workers: 1\nstrategy: round_robin\noutlierDetection: { enabled: false }
routes: [{ service: lost, match: { path: /lost } }, { service: web }]";
    let (registry, _backends, lb) = routes::system(&["w web"], routes).await;
    let breaker = ClosingBackend::start().await;
    let second = ClosingBackend::start().await;
    for (id, service, backend) in
        [("l0", "lost", &breaker), ("l1", "lost", &second), ("broken", "web", &breaker)]
    {
        registry.register_as(id, &backend.url(), &json!({"service": service}));
    }
    lb.wait_for_rotation(&["broken", "l0", "l1", "w"]).await;
    let mut connection = Client::connect(lb.http).await.unwrap();
    eventually("the route's retry budget is exhausted", async || {
        for _ in 0..50 {
            assert_eq!(connection.get("/lost").await.unwrap().status, 502);
        }
        lb.metric("balancer_retries_unaffordable_total").await > 0.0
    })
    .await;
    let before = breaker.requests();
    for _ in 0..40 {
        assert_eq!(connection.get("/").await.unwrap().status, 200);
    }
    assert_eq!(
        breaker.requests() - before,
        20,
        "the broken endpoint should get exactly half of the first attempts"
    );
    assert_eq!(lb.metric("balancer_ejections_total").await, 0.0, "outlier detection is disabled");
}
