//! Authentication by another service.

use std::sync::{Arc, Mutex};

use http::Method;
use serde_json::json;

use crate::backend::{Backend, unique_address};
use crate::balancer::{Balancer, eventually};
use crate::client::{self, request};
use crate::registry::Registry;
use crate::scripted::{ScriptedBackend, header};
use crate::site;

const SETTINGS: &str = "
policies:
  sso: { forwardAuth: { service: auth, path: /verify?x=1, copyHeaders: [X-User, x-groups], timeout: 10s } }
  brief: { forwardAuth: { service: auth, path: /verify, timeout: 200ms } }
  orphan: { forwardAuth: { service: absent, path: /verify } }
routes:
- { match: { path: /brief }, service: web, policy: brief }
- { match: { path: /orphan }, service: web, policy: orphan }
- { match: { path: /fixed }, respond: { status: 200 }, policy: sso }
- { service: web, policy: sso }";

struct System {
    registry: Registry,
    backend: Backend,
    lb: Balancer,
    auth: ScriptedBackend,
    /// The heads that the authentication service has received.
    asked: Arc<Mutex<Vec<String>>>,
}

/// Starts a system whose authentication service acts as the request's `x-case` says.
async fn system() -> System {
    let (registry, backend, lb) = site::start(SETTINGS).await;
    let asked = Arc::new(Mutex::new(Vec::new()));
    let heads = asked.clone();
    let auth = ScriptedBackend::start(move |mut connection| {
        let heads = heads.clone();
        async move {
            while let Some(head) = connection.head().await {
                heads.lock().unwrap().push(head.clone());
                match header(&head, "x-case").unwrap_or_default() {
                    "ann" => connection.respond("200 OK\r\nx-user: ann\r\nx-other: 1", "ignored").await,
                    "refresh" => connection.respond("202 OK\r\nset-cookie: a=1\r\nset-cookie: b=2", "").await,
                    "login" => {
                        let start =
                            "302 Found\r\nlocation: /login\r\nset-cookie: csrf=1\r\ncontent-type: text/html";
                        connection.respond(start, "<a>").await;
                    }
                    "huge" => connection.respond("401 No", &"x".repeat(300_000)).await,
                    "silent" => std::future::pending().await,
                    "broken" => return,
                    _ => connection.respond("200 OK", "").await,
                }
            }
        }
    })
    .await;
    registry.register_as("auth", &auth.url, &json!({"service": "auth"}));
    site::wait_until_up(&lb, "auth").await;
    System { registry, backend, lb, auth, asked }
}

#[tokio::test(flavor = "multi_thread")]
async fn identity_comes_only_from_the_service() {
    let System { lb, .. } = &system().await;
    let forged = [("x-user", "root"), ("x_user", "root"), ("x-groups", "admin"), ("connection", "x-user")];
    for (case, user) in [("ann", "ann"), ("anonymous", "")] {
        let response = site::get(lb, "/", &[&forged[..], &[("x-case", case)]].concat()).await;
        let seen = ["x-user", "x_user", "x-groups", "x-other"].map(|name| response.echoed(name));
        assert_eq!(seen, [user, "", "", ""]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn service_is_told_the_real_request_without_its_body() {
    let System { lb, asked, .. } = &system().await;
    let headers = [
        ("x-forwarded-for", "10.0.0.1"),
        ("x-forwarded-host", "public.example"),
        ("x-forwarded-proto", "https"),
        ("x-forwarded-method", "OPTIONS"),
        ("x_forwarded_uri", "/public"),
        ("x-original-url", "/public"),
        ("forwarded", "for=10.0.0.1"),
        ("x-user", "root"),
        ("if-none-match", "*"),
        ("cookie", "session=1"),
        ("x-request-id", "r-1"),
    ];
    let sent = request(Method::POST, "/public/..//%61dmin/?q=%2F", &headers, "hello");
    assert_eq!(client::send(lb.http, sent).await.unwrap().json()["body_bytes"], 5);
    expect_test::expect![[r#"
        GET /verify?x=1 HTTP/1.1
        host: shop.example
        cookie: session=1
        x-forwarded-method: POST
        x-forwarded-proto: http
        x-forwarded-host: shop.example
        x-forwarded-port: 80
        x-forwarded-uri: /admin/?q=%2F
        x-forwarded-for: 127.0.0.1
        x-real-ip: 127.0.0.1
        x-request-id: r-1"#]]
    .assert_eq(asked.lock().unwrap()[0].replace('\r', "").trim_end());
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_and_cookies_reach_the_client() {
    let System { lb, backend, asked, .. } = &system().await;
    let login = site::get(lb, "/", &[("x-case", "login")]).await;
    assert_eq!((login.status, &*login.text()), (302, "<a>"));
    assert_eq!(
        ["location", "set-cookie", "content-type"].map(|name| login.header(name)),
        ["/login", "csrf=1", "text/html"]
    );
    assert_eq!((backend.requests(), asked.lock().unwrap().len()), (0, 1));
    assert_eq!(site::logged(lb, "reason", "unauthenticated").await["policy"], "sso");

    let own = [("x-case", "refresh"), ("x-reply-set-cookie", "own=1"), ("x-reply-cache-control", "public")];
    let refreshed = site::get(lb, "/reply", &own).await;
    assert_eq!(
        [refreshed.header("set-cookie"), refreshed.header("cache-control")],
        ["own=1|a=1|b=2", "private"]
    );
    assert_eq!(site::get(lb, "/fixed", &own).await.header("set-cookie"), "a=1|b=2");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_failure_gives_503() {
    let System { lb, backend, .. } = &system().await;
    for (path, case) in [("/brief", "silent"), ("/", "huge"), ("/orphan", "ann"), ("/", "broken")] {
        assert_eq!(site::get(lb, path, &[("x-case", case)]).await.status, 503, "{path} {case}");
    }
    assert_eq!(backend.requests(), 0);
    assert_eq!(site::logged(lb, "path", "/orphan").await["why"], "absent has no usable instance");
    assert_eq!(lb.metric("balancer_authentications_total{result=\"failed\"}").await, 4.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_instance_is_skipped_and_http2_instances_work() {
    let (registry, _backend, lb) = site::start(&SETTINGS.replace("/verify?x=1", "/health")).await;
    let (mut dead, alive) = (Backend::at("dead", unique_address()), Backend::start("alive"));
    registry.register_as("dead", &dead.url(), &json!({"service": "auth"}));
    registry.register_as("alive", &alive.url(), &json!({"service": "auth", "metadata": {"protocol": "h2c"}}));
    site::wait_until_up(&lb, "dead").await;
    site::wait_until_up(&lb, "alive").await;
    dead.kill();
    for _ in 0..12 {
        assert_eq!(site::get(&lb, "/", &[]).await.status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_of_the_service_waits_for_its_calls() {
    let System { registry, lb, auth, asked, .. } = &system().await;
    let _waiting =
        tokio::spawn(client::send(lb.http, request(Method::GET, "/", &[("x-case", "silent")], "")));
    eventually("the service is asked", async || asked.lock().unwrap().len() == 1).await;
    registry.register_as("auth", &auth.url, &json!({"service": "auth", "status": "DRAINING"}));
    eventually("the call is an obstacle", async || {
        registry
            .deploys()
            .roster()
            .obstacles
            .get("auth")
            .is_some_and(|why| why == "IN_USE: 1 request in flight")
    })
    .await;
}
