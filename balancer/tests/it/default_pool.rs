//! A balancer whose file names no source of routes: the stored routes, and the pool for all other requests.

use std::collections::BTreeSet;

use serde_json::json;

use crate::balancer::{Balancer, eventually};
use crate::registry_routes::{System, answer};

/// Returns the instances, or else the statuses, that respond to requests for `host`.
async fn responders(lb: &Balancer, host: &str) -> String {
    let mut all = BTreeSet::new();
    for _ in 0..20 {
        all.insert(answer(lb, &format!("{host}/"), &[]).await.trim_end_matches(" /").to_owned());
    }
    Vec::from_iter(all).join(" ")
}

/// Starts `shop` with a route, `admin` with a route and a policy that refuses the test, and `old` without a route.
async fn site(settings: &str) -> (System, String) {
    let mut s =
        System::start(&format!("policies: {{ office: {{ allow: [192.0.2.0/24] }} }}\n{settings}")).await;
    for id in ["shop-1", "admin-1", "old-1"] {
        s.add(id, json!({})).await;
    }
    let key = s.store("shop", json!({"match": {"host": "shop.test"}})).await;
    s.store("admin", json!({"match": {"host": "admin.test"}, "policy": "office"})).await;
    (s, key)
}

#[tokio::test(flavor = "multi_thread")]
async fn service_leaves_the_pool_with_its_first_route_and_does_not_return() {
    let (mut s, key) = site("").await;
    assert_eq!(responders(&s.lb, "shop.test").await, "shop-1");
    assert_eq!(responders(&s.lb, "admin.test").await, "403");
    assert_eq!(responders(&s.lb, "other.test").await, "old-1");

    s.delete(&key).await;
    s.add("shop-2", json!({})).await;
    // The registry marks an instance whose route this balancer has not seen.
    s.add("gone-1", json!({"metadata": {"flux.routed": "fake"}})).await;
    assert_eq!(responders(&s.lb, "shop.test").await, "old-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_spelling_of_a_protected_path_does_not_reach_its_service() {
    let mut s = System::start("policies: { office: { allow: [192.0.2.0/24] } }").await;
    s.add("web-1", json!({})).await;
    s.store("web", json!({"match": {"host": "shop.test", "path": "/admin"}, "policy": "office"})).await;
    s.store("web", json!({"match": {"host": "shop.test", "path": "/public"}})).await;
    for (url, expected) in [
        ("shop.test/public", "web-1 /public"),
        ("shop.test/admin", "403"),
        ("shop.test/Admin", "400"),
        ("shop.test/other", "503"),
        ("other.test/admin", "503"),
    ] {
        assert_eq!(s.get(url).await, expected, "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_without_the_registry_keeps_the_routes_and_the_pool() {
    let dir = tempfile::tempdir().unwrap();
    let (s, key) = site(&format!("stateDir: {}", dir.path().display())).await;
    s.delete(&key).await;
    let routes = || std::fs::read_to_string(dir.path().join("endpoints-balancer.json")).unwrap_or_default();
    eventually("the routes are saved", async || {
        routes().contains("admin.test") && !routes().contains("shop.test")
    })
    .await;

    let System { registry, lb, config, backends: _backends, .. } = s;
    drop(lb);
    let _stopped = registry.stop().await;
    let lb = Balancer::spawn(&[], &config).await;
    assert_eq!(responders(&lb, "admin.test").await, "403");
    assert_eq!(responders(&lb, "shop.test").await, "old-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_with_a_source_of_routes_gets_neither_the_stored_routes_nor_the_pool_unasked() {
    for (settings, shop, other) in [
        ("routes: [{ match: { host: file.test }, service: shop }]", "404", "404"),
        ("tagRoutes: { formats: fabio, hosts: '*' }", "404", "404"),
        ("registryRoutes: true", "410", "404"),
        ("registryRoutes: false", "shop-1", "shop-1"),
    ] {
        let mut s = System::start(settings).await;
        let route = json!({"match": {"host": "shop.test"}, "respond": {"status": 410}});
        s.registry.tables().put("routes", "shop\t1", route.to_string());
        s.add("shop-1", json!({})).await;
        eventually(settings, async || responders(&s.lb, "shop.test").await == shop).await;
        assert_eq!(responders(&s.lb, "other.test").await, other, "{settings}");
        let report = s.registry.tables().report();
        assert_eq!(report.revisions.contains_key("routes"), shop == "410", "{settings}");
    }
}
