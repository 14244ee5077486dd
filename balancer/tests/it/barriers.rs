//! The balancer as a participant in deploy barriers, and the service settings that it follows.

use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::Signal;
use serde_json::json;

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually, system_with};
use crate::client::{self, Client};
use crate::registry::Registry;

/// Like [`system_with`], once the balancer is on the roster.
async fn joined(n: usize, settings: &str) -> (Registry, Vec<Backend>, Balancer) {
    let (registry, backends, lb) = system_with(n, &format!("name: edge-1\n{settings}")).await;
    wait_for(&registry, "b0", None).await;
    assert_eq!(registry.deploys().roster().name.as_deref(), Some("edge-1"));
    (registry, backends, lb)
}

/// Waits for an acknowledgement of the current revision, and returns the obstacle of `id` in it.
async fn acknowledged(registry: &Registry, id: &str) -> Option<String> {
    let is_current = async || registry.deploys().roster().revision == registry.revision();
    eventually("the revision is acknowledged", is_current).await;
    registry.deploys().roster().obstacles.get(id).cloned()
}

async fn wait_for(registry: &Registry, id: &str, obstacle: Option<&str>) {
    let holds = async || acknowledged(registry, id).await.as_deref() == obstacle;
    eventually(&format!("the obstacle of {id} is {obstacle:?}"), holds).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_instance_is_not_ready_until_it_is_healthy() {
    let (registry, _backends, lb) = joined(1, "").await;
    let starting = Backend::start("new");
    starting.seen.sick.store(true, Ordering::SeqCst);
    registry.register("new", &starting.url());
    assert!(acknowledged(&registry, "new").await.is_some());
    wait_for(&registry, "new", Some("NOT_READY: health check got 503 for /health, set by --health-path"))
        .await;
    starting.seen.sick.store(false, Ordering::SeqCst);
    wait_for(&registry, "new", None).await;
    assert_eq!(lb.endpoint("new", "in_rotation").await, true);
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_for_requests_and_mirrored_copies() {
    let (registry, backends, lb) = joined(1, "routes: [{ service: web, mirror: { service: shadow } }]").await;
    let shadow = Backend::start("shadow");
    registry.register_as("shadow", &shadow.url(), &json!({"service": "shadow"}));
    wait_for(&registry, "shadow", None).await;
    let requests = [(); 2].map(|()| tokio::spawn(client::get(lb.http, "/held")));
    eventually("both requests arrive", async || backends[0].requests() == 2).await;
    registry.put("b0", &backends[0].url(), "DRAINING");
    assert_eq!(acknowledged(&registry, "b0").await.as_deref(), Some("IN_USE: 2 requests in flight"));
    backends[0].release();
    wait_for(&registry, "b0", None).await;
    for request in requests {
        assert_eq!(request.await.unwrap().unwrap().status, 200);
    }

    eventually("both copies arrive", async || shadow.requests() == 2).await;
    registry.deregister("shadow");
    assert_eq!(acknowledged(&registry, "shadow").await.as_deref(), Some("IN_USE: 2 requests in flight"));
    shadow.release();
    wait_for(&registry, "shadow", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_or_arrives_after_a_confirmed_drain() {
    let settings = "workers: 3\nmaxRequestsPerEndpoint: 2\nqueue: { size: 100, timeout: 15s }\n";
    let (registry, backends, lb) = joined(2, settings).await;
    let stop = AtomicBool::new(false);
    let load = futures_util::future::join_all((0..6).map(async |_| {
        let mut client = Client::connect(lb.http).await.unwrap();
        for _ in (0..100_000).take_while(|_| !stop.load(Ordering::SeqCst)) {
            assert_eq!(client.get("/slow?ms=2").await.unwrap().status, 200);
        }
    }));
    let deploys = async {
        for round in 0..6 {
            let (drained, other) = (&backends[round % 2], &backends[1 - round % 2]);
            registry.put(&drained.id, &drained.url(), "DRAINING");
            wait_for(&registry, &drained.id, None).await;
            let (confirmed, elsewhere) = (drained.requests(), other.requests());
            assert_eq!(drained.seen.open.load(Ordering::SeqCst), 0);
            eventually("more requests are served", async || other.requests() > elsewhere + 12).await;
            assert_eq!(drained.requests(), confirmed);
            registry.register(&drained.id, &drained.url());
            wait_for(&registry, &drained.id, None).await;
            eventually("the instance gets requests again", async || drained.requests() > confirmed).await;
        }
        stop.store(true, Ordering::SeqCst);
    };
    tokio::join!(load, deploys);
}

#[tokio::test(flavor = "multi_thread")]
async fn balancer_leaves_the_roster_after_its_own_drain() {
    let (registry, backends, mut lb) = joined(1, "").await;
    let request = tokio::spawn(client::get(lb.http, "/held"));
    eventually("the request arrives", async || backends[0].requests() == 1).await;
    lb.signal(Signal::SIGTERM);
    eventually("the balancer drains", async || !lb.ready().await).await;
    registry.put("b0", &backends[0].url(), "DRAINING");
    assert_eq!(acknowledged(&registry, "b0").await.as_deref(), Some("IN_USE: 1 request in flight"));
    assert!(registry.deploys().roster().name.is_some());
    backends[0].release();
    assert_eq!(request.await.unwrap().unwrap().status, 200);
    assert!(lb.exited().await.success());
    assert_eq!(registry.deploys().roster().name, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_shares_are_acknowledged_shown_and_kept_across_a_restart() {
    let state = tempfile::tempdir().unwrap();
    let args = ["--state-dir", state.path().to_str().unwrap()];
    let registry = Registry::start().await;
    let backends = ["v1", "v2", "v3"].map(Backend::start);
    backends.iter().for_each(|b| registry.register_as(&b.id, &b.url(), &json!({"version": b.id})));
    let mut lb = Balancer::start(&registry, &args).await;
    lb.wait_for_rotation(&["v1", "v2", "v3"]).await;
    let check_shares = async |lb: &Balancer| {
        let before = backends.each_ref().map(Backend::requests);
        for _ in 0..50 {
            assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
        }
        let got = [0, 1, 2].map(|n| backends[n].requests() - before[n]);
        assert!((3..=7).contains(&got[1]) && got[2] == 0, "{got:?}");
    };

    let revision = registry.deploys().set_traffic(json!({"v1": 90, "v2": 10}));
    let is_acknowledged = async || registry.deploys().roster().settings_revision == revision;
    eventually("the settings are acknowledged", is_acknowledged).await;
    check_shares(&lb).await;
    assert_eq!(acknowledged(&registry, "v3").await, None, "an instance without a share is ready");
    let shown = json!({"service": "web", "version": "v2", "percent": 10, "percent_in_effect": 10.0});
    assert_eq!(lb.endpoints().await["version_shares"][1], shown);
    let explained = client::get(lb.admin, "/v1/explain?path=/").await.unwrap().text();
    assert!(explained.contains("the traffic setting of web gives v1 90 %, v2 10 %"), "{explained}");

    let url = registry.url();
    let stopped = registry.stop().await;
    lb.signal(Signal::SIGTERM);
    lb.exited().await;
    let lb = Balancer::spawn(&[args[0], args[1], "--registry", &url, "--name", "balancer"], "").await;
    lb.wait_for_rotation(&["v1", "v2"]).await;
    check_shares(&lb).await;

    let registry = stopped.restart().await;
    registry.deploys().set_traffic(json!({}));
    lb.wait_for_rotation(&["v1", "v2", "v3"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn barriers_settings_and_outages_work_without_grpc() {
    let (registry, backend) = (Registry::start().await.over("rest"), Backend::start("b0"));
    registry.register("b0", &backend.url());
    let mut lb = Balancer::start(&registry, &[]).await;
    lb.wait_for_transport("rest").await;
    let registry = registry.stop().await.restart().await;
    wait_for(&registry, "b0", None).await;
    let request = tokio::spawn(client::get(lb.http, "/held"));
    eventually("the request arrives", async || backend.requests() == 1).await;
    registry.put("b0", &backend.url(), "DRAINING");
    assert_eq!(acknowledged(&registry, "b0").await.as_deref(), Some("IN_USE: 1 request in flight"));
    backend.release();
    wait_for(&registry, "b0", None).await;
    assert_eq!(request.await.unwrap().unwrap().status, 200);
    let revision = registry.deploys().set_traffic(json!({"v1": 100}));
    eventually("the settings are acknowledged", async || {
        registry.deploys().roster().settings_revision == revision
    })
    .await;
    lb.signal(Signal::SIGTERM);
    assert!(lb.exited().await.success());
    assert_eq!(registry.deploys().roster().name, None);
}
