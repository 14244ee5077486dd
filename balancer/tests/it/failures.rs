//! What happens when backends or the registry fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use http::Method;
use serde_json::{Value, json};

use crate::backend::{Backend, Breaker};
use crate::balancer::{Balancer, eventually, system, system_with};
use crate::client::{self, Client};
use crate::registry::Registry;
use crate::routes;

/// GETs on kept connections until told to stop; counts, and keeps what failed.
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
                let mut client = Client::connect(address).await.expect("it listens");
                while !stop.load(Ordering::SeqCst) && failed.len() < 100 {
                    sent.fetch_add(1, Ordering::SeqCst);
                    match client.get("/").await {
                        Ok(answer) if answer.status == 200 => {}
                        Ok(answer) => failed.push(format!("{}: {}", answer.status, answer.text())),
                        Err(error) => {
                            failed.push(error.to_string());
                            client = Client::connect(address).await.expect("it listens");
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

    /// Waits for `n` further requests.
    pub async fn goes_on(&self, n: usize) {
        let from = self.sent.load(Ordering::SeqCst);
        eventually("requests go on", async || self.sent.load(Ordering::SeqCst) >= from + n).await;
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
async fn a_killed_backend_fails_no_get_and_is_back_soon_after_it_returns() {
    // Who is down is looked at more often than that.
    let (_registry, mut backends, lb) = system_with(3, "healthCheckInterval: 1m\n").await;
    let load = Load::start(&lb, 8);
    load.goes_on(300).await;
    for backend in &mut backends {
        backend.kill();
        load.goes_on(300).await;
        eventually("it is known to be down", async || lb.endpoint(&backend.id, "state").await == "down")
            .await;
        backend.revive();
        lb.rotates(&["b0", "b1", "b2"]).await;
        load.goes_on(100).await;
    }
    assert_eq!(load.stop().await, Vec::<String>::new());
}

/// Two backends in rotation, one of which breaks off whatever it is asked.
async fn half_broken() -> (Registry, Breaker, Backend, Balancer) {
    let registry = Registry::start().await;
    let (breaker, good) = (Breaker::start().await, Backend::start("good"));
    registry.register("breaker", &breaker.url());
    registry.register("good", &good.url());
    let lb = Balancer::start(&registry, &[]).await;
    lb.rotates(&["breaker", "good"]).await;
    (registry, breaker, good, lb)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_post_is_never_delivered_twice_and_a_get_goes_elsewhere() {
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
async fn a_put_goes_elsewhere_with_its_body() {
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
async fn a_post_to_a_refusing_backend_goes_elsewhere() {
    let (_registry, mut backends, lb) = system(2, &["--strategy", "round_robin"]).await;
    // Kept connections to both, which the death of one makes stale.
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
    eventually("it is ejected", async || {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
        lb.endpoint("breaker", "state").await == "ejected"
    })
    .await;
    assert_eq!(lb.endpoint("breaker", "why").await, "5 failed requests within 10 s; ejected for 5 s");
    assert_eq!(breaker.requests(), 5);
}

/// The only one up dies; the other's probe fails, but it would answer.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_failed_everywhere_else_goes_to_whoever_is_left() {
    let (_registry, mut backends, lb) = system(2, &[]).await;
    backends[1].seen.sick.store(true, Ordering::SeqCst);
    lb.rotates(&["b0"]).await;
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
    lb.rotates(&["b0"]).await;
    backend.kill();
    for _ in 0..2 {
        let answer = client::get(lb.http, "/").await.unwrap();
        assert_eq!(
            (answer.status, answer.text().as_str()),
            (502, "Bad gateway: backend b0 refused the connection")
        );
    }
    registry.deregister("b0");
    eventually("none again", async || client::get(lb.http, "/").await.unwrap().status == 503).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_registry_a_balancer_goes_on_and_then_catches_up() {
    let (registry, _backends, lb) = system_with(2, "debugHeaders: true\n").await;
    let load = Load::start(&lb, 2);
    let stopped = registry.stop().await;
    load.goes_on(200).await;
    eventually("it says how old its knowledge is", async || {
        lb.endpoints().await["age_ms"].as_u64() > Some(1500) && lb.ready().await
    })
    .await;
    let age = lb.pool_age_seconds().await;
    assert!(age > 1.5, "{age}");
    let asks = client::request(Method::GET, "/", &[("x-balancer-debug", "1")], "");
    let told = client::send(lb.http, asks).await.unwrap().header("x-balancer-pool-age");
    assert!(told.parse::<f64>().expect("seconds") > 1.5, "{told}");
    let registry = stopped.restart().await;
    let fresh = Backend::start("b2");
    registry.register("b2", &fresh.url());
    lb.rotates(&["b0", "b1", "b2"]).await;
    assert_eq!(load.stop().await, Vec::<String>::new());
}

/// Each has its own way to the one catalog, as over different nodes.
#[tokio::test(flavor = "multi_thread")]
async fn balancers_that_have_heard_different_things_fail_nothing_and_agree_again() {
    const AWAY: Duration = Duration::from_secs(10);
    let (registry, mut backends, one) = system(3, &[]).await;
    let way = registry.another_way().await;
    let two = Balancer::start(&way, &[]).await;
    two.rotates(&["b0", "b1", "b2"]).await;
    let loads = [Load::start(&one, 2), Load::start(&two, 2)];
    let (cut, since) = (way.stop().await, Instant::now());
    let (successor, guest) = (Backend::start("b3"), Backend::start("b4"));
    registry.register("b3", &successor.url());
    registry.deregister("b0");
    one.rotates(&["b1", "b2", "b3"]).await;
    backends[0].kill();
    while since.elapsed() < AWAY {
        registry.register("b4", &guest.url());
        one.rotates(&["b1", "b2", "b3", "b4"]).await;
        registry.deregister("b4");
        one.rotates(&["b1", "b2", "b3"]).await;
    }
    assert_eq!(two.endpoint("b3", "state").await, Value::Null, "it has heard of it");

    let _way = cut.restart().await;
    two.rotates(&["b1", "b2", "b3"]).await;
    assert_eq!(one.endpoints().await["revision"], two.endpoints().await["revision"]);
    for load in loads {
        assert_eq!(load.stop().await, Vec::<String>::new());
    }
}

/// A client that leaves one balancer while another starts comes here before the catalog does.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_comes_before_the_catalog_waits_for_it() {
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

/// The original dropped every backend when a registry that had just restarted answered with an empty list.
#[tokio::test(flavor = "multi_thread")]
async fn a_registry_that_lost_everything_takes_nothing_down() {
    let (registry, backends, lb) = system(2, &[]).await;
    let load = Load::start(&lb, 2);
    registry.lose_everything();
    eventually("it has heard", async || lb.endpoints().await["revision"] == 1).await;
    load.goes_on(100).await;
    registry.register("b0", &backends[0].url());
    load.goes_on(100).await;
    assert_eq!(load.stop().await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_balancer_that_restarts_without_a_registry_knows_what_it_knew() {
    const HOUR_MS: u64 = 3_600_000;
    let dir = tempfile::tempdir().unwrap();
    let state = ["--state-dir", dir.path().to_str().unwrap()];
    let (registry, _backends, mut lb) = system(2, &state).await;
    let file = dir.path().join("endpoints-balancer.json");
    eventually("it is saved", async || std::fs::read_to_string(&file).is_ok_and(|t| t.contains("b1"))).await;
    lb.signal(nix::sys::signal::Signal::SIGKILL);
    lb.exited().await;
    // As if that had been an hour ago.
    let mut saved: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    saved["saved_at_ms"] = (saved["saved_at_ms"].as_u64().unwrap() - HOUR_MS).into();
    std::fs::write(&file, saved.to_string()).unwrap();
    let url = registry.url();
    registry.stop().await;
    let again = Balancer::spawn(&[&state[..], &["--registry", &url]].concat(), "").await;
    again.rotates(&["b0", "b1"]).await;
    assert!(again.ready().await);
    assert_eq!(client::get(again.http, "/").await.unwrap().status, 200);
    let age_ms = again.endpoints().await["age_ms"].as_u64();
    assert!(age_ms >= Some(HOUR_MS) && again.pool_age_seconds().await >= 3600.0, "{age_ms:?}");
}

/// Everything breaks off: what comes on top of the requests is a fifth of them, and what was saved before.
#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_fails_is_not_buried_under_retries() {
    const REQUESTS: usize = 1_500;
    let registry = Registry::start().await;
    let breakers = [Breaker::start().await, Breaker::start().await, Breaker::start().await];
    for (n, breaker) in breakers.iter().enumerate() {
        registry.register(&format!("b{n}"), &breaker.url());
    }
    let lb = Balancer::start(&registry, &["--workers", "1"]).await;
    lb.rotates(&["b0", "b1", "b2"]).await;
    let since = Instant::now();
    let mut connection = Client::connect(lb.http).await.unwrap();
    for _ in 0..REQUESTS {
        assert_eq!(connection.get("/").await.unwrap().status, 502);
    }
    let sent: usize = breakers.iter().map(Breaker::requests).sum();
    let with_time = 10 * (since.elapsed().as_secs() as usize + 1);
    assert!(sent <= REQUESTS + REQUESTS / 5 + 100 + with_time, "{sent} for {REQUESTS}");
    assert!(sent > REQUESTS, "some were tried again");
    assert!(!lb.metrics().await.contains("balancer_retries_unaffordable_total 0\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_route_that_fails_leaves_the_others_their_retries() {
    let routes = "workers: 1\noutlierDetection: { enabled: false }
routes: [{ service: lost, match: { path: /lost } }, { service: web }]";
    let (registry, _backends, lb) = routes::system(&["w web"], routes).await;
    let breaker = Breaker::start().await;
    for (id, service) in [("l0", "lost"), ("l1", "lost"), ("broken", "web")] {
        registry.register_as(id, &breaker.url(), &json!({"service": service}));
    }
    lb.rotates(&["broken", "l0", "l1", "w"]).await;
    let mut connection = Client::connect(lb.http).await.unwrap();
    eventually("its retries are used up", async || {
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
    assert_eq!(breaker.requests() - before, 20, "it has every other turn, and no more");
    assert_eq!(lb.metric("balancer_ejections_total").await, 0.0, "that is switched off");
}
