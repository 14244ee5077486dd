//! Routes: matching, rewriting, traffic splits and per-route limits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;

use crate::backend::{Backend, ClosingBackend};
use crate::balancer::{Balancer, eventually};
use crate::client::{self, Client, TestResponse};
use crate::http2;
use crate::registry::Registry;

/// Starts a registry, a backend for each `"id service [version]"`, and a balancer with `settings` in its config file.
pub async fn system(instances: &[&str], settings: &str) -> (Registry, Vec<Backend>, Balancer) {
    let registry = Registry::start().await;
    let mut backends = Vec::new();
    for instance in instances {
        let words: Vec<&str> = instance.split(' ').collect();
        let backend = Backend::start(words[0]);
        let fields = json!({"service": words[1], "version": words.get(2).unwrap_or(&"")});
        registry.register_as(words[0], &backend.url(), &fields);
        backends.push(backend);
    }
    let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\n{settings}", registry.url());
    let lb = Balancer::spawn(&[], &config).await;
    for backend in &backends {
        lb.wait_for_check(&backend.id).await;
    }
    (registry, backends, lb)
}

async fn ask(lb: &Balancer, method: Method, target: &str, headers: &[(&str, &str)]) -> TestResponse {
    client::send(lb.http, client::request(method, target, headers, "")).await.expect("a response")
}

/// Returns the ID of the backend that served the request, or the status code if it is not 200.
async fn served_by(lb: &Balancer, method: Method, target: &str, headers: &[(&str, &str)]) -> String {
    let answer = ask(lb, method, target, headers).await;
    match answer.status {
        200 => answer.header("x-instance"),
        status => status.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_match_on_host_path_method_headers_and_query() {
    let routes = r#"
strategy: round_robin
routes:
  - name: shop
    match: { host: ["shop.example", "*.shop.example"] }
    service: shop
  - name: orders
    match: { path: [/orders, { regex: "/o/[0-9]+" }] }
    service: orders
  - name: new orders
    match: { path: /orders, method: POST }
    service: orders
    version: v2
    strategy: least_request
  - name: beta
    match: { path: /orders, headers: { x-beta: { present: true } }, query: { debug: 1 } }
    service: shop
  - name: pages
    match: { path: /pages, headers: { x-shelf: { regex: "s[0-9]+" } }, query: { page: { regex: "[0-9]+" } } }
    service: shop
"#;
    let (_registry, _backends, lb) = system(&["s shop", "o1 orders v1", "o2 orders v2"], routes).await;
    let (get, post) = (Method::GET, Method::POST);
    let host = ("host", "eu.shop.example:8080");
    for (method, target, headers, want) in [
        (&get, "/", &[][..], "s"),
        (&get, "/orders", &[host], "s"),
        (&get, "/", &[("host", "other")], "404"),
        (&post, "/orders/new", &[("host", "other")], "o2"),
        (&get, "/orders?debug=1", &[("host", "other"), ("x-beta", "")], "s"),
        (&get, "/ordersx", &[("host", "other")], "404"),
        (&get, "/o/x", &[("host", "other")], "404"),
        (&get, "/pages?page=12", &[("host", "other"), ("x-shelf", "s7")], "s"),
        (&get, "/pages?page=12", &[("host", "other"), ("x-shelf", "s7x")], "404"),
        (&get, "/pages?page=x12", &[("host", "other"), ("x-shelf", "s7")], "404"),
    ] {
        assert_eq!(
            served_by(&lb, method.clone(), target, headers).await,
            want,
            "{method} {target} {headers:?}"
        );
    }
    let mut of_orders = BTreeMap::new();
    for _ in 0..10 {
        *of_orders.entry(served_by(&lb, get.clone(), "/o/17", &[("host", "other")]).await).or_insert(0) += 1;
    }
    assert_eq!(of_orders, BTreeMap::from([("o1".to_owned(), 5), ("o2".to_owned(), 5)]));
    // A response is counted after it has been sent, so the client can receive it first.
    for line in [
        r#"backend_id="none",method="GET",path="none",status="404",strategy="round_robin"} 5"#,
        r#"backend_id="o2",method="POST",path="new orders",status="200",strategy="least_request"} 1"#,
        r#"backend_id="o1",method="GET",path="orders",status="200",strategy="round_robin"} 5"#,
        r#"balancer_refused_total{reason="no_route"} 5"#,
    ] {
        eventually(line, async || lb.metrics().await.contains(line)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn path_encoding_cannot_bypass_a_route() {
    let routes = "
routes:
  - match: { path: / }
    service: web
  - match: { path: /admin }
    service: admin
";
    let (_registry, backends, lb) = system(&["w web", "a admin"], routes).await;
    let raw = async |target: &str| {
        let request = format!("GET {target} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        client::raw(lb.http, request.as_bytes()).await
    };
    for target in ["/admin", "/%61dmin", "//admin", "/x/../admin/", "/%2e/admin", "http://x/admin"] {
        let answer = raw(target).await;
        assert!(answer.contains("x-instance: a"), "{target}: {answer}");
        let sent = target.trim_start_matches("http://x");
        assert!(answer.contains(&format!(r#""target":"{sent}""#)), "{target} was modified: {answer}");
    }
    let before = backends.iter().map(Backend::requests).sum::<usize>();
    for target in [
        "/admin/..%2f",
        "/x/..%2fadmin",
        "/x/..;/admin",
        "/..%5cadmin",
        "/%2fadmin",
        "/admin%2fx",
        "/admin;a=b",
        "/admin%00",
        "/%2561dmin",
        "/../admin",
        "/a//../admin",
        "/admin\\x",
    ] {
        let answer = raw(target).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{target}: {answer}");
    }
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), before);
    let answer = raw("/files/group%2fname").await;
    assert!(answer.contains(r#""target":"/files/group%2fname""#), "{answer}");
    assert!(lb.metrics().await.contains(r#"balancer_refused_total{reason="path"} 12"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_and_headers_are_rewritten() {
    let routes = r#"
routes:
  - match: { path: /api/v1 }
    service: web
    rewrite: { replacePrefix: /v2, host: "inner.example:81" }
    requestHeaders: { set: { x-env: prod, x-forwarded-proto: https }, add: { x-more: "1" }, remove: cookie }
    responseHeaders: { set: { x-instance: hidden }, add: { cache-control: no-store } }
  - match: { path: /app }
    service: web
    rewrite: { stripPrefix: true }
"#;
    let (_registry, _backends, lb) = system(&["w web"], routes).await;
    let sent = [("x-env", "dev"), ("x-more", "0"), ("cookie", "a=b"), ("x-keep", "k")];
    let answer = ask(&lb, Method::GET, "/api/v1/a%20b?x=/api/v1", &sent).await;
    assert_eq!(answer.json()["target"], "/v2/a%20b?x=/api/v1");
    for (name, want) in [
        ("host", "inner.example:81"),
        ("x-forwarded-host", "shop.example"),
        ("x-env", "prod"),
        ("x-more", "0|1"),
        ("cookie", ""),
        ("x-keep", "k"),
        ("x-forwarded-proto", "https"),
    ] {
        assert_eq!(answer.echoed(name), want, "{name}");
    }
    assert_eq!(
        (answer.header("x-instance"), answer.header("cache-control")),
        ("hidden".into(), "no-store".into())
    );
    for (target, want) in [("/app", "/"), ("/app/x?y", "/x?y"), ("/app/", "/"), ("/app?q", "/?q")] {
        assert_eq!(ask(&lb, Method::GET, target, &[]).await.json()["target"], want, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redirects_and_fixed_responses_need_no_backend() {
    let routes = r#"
routes:
  - match: { path: /old }
    redirect: { prefix: /new, status: 308 }
  - match: { host: secure.example }
    redirect: { scheme: https }
    responseHeaders: { add: { x-why: moved } }
  - match: { path: { exact: /robots.txt } }
    respond: { status: 200, body: "User-agent: *\n", contentType: text/robots }
"#;
    let (_registry, _backends, lb) = system(&[], routes).await;
    let mut kept = Client::connect(lb.http).await.unwrap();
    let answer = kept.get("/old/a%20b?c").await.unwrap();
    let location = |a: &TestResponse| a.header("location");
    assert_eq!((answer.status, location(&answer).as_str()), (308, "http://shop.example/new/a%20b?c"));
    let request = client::request(Method::GET, "/x?y", &[("host", "secure.example:8080")], "");
    let answer = kept.send(request).await.unwrap();
    assert_eq!((answer.status, location(&answer).as_str()), (302, "https://secure.example/x?y"));
    assert_eq!(answer.header("x-why"), "moved");
    let answer = kept.get("/robots.txt").await.unwrap();
    assert_eq!((answer.status, answer.text().as_str()), (200, "User-agent: *\n"));
    assert_eq!(answer.header("content-type"), "text/robots");
    assert_eq!(kept.get("/robots.txt/x").await.unwrap().status, 404);
}

/// The body is too large for a single write.
#[tokio::test(flavor = "multi_thread")]
async fn large_fixed_response_is_complete_over_http1_and_http2() {
    let long = "0123456789".repeat(100_000);
    let routes = format!("routes:\n  - respond: {{ status: 200, body: \"{long}\" }}\n");
    let (_registry, _backends, lb) = system(&[], &routes).await;
    let mut kept = Client::connect(lb.http).await.unwrap();
    for _ in 0..2 {
        assert!(kept.get("/").await.unwrap().text() == long);
        let head = kept.send(client::request(Method::HEAD, "/", &[], "")).await.unwrap();
        assert_eq!((head.header("content-length"), head.body.len()), (long.len().to_string(), 0));
    }
    assert!(http2::get(&mut http2::connect(lb.http).await, "/").await.text() == long);
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_split_follows_weights_keeps_sessions_and_fails_over() {
    let routes = "
routes:
  - match: { path: / }
    split: [{ service: web, version: v1, weight: 4 }, { service: web, version: v2, weight: 1 }]
  - match: { path: /sticky }
    split: [{ service: web, version: v1 }, { service: web, version: v2 }]
    strategy: sticky_sessions
  - match: { path: /services }
    split: [{ service: web, weight: 1 }, { service: shop, weight: 1 }]
";
    let (registry, _backends, lb) = system(&["one web v1", "two web v2", "three shop"], routes).await;
    let mut counts = BTreeMap::new();
    let mut kept = Client::connect(lb.http).await.unwrap();
    for _ in 0..500 {
        *counts.entry(kept.get("/").await.unwrap().header("x-instance")).or_insert(0) += 1;
    }
    // The expected count is 100 of 500. It falls outside these bounds once in a billion runs.
    assert!((45..=165).contains(&counts["two"]), "{counts:?}");
    let mut homes = BTreeMap::new();
    for session in 0..40 {
        let cookie = format!("SESSIONID=s{session}");
        let home = async || served_by(&lb, Method::GET, "/sticky", &[("cookie", &cookie)]).await;
        let first = home().await;
        assert_eq!(first, home().await, "a session stays with its version");
        *homes.entry(first).or_insert(0) += 1;
    }
    assert_eq!(homes.len(), 2, "{homes:?}");
    registry.deregister("two");
    eventually("the endpoint is removed", async || lb.endpoint("two", "state").await.is_null()).await;
    for _ in 0..50 {
        assert_eq!(kept.get("/").await.unwrap().header("x-instance"), "one");
    }
    let mut services = BTreeSet::new();
    for _ in 0..50 {
        services.insert(kept.get("/services").await.unwrap().header("x-instance"));
    }
    assert_eq!(services, BTreeSet::from(["one".to_owned(), "three".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_limit_returns_429_with_retry_after() {
    let routes = "
routes:
  - match: { path: /key }
    service: web
    rateLimit: { requests: 2, per: 1h, header: x-api-key }
  - match: { path: /all }
    service: web
    rateLimit: { requests: 1, per: 1h, burst: 3, by: route }
  - match: { path: /each }
    service: web
    rateLimit: { requests: 1, per: 1h }
";
    let (_registry, backends, lb) = system(&["w web"], routes).await;
    let status =
        async |target: &str, key: &str| ask(&lb, Method::GET, target, &[("x-api-key", key)]).await.status;
    for key in ["a", "b"] {
        assert_eq!((status("/key", key).await, status("/key", key).await), (200, 200));
        assert_eq!(status("/key", key).await, 429);
    }
    for key in ["a", "b", "c"] {
        assert_eq!(status("/all", key).await, 200);
    }
    for ip in [[127, 0, 0, 1], [127, 0, 0, 2]] {
        let mut kept = Client::connect_from(ip, lb.http).await.unwrap();
        for want in [200, 429] {
            assert_eq!(kept.get("/each").await.unwrap().status, want, "{ip:?}");
        }
    }
    let before = backends[0].requests();
    let answer = ask(&lb, Method::GET, "/all", &[]).await;
    assert_eq!((answer.status, answer.text().as_str()), (429, "Too many requests"));
    let wait: u32 = answer.header("retry-after").parse().expect("seconds");
    assert!((3000..=3600).contains(&wait), "{wait}");
    assert_eq!(backends[0].requests(), before);
    assert!(lb.metrics().await.contains(r#"balancer_refused_total{reason="rate_limit"} 5"#));
}

#[tokio::test(flavor = "multi_thread")]
async fn timeouts_and_retries_are_per_route() {
    let routes = "
routes:
  - match: { path: / }
    service: web
  - match: { path: /slow, query: { kind: response } }
    service: web
    timeouts: { response: 200ms }
  - match: { path: /sse }
    service: web
    timeouts: { total: 500ms }
  - match: { path: /upload }
    service: web
    timeouts: { bodyIdle: 300ms }
  - match: { path: /once }
    service: broken
    retry: { attempts: 1 }
  - match: { path: /unsent }
    service: broken
    retry: { on: connect }
  - match: { path: /again }
    service: broken
";
    let (registry, _backends, lb) = system(&["w web"], routes).await;
    let answer = ask(&lb, Method::GET, "/slow?ms=60000&kind=response", &[]).await;
    assert_eq!((answer.status, answer.text().contains("within 200ms")), (504, true), "{}", answer.text());
    assert_eq!(ask(&lb, Method::GET, "/slow?ms=500", &[]).await.status, 200);
    let half = b"POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\nsome";
    let answer = client::raw(lb.http, half).await;
    assert!(answer.starts_with("HTTP/1.1 408 "), "{answer}");
    // The total timeout aborts an endless stream, and the client sees the truncation.
    eventually("the stream is aborted", async || {
        let since = Instant::now();
        let answer = client::get(lb.http, "/sse").await;
        assert!(since.elapsed() >= Duration::from_millis(450), "{:?}", since.elapsed());
        // On a loaded machine the timeout may expire before the response starts.
        answer.inspect(|late| assert_eq!(late.status, 504)).is_err()
    })
    .await;

    let breakers = [ClosingBackend::start().await, ClosingBackend::start().await];
    for (id, breaker) in ["x", "y"].iter().zip(&breakers) {
        registry.register_as(id, &breaker.url(), &json!({"service": "broken"}));
        eventually("the endpoint is up", async || lb.endpoint(id, "state").await == "up").await;
    }
    let asked = || breakers.iter().map(ClosingBackend::requests).sum::<usize>();
    assert_eq!((ask(&lb, Method::GET, "/once", &[]).await.status, asked()), (502, 1));
    assert_eq!((ask(&lb, Method::GET, "/unsent", &[]).await.status, asked()), (502, 2));
    assert_eq!((ask(&lb, Method::GET, "/again", &[]).await.status, asked()), (502, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn round_robin_position_is_per_pool_and_survives_changes() {
    let routes = "strategy: round_robin\nroutes: [{ service: a, match: { path: /a } }, { service: b, match: { path: /b } }]";
    let (registry, _backends, lb) = system(&["a0 a", "a1 a", "b0 b", "b1 b"], routes).await;
    let mut served = Vec::new();
    for path in ["/a", "/b"].repeat(3) {
        served.push(served_by(&lb, Method::GET, path, &[]).await);
    }
    assert_eq!(served, ["a0", "b0", "a1", "b1", "a0", "b0"]);
    registry.register_as("a2", "ftp://nowhere", &json!({"service": "a"}));
    eventually("the endpoint is listed as unusable", async || lb.endpoint("a2", "state").await == "unusable")
        .await;
    assert_eq!(served_by(&lb, Method::GET, "/a", &[]).await, "a1");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_routes_a_path_cannot_escape_the_base_path() {
    let (registry, _, lb) = system(&[], "").await;
    let backend = Backend::start("b");
    registry.register("b", &format!("{}/public", backend.url()));
    lb.wait_for_rotation(&["b"]).await;
    for (target, want) in
        [("/a/../b", "b"), ("/../admin", "400"), ("/%2e%2e/admin", "400"), ("/..%2fadmin", "400")]
    {
        assert_eq!(served_by(&lb, Method::GET, target, &[]).await, want, "{target}");
    }
    let explained = client::get(lb.admin, "/v1/explain?path=/../admin").await.unwrap().json();
    assert_eq!(explained["why"], "the path leads above the root");
}

#[tokio::test(flavor = "multi_thread")]
async fn explicit_metrics_route_overrides_the_built_in_endpoint() {
    let routes =
        "routes:\n- { match: { host: own }, service: web }\n- { match: { path: / }, service: web }\n";
    let (_registry, _backends, lb) = system(&["w web"], routes).await;
    assert!(ask(&lb, Method::GET, "/metrics", &[]).await.text().contains("balancer_pool_revision"));

    let routes = format!("{routes}- {{ match: {{ path: /metrics }}, respond: {{ status: 403 }} }}");
    let (_registry, _backends, lb) = system(&["w web"], &routes).await;
    assert_eq!(served_by(&lb, Method::GET, "/metrics", &[]).await, "403");
    assert_eq!(served_by(&lb, Method::GET, "/metrics", &[("host", "own")]).await, "w");
    assert!(lb.metrics().await.contains("balancer_pool_revision"));
}
