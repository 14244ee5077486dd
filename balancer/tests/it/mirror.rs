//! Request mirroring. The copy equals the primary request, and its outcome never affects the client.

use std::sync::atomic::Ordering;

use http::Method;
use serde_json::json;

use crate::backend::{ClosingBackend, RecordingBackend};
use crate::balancer::{Balancer, eventually};
use crate::client::{self, Client};
use crate::http2;
use crate::registry::Registry;
use crate::routes::system;

const ALL: &str = "workers: 1\nroutes: [{ service: web, mirror: { service: shadow } }]";

/// Registers `url` with `service` as both its ID and its service name, and waits until it is up.
async fn add(registry: &Registry, lb: &Balancer, service: &str, url: &str) {
    registry.register_as(service, url, &json!({"service": service}));
    eventually("the endpoint is up", async || lb.endpoint(service, "state").await == "up").await;
}

async fn copies(lb: &Balancer, result: &str) -> usize {
    lb.metric(&format!("balancer_mirrored_total{{result=\"{result}\"}}")).await as usize
}

async fn wait_for_copies(lb: &Balancer, result: &str, n: usize) {
    eventually(&format!("{n} mirrored requests have the result {result}"), async || {
        copies(lb, result).await == n
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_gets_the_same_request_and_its_response_is_discarded() {
    let routes =
        "workers: 1\nroutes: [{ service: web, mirror: { service: shadow }, rewrite: { host: inside } }]";
    let (registry, _backends, lb) = system(&["w web"], routes).await;
    let answer = b"HTTP/1.1 103 Early Hints\r\n\r\n\
                   HTTP/1.1 502 Oops\r\ntransfer-encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n";
    let shadow = RecordingBackend::start(answer).await;
    add(&registry, &lb, "shadow", &shadow.url()).await;

    let request = client::request(Method::POST, "/cart?x=1", &[("x-request-id", "7")], "one");
    let answer = client::send(lb.http, request).await.unwrap();
    assert_eq!((answer.status, answer.header("x-instance")), (200, "w".to_owned()));
    wait_for_copies(&lb, "server_error", 1).await;
    assert_eq!(
        shadow.text(),
        "POST /cart?x=1 HTTP/1.1\r\nhost: inside\r\nx-forwarded-proto: http\r\nx-real-ip: 127.0.0.1\r\ncontent-length: 3\r\n\
         x-forwarded-for: 127.0.0.1\r\nx-forwarded-host: shop.example\r\nx-forwarded-port: 80\r\n\
         x-request-id: 7\r\n\r\none"
    );

    let chunked = b"POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n\
                    3;ext\r\ntwo\r\n0\r\nx-sum: 1\r\n\r\n";
    assert!(client::raw(lb.http, chunked).await.starts_with("HTTP/1.1 200 "));
    wait_for_copies(&lb, "server_error", 2).await;
    assert!(shadow.text().ends_with("\r\n\r\n3\r\ntwo\r\n0\r\nx-sum: 1\r\n\r\n"), "{}", shadow.text());

    let mut sender = http2::connect(lb.http).await;
    assert_eq!(http2::send(&mut sender, Method::POST, "/", "three").await.status, 200);
    wait_for_copies(&lb, "server_error", 3).await;
    assert!(shadow.text().ends_with("\r\n\r\nthree"), "{}", shadow.text());

    assert_eq!(http2::post_streamed(lb.http, &["fo", "ur"]).await.status, 200);
    wait_for_copies(&lb, "server_error", 4).await;
    assert!(shadow.text().ends_with("\r\n\r\nfour"), "{}", shadow.text());
    assert_eq!(
        shadow.connections(),
        1,
        "each mirror response should be drained so that the connection is reused"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn mirror_can_use_http2() {
    let (_registry, backends, lb) =
        system(&["w web", "s shadow"], &format!("protocols: {{shadow: h2c}}\n{ALL}")).await;
    for n in 1..=3 {
        assert_eq!(client::post(lb.http, "/", "body").await.unwrap().header("x-instance"), "w");
        wait_for_copies(&lb, "answered", n).await;
    }
    assert_eq!(backends[1].requests(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn percentage_is_mirrored_and_retries_are_not() {
    let routes = "routes:
      - { service: web, mirror: { service: shadow, percent: 25 }, match: { path: /some } }
      - { service: web, mirror: { service: shadow, percent: 0 }, match: { path: /none } }
      - { service: web, mirror: { service: other } }";
    let (registry, backends, lb) = system(&["w web", "s shadow", "o other"], routes).await;
    let mut client = Client::connect(lb.http).await.unwrap();
    for path in ["/some", "/none"].repeat(400) {
        assert_eq!(client.get(path).await.unwrap().status, 200);
    }
    eventually("no mirrored request is in flight", async || lb.endpoint("s", "in_flight").await == 0).await;
    // Six standard deviations.
    let some = backends[1].requests();
    assert!((48..=152).contains(&some), "{some} of 400");
    let shown = client::get(lb.admin, "/v1/routes").await.unwrap().json();
    assert_eq!(
        shown["routes"][0]["takes"],
        "instances of web (weight 1); 25 % copied to instances of shadow"
    );

    let breaker = ClosingBackend::start().await;
    add(&registry, &lb, "web", &breaker.url()).await;
    for _ in 0..4 {
        assert_eq!(client.get("/").await.unwrap().status, 200);
    }
    wait_for_copies(&lb, "answered", some + 4).await;
    assert!(breaker.requests() > 0 && backends[2].requests() == 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_mirror_is_capped_and_blocks_neither_clients_nor_shutdown() {
    let (_registry, backends, mut lb) =
        system(&["w web", "s shadow"], &format!("drainGrace: 1m\n{ALL}")).await;
    backends[0].release();
    let mut client = Client::connect(lb.http).await.unwrap();
    for _ in 0..120 {
        assert_eq!(client.get("/held").await.unwrap().text(), "w");
    }
    eventually("the mirror holds 100 requests", async || backends[1].seen.open.load(Ordering::SeqCst) == 100)
        .await;
    assert_eq!(copies(&lb, "full").await, 20);
    lb.signal(nix::sys::signal::Signal::SIGTERM);
    assert!(lb.exited().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn skipped_and_failed_copies_are_counted_and_eject_nothing() {
    let routes = "routes:
      - { service: web, mirror: { service: shadow } }
      - { service: web, mirror: { service: shadow }, match: { path: /brief }, timeouts: { response: 2s } }";
    let (registry, _backends, lb) = system(&["w web"], routes).await;
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    wait_for_copies(&lb, "no_endpoint", 1).await;

    let breaker = ClosingBackend::start().await;
    add(&registry, &lb, "shadow", &breaker.url()).await;
    let long = "x".repeat(16 * 1024 + 1);
    assert_eq!(client::post(lb.http, "/", &long).await.unwrap().json()["body_bytes"], long.len());
    wait_for_copies(&lb, "incomplete", 1).await;
    let early = b"POST /early HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhalf";
    assert!(client::raw(lb.http, early).await.starts_with("HTTP/1.1 413 "));
    wait_for_copies(&lb, "incomplete", 2).await;
    assert_eq!(breaker.requests(), 0);

    for _ in 0..10 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    wait_for_copies(&lb, "failed", 10).await;
    assert_eq!((breaker.requests(), lb.endpoint("shadow", "state").await), (10, json!("up")));

    let endless = RecordingBackend::start(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await;
    registry.deregister("shadow");
    eventually("the endpoint is removed", async || lb.endpoint("shadow", "state").await.is_null()).await;
    add(&registry, &lb, "shadow", &endless.url()).await;
    assert_eq!(client::get(lb.http, "/brief").await.unwrap().status, 200);
    wait_for_copies(&lb, "failed", 11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_leaves_half_of_an_endpoints_slots_to_clients() {
    let routes = "maxRequestsPerEndpoint: 4
routes: [{ service: web, mirror: { service: shadow } }, { service: shadow, match: { path: /beta } }]";
    let (_registry, backends, lb) = system(&["w web", "s shadow"], routes).await;
    backends[0].release();
    for _ in 0..5 {
        assert_eq!(client::get(lb.http, "/held").await.unwrap().text(), "w");
    }
    assert_eq!(copies(&lb, "full").await, 3);
    assert_eq!(client::get(lb.http, "/beta").await.unwrap().header("x-instance"), "s");
}
