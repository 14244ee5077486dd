//! Endpoint selection: hashing, signed sessions, latency, zones, concurrency limits and health check types.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::Method;
use serde_json::json;

use crate::backend::{Backend, RecordingBackend};
use crate::balancer::{Balancer, eventually, system_with};
use crate::client::{self, TestResponse};
use crate::registry::Registry;

const SECRET: &str = "stickySecret: of-all-our-balancers\n";

async fn get(lb: &Balancer, path: &str, headers: &[(&str, &str)]) -> TestResponse {
    client::send(lb.http, client::request(Method::GET, path, headers, "")).await.expect("a response")
}

/// Starts a balancer for `registry` and waits until `ids` are in rotation.
async fn start_balancer(registry: &Registry, settings: &str, ids: &[&str]) -> Balancer {
    let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\n{settings}", registry.url());
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(ids).await;
    lb
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn header_hash_picks_the_same_backend_on_every_balancer() {
    let settings = "strategy: consistent_hash\nhashOn: header:X-Cart\n";
    let (registry, mut backends, one) = system_with(3, settings).await;
    let two = start_balancer(&registry, settings, &["b0", "b1", "b2"]).await;
    let mut homes = BTreeMap::new();
    for i in 0..30 {
        let cart = format!("cart-{i}");
        let (a, b) = (get(&one, "/", &[("x-cart", &cart)]).await, get(&two, "/", &[("x-cart", &cart)]).await);
        assert_eq!(a.header("x-instance"), b.header("x-instance"));
        homes.insert(cart, a.header("x-instance"));
    }
    assert_eq!(homes.values().collect::<BTreeSet<_>>().len(), 3, "carts should spread over all backends");
    assert_eq!(get(&one, "/", &[]).await.status, 200, "a request without a cart is served, too");
    backends[1].kill();
    one.wait_for_rotation(&["b0", "b2"]).await;
    for (cart, home) in homes {
        let now = get(&one, "/", &[("x-cart", &cart)]).await.header("x-instance");
        assert!(now == home || home == "b1", "{cart} moved from {home} to {now}");
    }
}

/// Each route has its own hash key.
#[tokio::test(flavor = "multi_thread")]
async fn client_address_and_cookie_can_be_hash_keys() {
    let settings = "\
strategy: consistent_hash
routes:
  - { service: web }
  - { service: web, match: { path: /cart }, hashOn: 'cookie:cart' }
";
    let (_registry, _backends, lb) = system_with(3, settings).await;
    for (path, distinct) in [("/", 1), ("/cart", 3)] {
        let mut homes = BTreeSet::new();
        for i in 0..30 {
            let cookie = format!("theme=dark; cart={i}");
            let home = get(&lb, path, &[("cookie", &cookie)]).await.header("x-instance");
            assert_eq!(get(&lb, path, &[("cookie", &cookie)]).await.header("x-instance"), home);
            homes.insert(home);
        }
        assert_eq!(homes.len(), distinct, "{path}");
    }
    let mut homes = BTreeSet::new();
    for last in 1..=30 {
        let mut client = client::Client::connect_from([127, 0, 0, last], lb.http).await.unwrap();
        homes.insert(client.get("/").await.unwrap().header("x-instance"));
    }
    assert_eq!(homes.len(), 3, "30 client addresses should spread over all backends");
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_is_proportional_to_weight() {
    let registry = Registry::start().await;
    let (heavy, light) = (Backend::start("heavy"), Backend::start("light"));
    registry.register_as("heavy", &heavy.url(), &json!({"weight": 300}));
    registry.register_as("light", &light.url(), &json!({"weight": 100}));
    let lb = start_balancer(&registry, "strategy: round_robin\n", &["heavy", "light"]).await;
    assert_eq!(lb.endpoint("heavy", "share").await, 0.75);
    for _ in 0..8 {
        assert_eq!(get(&lb, "/", &[]).await.status, 200);
    }
    assert_eq!((heavy.requests(), light.requests()), (6, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_session_works_on_every_balancer_and_is_reissued_after_deregistration() {
    let settings = &format!("strategy: sticky_sessions\n{SECRET}");
    let (registry, mut backends, one) = system_with(3, settings).await;
    let two = start_balancer(&registry, settings, &["b0", "b1", "b2"]).await;
    let first = get(&one, "/own-session", &[]).await;
    let cookies: Vec<&str> =
        first.headers.get_all("set-cookie").iter().map(|v| v.to_str().unwrap()).collect();
    assert_eq!(
        cookies[0], "SESSIONID=of-the-application; Path=/",
        "the application's cookie should be preserved"
    );
    let attributes = cookies[1].split_once("; ").map(|(_, a)| a);
    assert_eq!(attributes, Some("Path=/; Max-Age=86400; HttpOnly; SameSite=Lax"));
    let pair = cookies[1].split(';').next().unwrap().to_owned();
    assert!(pair.starts_with("LBSESSION=1."), "{pair}");
    let cookie = format!("SESSIONID=of-the-application; {pair}");
    let home = get(&one, "/", &[("cookie", &cookie)]).await.header("x-instance");
    for lb in [&one, &two, &one] {
        let answer = get(lb, "/", &[("cookie", &cookie)]).await;
        assert_eq!((answer.header("x-instance"), answer.header("set-cookie")), (home.clone(), String::new()));
    }
    let forged = format!("{}0", &pair[..pair.len() - 1]);
    let forged = if forged == pair { format!("{}1", &pair[..pair.len() - 1]) } else { forged };
    assert_ne!(
        get(&one, "/", &[("cookie", &forged)]).await.header("set-cookie"),
        "",
        "a forged cookie should be replaced"
    );

    // The session's backend is down but may return, so the session moves temporarily.
    let others: Vec<&str> = ["b0", "b1", "b2"].into_iter().filter(|id| *id != home).collect();
    backends.iter_mut().find(|b| b.id == home).unwrap().kill();
    one.wait_for_rotation(&others).await;
    two.wait_for_rotation(&others).await;
    let (a, b) = (get(&one, "/", &[("cookie", &cookie)]).await, get(&two, "/", &[("cookie", &cookie)]).await);
    assert_eq!(a.header("x-instance"), b.header("x-instance"));
    assert_eq!((a.header("set-cookie"), b.header("set-cookie")), (String::new(), String::new()));
    // The backend is deregistered, so the session gets a new cookie.
    registry.deregister(&home);
    eventually("the endpoint is removed", async || one.endpoint(&home, "state").await.is_null()).await;
    let moved = get(&one, "/", &[("cookie", &cookie)]).await;
    let fresh = moved.header("set-cookie").split(';').next().unwrap().to_owned();
    assert!(fresh.starts_with("LBSESSION=1.") && fresh != pair, "{fresh}");
    let again = get(&one, "/", &[("cookie", &fresh)]).await;
    assert_eq!(
        (again.header("x-instance"), again.header("set-cookie")),
        (moved.header("x-instance"), "".into())
    );
}

/// Routes to the same service share a session. Different services on one host have separate sessions.
#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_per_service() {
    let registry = Registry::start().await;
    let backends: Vec<Backend> =
        ["cart-1", "cart-2", "cart-3", "shop-1", "shop-2", "shop-3"].map(Backend::start).into();
    for backend in &backends {
        registry.register_as(&backend.id, &backend.url(), &json!({"service": &backend.id[..4]}));
    }
    let route =
        |path: &str, service: &str| format!("  - {{ match: {{ path: {path} }}, service: {service} }}\n");
    let routes = [route("/cart", "cart"), route("/basket", "cart"), route("/", "shop")].concat();
    let settings = &format!("strategy: sticky_sessions\n{SECRET}routes:\n{routes}");
    let ids: Vec<&str> = backends.iter().map(|b| b.id.as_str()).collect();
    let (one, two) =
        (start_balancer(&registry, settings, &ids).await, start_balancer(&registry, settings, &ids).await);
    let (mut cookies, mut homes) = (Vec::new(), Vec::new());
    for path in ["/cart", "/"] {
        let first = get(&one, path, &[("cookie", &cookies.join("; "))]).await;
        homes.push(first.header("x-instance"));
        let cookie = first.header("set-cookie").split(';').next().unwrap().to_owned();
        assert!(cookie.starts_with("LBSESSION_"), "{cookie}");
        cookies.push(cookie);
    }
    assert_ne!(cookies[0].split('=').next(), cookies[1].split('=').next());
    for lb in [&one, &two] {
        for (path, home) in [("/cart", &homes[0]), ("/", &homes[1]), ("/basket", &homes[0])] {
            let answer = get(lb, path, &[("cookie", &cookies.join("; "))]).await;
            assert_eq!((&answer.header("x-instance"), answer.header("set-cookie")), (home, String::new()));
        }
    }
}

/// "Unavailable" responses in HTTP and in gRPC. The gRPC one has HTTP status 200.
const UNAVAILABLE: [&[u8]; 2] = [
    b"HTTP/1.1 503 No\r\ncontent-length: 0\r\n\r\n",
    b"HTTP/1.1 200 OK\r\ncontent-type: application/grpc\r\ngrpc-status: 14\r\ncontent-length: 0\r\n\r\n",
];
/// gRPC RESOURCE_EXHAUSTED. A client that exceeds its quota also gets it, so it must not eject the endpoint.
const EXHAUSTED: &[u8] =
    b"HTTP/1.1 200 OK\r\ncontent-type: application/grpc+proto\r\ngrpc-status: 8\r\ncontent-length: 0\r\n\r\n";

/// Starts two backends. `bad` returns `answer` for every request.
async fn half_failing(
    settings: &str,
    answer: &'static [u8],
) -> (Registry, Backend, RecordingBackend, Balancer) {
    let registry = Registry::start().await;
    let (good, bad) = (Backend::start("good"), RecordingBackend::start(answer).await);
    registry.register("good", &good.url());
    registry.register("bad", &bad.url());
    let lb = start_balancer(&registry, settings, &["bad", "good"]).await;
    (registry, good, bad, lb)
}

/// Errors are usually the fastest responses.
#[tokio::test(flavor = "multi_thread")]
async fn peak_ewma_does_not_favour_a_backend_that_fails_fast() {
    for answer in UNAVAILABLE.into_iter().chain([EXHAUSTED]) {
        let (_registry, _good, bad, lb) = half_failing("strategy: peak_ewma\n", answer).await;
        for _ in 0..100 {
            get(&lb, "/slow?ms=3", &[]).await;
        }
        let failed = bad.text().matches("GET /slow").count();
        assert!(failed < 25, "{failed} of 100 requests went to the failing backend");
        for id in ["good", "bad"] {
            let latency = lb.endpoint(id, "latency_ms").await;
            assert!(
                latency.as_f64().is_none_or(|ms| ms > 0.0) && (id == "bad" || latency.is_number()),
                "{latency}"
            );
        }
    }
}

/// Otherwise a stalled endpoint would never get a latency estimate, and would be picked whenever it is idle.
#[tokio::test(flavor = "multi_thread")]
async fn peak_ewma_records_the_latency_of_cancelled_requests() {
    let (_registry, _backends, lb) = system_with(1, "strategy: peak_ewma\n").await;
    let gives_up = tokio::spawn(client::get(lb.http, "/never"));
    eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
    assert!(lb.endpoint("b0", "latency_ms").await.is_null());
    gives_up.abort();
    eventually("the endpoint has a latency estimate", async || {
        lb.endpoint("b0", "latency_ms").await.is_number()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn local_zone_is_preferred_and_others_are_fallbacks() {
    let registry = Registry::start().await;
    let (mut here, there) = (Backend::start("here"), Backend::start("there"));
    registry.register_as("here", &here.url(), &json!({"zone": "a"}));
    registry.register_as("there", &there.url(), &json!({"zone": "b"}));
    let lb = start_balancer(&registry, "zone: a\n", &["here"]).await;
    eventually("the endpoint in the other zone is up", async || lb.endpoint("there", "state").await == "up")
        .await;
    lb.wait_for_rotation(&["here"]).await;
    for _ in 0..10 {
        assert_eq!(get(&lb, "/", &[]).await.header("x-instance"), "here");
    }
    assert_eq!(lb.endpoint("there", "zone").await, "b");
    let why = "probe passed; on standby while the local zone has capacity";
    assert_eq!(lb.endpoint("there", "why").await, why);
    assert_eq!(lb.endpoint("here", "share").await, 1.0);
    here.kill();
    for _ in 0..10 {
        assert_eq!(get(&lb, "/", &[]).await.header("x-instance"), "there");
    }
    here.revive();
    lb.wait_for_rotation(&["here"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_start_reduces_the_weight_of_a_new_endpoint() {
    let (registry, _backends, lb) = system_with(1, "slowStart: 1h\n").await;
    let fresh = Backend::start("b1");
    registry.register("b1", &fresh.url());
    lb.wait_for_rotation(&["b0", "b1"]).await;
    assert_eq!(lb.endpoint("b1", "weight_in_effect").await, 10.0);
    assert_eq!(lb.endpoint("b1", "weight").await, 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_errors_eject_only_when_enabled() {
    const COUNTED: &str = "outlierDetection: {gatewayErrors: true}\n";
    let [http, grpc] = UNAVAILABLE;
    let cases = [
        (COUNTED, http, true),
        (COUNTED, grpc, true),
        (COUNTED, EXHAUSTED, false),
        ("", http, false),
        ("", grpc, false),
    ];
    for (settings, answer, ejects) in cases {
        let (_registry, _good, _bad, lb) =
            half_failing(&format!("strategy: round_robin\n{settings}"), answer).await;
        for _ in 0..40 {
            get(&lb, "/", &[]).await;
        }
        match ejects {
            true => {
                eventually("the endpoint is ejected", async || {
                    get(&lb, "/", &[]).await;
                    lb.endpoint("bad", "state").await == "ejected"
                })
                .await;
            }
            false => assert_eq!(lb.endpoint("bad", "state").await, "up"),
        }
    }
}

/// Waits until exactly `n` requests are queued.
pub async fn wait_for_queued(lb: &Balancer, n: usize) {
    eventually(&format!("{n} requests are queued"), async || {
        lb.metrics().await.contains(&format!("\nbalancer_requests_waiting {n}\n"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_waits_for_a_slot_and_queue_overflow_is_rejected() {
    let settings = "maxRequestsPerEndpoint: 1\nqueue: {size: 2, timeout: 1m}\n";
    let (_registry, backends, lb) = system_with(1, settings).await;
    let address = lb.http;
    let holds = tokio::spawn(client::get(address, "/slow?ms=60000"));
    eventually("the first request occupies the slot", async || {
        backends[0].seen.open.load(Ordering::SeqCst) == 1
    })
    .await;
    let leaves = tokio::spawn(client::get(address, "/"));
    wait_for_queued(&lb, 1).await;
    let waits = tokio::spawn(client::post(address, "/", "a body"));
    wait_for_queued(&lb, 2).await;

    let refused = client::get(address, "/").await.unwrap();
    assert_eq!((refused.status, refused.header("retry-after")), (503, "1".into()));
    assert_eq!(refused.text(), "All backends are at their request limit");
    leaves.abort();
    wait_for_queued(&lb, 1).await;
    assert_eq!(backends[0].requests(), 1, "queued requests should not reach the backend");
    assert_eq!(lb.endpoint("b0", "in_flight").await, 1);

    holds.abort();
    let answer = waits.await.unwrap().unwrap();
    assert_eq!((answer.status, answer.json()["body_bytes"].clone()), (200, json!(6)));
    wait_for_queued(&lb, 0).await;
    eventually("nothing is in flight", async || lb.endpoint("b0", "in_flight").await == 0).await;
    assert_eq!(client::get(address, "/").await.unwrap().status, 200);
    assert!(lb.metrics().await.contains("balancer_refused_total{reason=\"full\"} 1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn request_is_rejected_after_the_queue_timeout_or_without_a_queue() {
    for (queue, patience) in [("queue: {size: 9, timeout: 400ms}\n", 400), ("", 0)] {
        let (_registry, backends, lb) = system_with(1, &format!("maxRequestsPerEndpoint: 1\n{queue}")).await;
        let holds = tokio::spawn(client::get(lb.http, "/slow?ms=60000"));
        eventually("the first request occupies the slot", async || {
            backends[0].seen.open.load(Ordering::SeqCst) == 1
        })
        .await;
        let since = Instant::now();
        let refused = client::get(lb.http, "/").await.unwrap();
        assert_eq!((refused.status, refused.header("retry-after")), (503, "1".into()));
        assert!(since.elapsed() >= Duration::from_millis(patience));
        wait_for_queued(&lb, 0).await;
        holds.abort();
    }
}

/// The limit is shared by several workers, each with its own clients.
#[tokio::test(flavor = "multi_thread")]
async fn endpoint_limit_is_never_exceeded_and_all_requests_succeed() {
    let settings = "workers: 3\nmaxRequestsPerEndpoint: 2\nqueue: {size: 100, timeout: 1m}\n";
    let (_registry, backends, lb) = system_with(2, settings).await;
    let (address, each) = (lb.http, 10);
    let clients: Vec<_> = (0..20)
        .map(|_| {
            tokio::spawn(async move {
                for _ in 0..each {
                    assert_eq!(client::get(address, "/slow?ms=5").await.unwrap().status, 200);
                }
            })
        })
        .collect();
    for client in clients {
        client.await.unwrap();
    }
    for backend in &backends {
        let most = backend.seen.open_max.load(Ordering::SeqCst);
        assert!((1..=2).contains(&most), "{most}");
        eventually("nothing is in flight", async || lb.endpoint(&backend.id, "in_flight").await == 0).await;
    }
    assert_eq!(backends.iter().map(Backend::requests).sum::<usize>(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_metadata_selects_the_health_check_type() {
    let registry = Registry::start().await;
    // Accepts connections but never responds.
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", mute.local_addr().unwrap());
    registry.register_as("by-tcp", &url, &json!({"metadata": {"health-check": "tcp"}}));
    registry.register_as("by-http", &url, &json!({"service": "other"}));
    let lb = start_balancer(&registry, "healthCheckTimeout: 100ms\n", &["by-tcp"]).await;
    eventually("the HTTP health check fails", async || lb.endpoint("by-http", "state").await == "failing")
        .await;
    assert_eq!(lb.endpoint("by-http", "why").await, "probe: no response within 100ms");
}

#[tokio::test(flavor = "multi_thread")]
async fn config_sets_the_default_health_check_type_and_healthy_statuses() {
    let registry = Registry::start().await;
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    registry.register("mute", &format!("http://{}", mute.local_addr().unwrap()));
    let (sick, well) = (Backend::start("sick"), Backend::start("well"));
    sick.seen.sick.store(true, Ordering::SeqCst);
    let by_http = json!({"metadata": {"health-check": "http"}});
    for backend in [&sick, &well] {
        registry.register_as(&backend.id, &backend.url(), &by_http);
    }
    let settings = "healthCheckType: tcp\nhealthCheckTimeout: 10s\nhealthyStatuses: [503]\n";
    let lb = start_balancer(&registry, settings, &["mute", "sick"]).await;
    eventually("200 is not healthy", async || lb.endpoint("well", "state").await == "failing").await;
    assert_eq!(lb.endpoint("well", "why").await, "probe: /health returned 200");
}
