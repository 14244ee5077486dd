//! Routes that services store in the registry, and their place among those of the file.

use std::sync::atomic::{AtomicUsize, Ordering};

use http::Method;
use serde_json::{Value, json};

use crate::backend::Backend;
use crate::balancer::{Balancer, eventually};
use crate::client;
use crate::registry::Registry;

/// A registry with tables, and a balancer that follows it.
pub struct System {
    pub registry: Registry,
    pub lb: Balancer,
    pub backends: Vec<Backend>,
    pub config: String,
    keys: AtomicUsize,
}

impl System {
    pub async fn start(settings: &str) -> System {
        let registry = Registry::start().await;
        let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\n{settings}", registry.url());
        let lb = Balancer::spawn(&[], &config).await;
        eventually("the balancer is ready", async || lb.ready().await).await;
        System { registry, lb, backends: Vec::new(), config, keys: AtomicUsize::new(0) }
    }

    /// Registers a backend with more instance `fields`, and waits for its check. Its service is `id` up to a hyphen.
    pub async fn add(&mut self, id: &str, mut fields: Value) {
        let backend = Backend::start(id);
        fields["service"] = id.split('-').next().into();
        self.registry.register_as(id, &backend.url(), &fields);
        self.lb.wait_for_check(id).await;
        self.backends.push(backend);
        self.obstacle(id).await;
    }

    /// Stores a route, waits until the balancer acknowledges it, and returns its key.
    pub async fn store(&self, service: &str, route: Value) -> String {
        let key = format!("{service}\t{}", self.keys.fetch_add(1, Ordering::SeqCst));
        self.acknowledged(self.registry.tables().put("routes", &key, route.to_string())).await;
        key
    }

    pub async fn delete(&self, key: &str) {
        self.acknowledged(self.registry.tables().delete("routes", key)).await;
    }

    async fn acknowledged(&self, revision: u64) {
        let is_served = async || self.registry.tables().report().revisions.get("routes") == Some(&revision);
        eventually("the routes are acknowledged", is_served).await;
    }

    /// Returns the routes from the file and from tags that the balancer reports, each with the reason for its rejection.
    pub fn listed(&self) -> Vec<String> {
        let describe = |notice| match notice {
            flux_records::Notice::Route { service, source, name, rejection } => {
                Some([service, source, name].into_iter().chain(rejection).collect::<Vec<_>>().join(" "))
            }
            _ => None,
        };
        self.registry.tables().report().notices.into_values().filter_map(describe).collect()
    }

    pub fn problem(&self, key: &str) -> Option<String> {
        self.registry.tables().report().problems.remove(&("routes".to_owned(), key.to_owned()))
    }

    /// Returns the obstacle of `id` as of the current catalog.
    pub async fn obstacle(&self, id: &str) -> Option<String> {
        let is_current = async || self.registry.deploys().roster().revision == self.registry.revision();
        eventually("the catalog is acknowledged", is_current).await;
        self.registry.deploys().roster().obstacles.get(id).cloned()
    }

    pub async fn get(&self, url: &str) -> String {
        answer(&self.lb, url, &[]).await
    }

    pub async fn admin(&self, path: &str) -> Value {
        client::get(self.lb.admin, path).await.unwrap().json()
    }
}

/// Requests `HOST/PATH`. Returns the instance and the path that it got, or else the status.
pub async fn answer(lb: &Balancer, url: &str, headers: &[(&str, &str)]) -> String {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let request = client::request(Method::GET, path, &[&[("host", host)], headers].concat(), "");
    let response = client::send(lb.http, request).await.unwrap();
    match response.header("x-instance").as_str() {
        "" => response.status.to_string(),
        instance => format!("{instance} {}", response.json()["target"].as_str().unwrap()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn route_is_served_once_acknowledged_and_outlives_its_instances() {
    let mut s = System::start("registryRoutes: true").await;
    s.add("web-1", json!({"version": "v1"})).await;
    s.add("web-2", json!({"version": "v2"})).await;
    assert_eq!(s.get("shop.test/").await, "404");

    let rewrite = json!({"stripPrefix": true});
    let key = s
        .store(
            "web",
            json!({"match": {"host": "shop.test", "path": "/a"}, "version": "v2", "rewrite": rewrite}),
        )
        .await;
    s.store("web", json!({"match": {"host": "shop.test"}, "version": "v1"})).await;
    assert_eq!([s.get("SHOP.test.:80/a/b").await, s.get("shop.test/ab").await], ["web-2 /b", "web-1 /ab"]);
    assert_eq!(s.get("other.test/").await, "404");

    let explained = s.admin("/v1/explain?host=shop.test&path=/a").await;
    let route = &explained["route"];
    assert_eq!([&route["source"], &route["owner"], &explained["picked"]], ["registry", "web", "web-2"]);
    assert_eq!(explained["routes_passed_over"][0]["source"], "registry");
    assert_eq!(s.admin("/v1/routes").await["routes"][2]["source"], "registry");
    assert_eq!(s.lb.endpoint("web-2", "in_rotation").await, true);

    s.registry.deregister("web-2");
    s.obstacle("web-2").await;
    assert_eq!(s.get("shop.test/a").await, "503");
    s.delete(&key).await;
    assert_eq!(s.get("shop.test/a").await, "web-1 /a");
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_route_cannot_take_traffic_from_the_file() {
    let mut s = System::start(
        "registryRoutes: true\nroutes:\n\
         - { match: { host: [admin.test, '*.inner.test'], path: /app }, service: admin }\n\
         - { match: { path: /private }, respond: { status: 403 } }\n\
         - { match: { path: / }, respond: { status: 410 } }\n",
    )
    .await;
    s.add("admin-1", json!({})).await;
    s.add("thief-1", json!({})).await;
    for conditions in [
        json!({"host": "admin.test", "path": "/app/login"}),
        json!({"host": "admin.test", "path": {"exact": "/app/login"}}),
        json!({"host": "admin.test", "path": {"regex": "/app/.*"}}),
        json!({"host": "admin.test", "path": "/app", "headers": {"x-a": {"present": true}}}),
        json!({"host": "ADMIN.Test."}),
        json!({"host": ["own.test", "a.inner.test"]}),
        json!({"host": "*.b.inner.test"}),
    ] {
        let problem = s.problem(&s.store("thief", json!({"match": conditions})).await).unwrap();
        assert!(
            problem.starts_with("FAILED: route ") && problem.contains("file names the host"),
            "{problem}"
        );
    }
    assert_eq!(s.get("own.test/").await, "thief-1 /");
    // These are served, but not on the file's hosts and paths.
    for conditions in [
        json!({"host": "*.test", "path": ["/", "/app/login", "/private/x"]}),
        json!({"path": {"regex": "/(app|other).*"}, "method": "GET"}),
    ] {
        assert_eq!(s.problem(&s.store("thief", json!({"match": conditions})).await), None);
    }
    for host in ["admin.test", "ADMIN.TEST.", "a.inner.test", "a.b.inner.test"] {
        assert_eq!(answer(&s.lb, &format!("{host}/app/login"), &[("x-a", "1")]).await, "admin-1 /app/login");
        assert_eq!(s.get(&format!("{host}/other")).await, "410");
    }
    assert_eq!([s.get("free.test/private/x").await, s.get("free.test/x").await], ["403", "thief-1 /x"]);
    assert_eq!([s.get("elsewhere/other").await, s.get("elsewhere/x").await], ["thief-1 /other", "410"]);
    assert!(s.listed().contains(&"admin file admin.test/app".to_owned()), "{:?}", s.listed());
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn balancer_becomes_ready_with_a_registry_that_has_no_tables() {
    let registry = Registry::start().await;
    let config =
        format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nregistryRoutes: true", registry.url());
    let lb = Balancer::spawn(&[], &config).await;
    eventually("the balancer is ready", async || lb.ready().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_route_gets_the_metrics_path_only_for_itself() {
    let mut s = System::start("registryRoutes: true").await;
    s.add("web-1", json!({})).await;
    s.store("web", json!({"match": {"host": "shop.test", "path": "/metrics"}})).await;
    assert_eq!(
        [s.get("shop.test/metrics").await, s.get("other.test/metrics").await],
        ["web-1 /metrics", "200"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn route_that_cannot_be_honoured_gives_503_and_holds_back_new_instances() {
    let mut s = System::start("registryRoutes: true").await;
    s.add("web-old", json!({})).await;
    s.store("web", json!({"match": {"host": "shop.test"}, "version": "v1"})).await;
    s.store("web", json!({"match": {"host": "www.test"}})).await;
    let mut keys = Vec::new();
    for (path, key, value, reason) in [
        ("/a", "policy", "office", "unknown policy \"office\""),
        ("/b", "laterKey", "1", "unknown key \"laterKey\""),
        ("/c", "service", "api", "cannot send requests to \"api\""),
        ("/d", "hashOn", "clientIp", "requires the consistent_hash strategy"),
    ] {
        keys.push(s.store("web", json!({"match": {"host": "www.test", "path": path}, key: value})).await);
        let problem = s.problem(&keys[keys.len() - 1]).unwrap();
        assert!(
            problem.starts_with(&format!("FAILED: route www.test{path} ")) && problem.contains(reason),
            "{problem}"
        );
        assert_eq!(
            [s.get(&format!("www.test{path}/x")).await, s.get("www.test/").await],
            ["503", "web-old /"]
        );
    }
    let explained = s.admin("/v1/explain?host=www.test&path=/a").await;
    assert!(explained["why"].as_str().unwrap().contains("unknown policy"), "{explained}");

    s.add("web-new", json!({})).await;
    s.add("api-1", json!({})).await;
    assert!(
        s.obstacle("web-new").await.unwrap().starts_with("NOT_READY: route www.test/a responds with 503")
    );
    assert_eq!([s.obstacle("web-old").await, s.obstacle("api-1").await], [None, None]);
    for key in &keys {
        s.delete(key).await;
        assert_eq!(s.problem(key), None);
    }
    eventually("the obstacle is gone", async || s.obstacle("web-new").await.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_of_a_stored_route_is_not_ready_until_it_is_healthy() {
    let s = System::start("registryRoutes: true").await;
    let sick = Backend::start("sick");
    sick.seen.sick.store(true, Ordering::SeqCst);
    s.registry.register("sick", &sick.url());
    assert_eq!(s.obstacle("sick").await, None);
    s.store("web", json!({"match": {"host": "shop.test"}})).await;
    assert!(s.obstacle("sick").await.is_some_and(|reason| reason.starts_with("NOT_READY")));
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_that_a_policy_of_a_route_asks_is_not_ready_until_it_is_healthy() {
    let mut s = System::start(
        "registryRoutes: true\ntagRoutes: { formats: fabio, hosts: '*' }\n\
         policies: { login: { forwardAuth: { service: auth, path: /check } } }",
    )
    .await;
    let sick = Backend::start("sick");
    sick.seen.sick.store(true, Ordering::SeqCst);
    s.registry.register_as("sick", &sick.url(), &json!({"service": "auth"}));
    assert_eq!(s.obstacle("sick").await, None);
    let key = s.store("web", json!({"match": {"host": "shop.test"}, "policy": "login"})).await;
    assert!(s.obstacle("sick").await.is_some());
    s.delete(&key).await;
    assert_eq!(s.obstacle("sick").await, None);
    s.add("web-1", json!({"tags": ["urlprefix-tag.test/ auth=login"]})).await;
    assert!(s.obstacle("sick").await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_survive_a_kill_while_the_registry_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let sources = "registryRoutes: true\ntagRoutes: { formats: fabio, hosts: '*' }";
    let mut s = System::start(&format!("{sources}\nstateDir: {}", dir.path().display())).await;
    s.add("web-1", json!({"tags": ["urlprefix-tag.test/"]})).await;
    s.store("web", json!({"match": {"host": "shop.test"}})).await;
    let has = |file: &str, text: &str| {
        std::fs::read_to_string(dir.path().join(file)).is_ok_and(|all| all.contains(text))
    };
    let is_saved =
        async || has("endpoints-balancer.json", "shop.test") && has("endpoints-balancer.json", "web-1");
    eventually("the state is saved", is_saved).await;

    let System { registry, lb, config, backends: _backends, .. } = s;
    drop(lb);
    let stopped = registry.stop().await;
    let lb = Balancer::spawn(&[], &config).await;
    for (url, want) in [("shop.test/", "web-1 /"), ("tag.test/", "web-1 /"), ("other.test/", "404")] {
        assert_eq!(answer(&lb, url, &[]).await, want);
    }

    let registry = stopped.restart().await;
    registry.tables().delete("routes", "web\t0");
    eventually("the route is gone", async || answer(&lb, "shop.test/", &[]).await == "404").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_is_checked_only_while_a_route_uses_its_service() {
    let mut s = System::start("registryRoutes: true").await;
    s.add("web-1", json!({})).await;
    assert_eq!(s.lb.endpoint("web-1", "why").await, "not routed");
    let healthy = "balancer_healthy_endpoints{service=\"web\"}";
    assert!(!s.lb.metrics().await.contains(healthy));

    let key = s.store("web", json!({"match": {"host": "shop.test"}})).await;
    assert_eq!(s.get("shop.test/").await, "web-1 /");
    s.lb.wait_for_rotation(&["web-1"]).await;
    assert!(s.lb.metrics().await.contains(healthy));
    s.delete(&key).await;
    assert_eq!(s.lb.endpoint("web-1", "why").await, "not routed");
}

#[tokio::test(flavor = "multi_thread")]
async fn newly_routed_instance_that_fails_its_check_gets_no_request() {
    let mut s = System::start("registryRoutes: true").await;
    s.add("web-1", json!({})).await;
    s.add("web-2", json!({})).await;
    s.backends[1].seen.sick.store(true, Ordering::SeqCst);

    let requests = eventually("the route is served", async || {
        for _ in 0..100 {
            s.get("shop.test/").await;
        }
        s.backends[0].requests() >= 10
    });
    tokio::join!(requests, s.store("web", json!({"match": {"host": "shop.test"}})));
    assert_eq!(s.backends[1].requests(), 0);
}
