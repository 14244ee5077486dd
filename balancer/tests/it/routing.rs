//! Basic load balancing: round robin, least connections, sticky sessions and catalog changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::Method;

use crate::backend::Backend;
use crate::balancer::{eventually, system};
use crate::client::{self, Client};

async fn instance(address: std::net::SocketAddr) -> String {
    client::get(address, "/").await.expect("a response").json()["instance"].as_str().unwrap_or("?").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn round_robin_is_even_across_workers() {
    let (_registry, _backends, lb) = system(3, &["--workers", "3", "--strategy", "round_robin"]).await;
    let mut counts = BTreeMap::new();
    for _ in 0..30 {
        *counts.entry(instance(lb.http).await).or_insert(0) += 1;
    }
    let even = [("b0", 10), ("b1", 10), ("b2", 10)].map(|(id, n)| (id.to_owned(), n));
    assert_eq!(counts, BTreeMap::from(even));
}

#[tokio::test(flavor = "multi_thread")]
async fn least_connections_avoids_busy_backends() {
    let (_registry, backends, lb) = system(3, &["--strategy", "least_connections"]).await;
    let open = || backends.iter().map(|b| b.seen.open.load(Ordering::SeqCst)).collect::<Vec<_>>();
    let mut held = Vec::new();
    for n in 1..=6 {
        held.push(tokio::spawn(client::get(lb.http, "/held")));
        // Send one at a time, because workers that pick simultaneously do not see each other's choice.
        eventually("a backend receives the request", async || open().iter().sum::<usize>() == n).await;
    }
    assert_eq!(open(), [2, 2, 2]);
    backends.iter().for_each(Backend::release);
    for task in held {
        assert_eq!(task.await.unwrap().unwrap().status, 200);
    }
    for b in &backends {
        eventually("nothing is in flight", async || lb.endpoint(&b.id, "in_flight").await == 0).await;
    }
}

/// The original balancer leaked a count for every client that disconnected, and then avoided that backend forever.
#[tokio::test(flavor = "multi_thread")]
async fn in_flight_count_drops_when_the_client_disconnects() {
    let (_registry, backends, lb) = system(1, &["--strategy", "least_connections"]).await;
    for path in ["/slow?ms=60000", "/sse"] {
        let leaving = tokio::spawn(client::get(lb.http, path));
        eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
        leaving.abort();
        eventually("the request is no longer in flight", async || lb.endpoint("b0", "in_flight").await == 0)
            .await;
        let open = &backends[0].seen.open;
        eventually("the backend's request is cancelled", async || open.load(Ordering::SeqCst) == 0).await;
    }
    assert_eq!(lb.endpoint("b0", "state").await, "up");
    assert!(lb.metrics().await.contains("balancer_ejections_total 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_stays_with_its_backend() {
    let (_registry, mut backends, lb) = system(3, &["--strategy", "sticky_sessions"]).await;
    let first = client::get(lb.http, "/").await.unwrap();
    let cookie = first.header("set-cookie");
    let attributes = cookie.split_once("; ").map(|(_, a)| a);
    assert_eq!(attributes, Some("Path=/; Max-Age=86400; HttpOnly; SameSite=Lax"), "{cookie}");
    let home = first.json()["instance"].as_str().unwrap().to_owned();
    let pair = cookie.split(';').next().unwrap().to_owned();
    let again = || client::send(lb.http, client::request(Method::GET, "/", &[("cookie", &pair)], ""));
    for _ in 0..10 {
        let answer = again().await.unwrap();
        assert_eq!(answer.json()["instance"], home.as_str());
        assert_eq!(answer.header("set-cookie"), "", "the session cookie should not be set again");
    }
    // When its backend dies, the session moves to another backend and stays there.
    backends.iter_mut().find(|b| b.id == home).unwrap().kill();
    let mut homes = BTreeSet::new();
    for _ in 0..5 {
        homes.insert(again().await.unwrap().json()["instance"].as_str().unwrap().to_owned());
    }
    assert!(homes.len() == 1 && !homes.contains(&home), "{homes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn balancers_agree_on_sessions_and_preserve_the_application_cookie() {
    let (registry, backends, one) = system(3, &["--strategy", "sticky_sessions"]).await;
    let two = crate::balancer::Balancer::start(&registry, &["--strategy", "sticky_sessions"]).await;
    two.wait_for_rotation(&["b0", "b1", "b2"]).await;
    let mut homes = BTreeSet::new();
    for i in 0..20 {
        let cookie = format!("theme=dark; SESSIONID=client-{i}");
        let request = || client::request(Method::GET, "/", &[("cookie", &cookie)], "");
        let (a, b) = (client::send(one.http, request()).await, client::send(two.http, request()).await);
        let (a, b) = (a.unwrap().json()["instance"].clone(), b.unwrap().json()["instance"].clone());
        assert_eq!(a, b);
        homes.insert(a.to_string());
    }
    assert_eq!(homes.len(), backends.len(), "sessions should spread over all backends");
    let own = client::get(one.http, "/own-session").await.unwrap();
    let cookies = own.header("set-cookie");
    let (theirs, ours) = cookies.split_once('|').expect("two cookies");
    assert_eq!(theirs, "SESSIONID=of-the-application; Path=/");
    assert!(ours.starts_with("LBSESSION=") && !ours.contains("SESSIONID"), "{ours}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_backend_gets_traffic_within_a_second_and_removed_one_gets_none() {
    let (registry, backends, lb) = system(1, &[]).await;
    let fresh = Backend::start("b1");
    let mut took = Duration::MAX;
    // Try several times, because a loaded machine can stall for a second.
    for _ in 0..5 {
        let since = Instant::now();
        registry.register("b1", &fresh.url());
        eventually("the new backend serves a request", async || instance(lb.http).await == "b1").await;
        took = since.elapsed();
        if took < Duration::from_secs(1) {
            break;
        }
        registry.deregister("b1");
        lb.wait_for_rotation(&["b0"]).await;
    }
    assert!(took < Duration::from_secs(1), "{took:?}");

    for leave in ["DRAINING", "MAINTENANCE", "gone"] {
        registry.register("b1", &fresh.url());
        lb.wait_for_rotation(&["b0", "b1"]).await;
        match leave {
            "gone" => registry.deregister("b1"),
            status => registry.put("b1", &fresh.url(), status),
        }
        eventually("the endpoint is out of rotation", async || {
            lb.endpoint("b1", "in_rotation").await != true
        })
        .await;
        let before = fresh.requests();
        for _ in 0..10 {
            assert_eq!(instance(lb.http).await, "b0");
        }
        assert_eq!(fresh.requests(), before, "{leave}");
    }
    assert!(backends[0].requests() >= 20);
}

/// The original balancer kept the first URL of an ID forever.
#[tokio::test(flavor = "multi_thread")]
async fn changed_instance_url_is_used() {
    let (registry, _backends, lb) = system(1, &[]).await;
    let moved = Backend::start("moved");
    registry.register("b0", &format!("{}/base/", moved.url()));
    eventually("requests go to the new URL", async || instance(lb.http).await == "moved").await;
    let answer = client::get(lb.http, "/x?q=1").await.unwrap();
    assert_eq!(answer.json()["target"], "/base/x?q=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn unhealthy_backend_leaves_rotation_unless_it_is_the_last() {
    let config = "healthCheckInterval: 100ms\n";
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("fast.yaml");
    std::fs::write(&file, config).unwrap();
    let (_registry, backends, lb) = system(2, &["--config", file.to_str().unwrap()]).await;
    backends[0].seen.sick.store(true, Ordering::SeqCst);
    lb.wait_for_rotation(&["b1"]).await;
    assert_eq!(lb.endpoint("b0", "why").await, "probe: /health returned 503");
    backends[1].seen.sick.store(true, Ordering::SeqCst);
    eventually("both endpoints fail their health checks", async || {
        lb.endpoint("b1", "state").await == "failing"
    })
    .await;
    let mut kept = Client::connect(lb.http).await.unwrap();
    assert_eq!(
        kept.get("/").await.unwrap().status,
        200,
        "health checks alone should never empty the rotation"
    );
    backends.iter().for_each(|b| b.seen.sick.store(false, Ordering::SeqCst));
    lb.wait_for_rotation(&["b0", "b1"]).await;
}
