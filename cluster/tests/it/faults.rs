//! Faults must not make requests fail. Most tests send 50 GET requests per second to each of two balancers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use axum::{Json, Router, routing::get};
use cluster::{Cluster, Options};
use futures_util::future::{join_all, try_join_all};
use hyper::Method;
use serde_json::json;

use crate::{
    load::{Load, Sample, assert_none_failed},
    support::{
        TIMEOUT, balancers, eventually, follower, get_json, instance_of, leader, metric, options, put,
        request, rest_urls, with_cluster,
    },
};

const PER_SECOND: u32 = 50;
/// The instance id of a backend that the test runs in addition to the cluster's.
const EXTRA: &str = "extra";

async fn under_load(cluster: &Cluster, during: &str, fault: impl AsyncFnOnce(&Load)) -> Vec<Sample> {
    let load = Load::start(&balancers(cluster), PER_SECOND);
    load.run_for(1).await;
    fault(&load).await;
    load.run_for(1).await;
    let samples = load.finish().await;
    assert_none_failed(during, &samples, during.contains("backend"));
    samples
}

async fn restart(cluster: &Cluster, names: &[&str]) {
    for name in names {
        cluster.start(name).await.expect("the stopped process starts");
    }
    cluster.wait_ready_of(names).await.unwrap_or_else(|error| panic!("{error}"));
}

/// Waits until a node other than `old_leader` is the leader. Does not query `old_leader`, which may be paused.
async fn another_leads(cluster: &Cluster, old_leader: &str) {
    let mut others = rest_urls(cluster);
    others.remove(old_leader);
    eventually("another node leads", TIMEOUT, async || {
        let asked = others.values().map(async |rest| get_json(&format!("{rest}/v1/status")).await);
        join_all(asked).await.iter().flatten().any(|status| status["role"] == "LEADER").then_some(())
    })
    .await;
}

async fn ready_endpoints(cluster: &Cluster, expected: u64, within: Duration) {
    eventually(&format!("both balancers have {expected} ready endpoints"), within, async || {
        let status = cluster.status().await.expect("the cluster state is readable");
        status.balancers.iter().all(|balancer| balancer.ready_endpoints == expected).then_some(())
    })
    .await;
}

#[test]
fn requests_survive_leader_and_follower_failures() {
    with_cluster(options("node_faults"), async |cluster| {
        let old_leader = leader(cluster).await;
        under_load(cluster, "kill -9 of the leader", async |load| {
            cluster.kill(&old_leader).await.expect("the process was running");
            another_leads(cluster, &old_leader).await;
            load.run_for(1).await;
            restart(cluster, &[&old_leader]).await;
        })
        .await;

        let old_leader = leader(cluster).await;
        under_load(cluster, "pause and resume of the leader", async |load| {
            cluster.pause(&old_leader).await.expect("the process was running");
            another_leads(cluster, &old_leader).await;
            cluster.resume(&old_leader).await.expect("the paused node resumes");
            load.run_for(1).await;
        })
        .await;

        let follows = follower(cluster).await;
        under_load(cluster, "kill -9 of a follower", async |load| {
            cluster.kill(&follows).await.expect("the process was running");
            load.run_for(2).await;
            restart(cluster, &[&follows]).await;
        })
        .await;
    });
}

#[test]
fn requests_survive_a_registry_outage_longer_than_a_lease() {
    let backend_args = ["--ttl-ms", "5000"].map(String::from).to_vec();
    with_cluster(Options { backend_args, ..options("no_registry") }, async |cluster| {
        under_load(cluster, "all three nodes stopped", async |load| {
            let names: Vec<String> = rest_urls(cluster).into_keys().collect();
            try_join_all(names.iter().map(|name| cluster.stop(name)))
                .await
                .expect("the nodes stop gracefully");
            load.run_for(6).await;
            restart(cluster, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
            load.run_for(2).await;
        })
        .await;
        ready_endpoints(cluster, 3, TIMEOUT).await;
    });
}

#[test]
fn killed_backend_leaves_rotation_without_failed_requests() {
    with_cluster(options("backend_faults"), async |cluster| {
        let gone = instance_of(cluster, "backend-2");
        let failures = "balancer_upstream_connect_failures_total";
        under_load(cluster, "kill -9 of a backend", async |load| {
            cluster.kill("backend-2").await.expect("the process was running");
            load.run_for(2).await;
            // The lease TTL is 10 s.
            ready_endpoints(cluster, 2, Duration::from_secs(12)).await;
        })
        .await;
        for url in balancers(cluster) {
            let tried = metric(&url, failures).await;
            // The backend had a third of the traffic. Had it stayed in rotation, two seconds would cause over 30
            // failures.
            assert!(tried <= 15.0, "{url} made {tried} connection attempts to the killed backend");
        }
        restart(cluster, &["backend-2"]).await;
        ready_endpoints(cluster, 3, TIMEOUT).await;
        under_load(cluster, "restart of a backend", async |load| {
            eventually("the backend receives requests again", TIMEOUT, async || {
                load.samples().iter().any(|sample| sample.instance() == Some(&gone)).then_some(())
            })
            .await;
        })
        .await;
        under_load(cluster, "graceful stop of a backend", async |_| {
            cluster.stop("backend-1").await.expect("the process stops gracefully");
        })
        .await;
    });
}

/// The instance responds and passes every health check, so only the registry can remove it.
#[test]
fn healthy_instance_with_an_expired_lease_gets_no_requests() {
    let node_args = ["--ttl-min-ms", "100"].map(String::from).to_vec();
    let small = Options { nodes: 1, balancers: 1, backends: 1, node_args, ..options("lease_run_out") };
    with_cluster(small, async |cluster| {
        let url = extra_backend().await;
        let rest = &rest_urls(cluster)["node-1"];
        let balancer = cluster
            .status()
            .await
            .expect("the cluster state is readable")
            .balancers
            .pop()
            .expect("the cluster has a balancer");
        // Use a long lease until a request arrives, however slow the machine is, then switch to a short one.
        put(rest, EXTRA, &url, 60_000).await;
        eventually("a request reaches the extra backend", TIMEOUT, async || {
            let answer = get_json(&balancer.http).await.ok()?;
            (answer["instance"] == EXTRA).then_some(())
        })
        .await;
        put(rest, EXTRA, &url, 100).await;
        let instance = format!("{rest}/v1/instances/{EXTRA}");
        eventually("the lease has expired", TIMEOUT, async || {
            let answer = request(Method::GET, &instance, None).await;
            matches!(answer, Ok((404, _))).then_some(())
        })
        .await;
        extra_unlisted(&balancer.admin).await;

        let before = requests_of_extra(&url).await;
        for _ in 0..20 {
            get_json(&balancer.http).await.expect("the other backend answers");
        }
        let after = requests_of_extra(&url).await;
        assert_eq!(after, before + 1, "the balancer still sends requests to the expired instance");
    });
}

#[test]
fn registration_applies_within_1_s_and_deregistration_within_250_ms() {
    with_cluster(options("endpoints_come_and_go"), async |cluster| {
        let url = extra_backend().await;
        // A brief stall of the machine can delay one round, but not all of them.
        let mut late = Vec::new();
        while late.len() < 5 {
            let (first, last) = register_and_deregister(cluster, &url).await;
            println!(
                "first request {first:?} after it was registered, last {last:?} after it was deregistered"
            );
            if first <= Duration::from_secs(1) && last <= Duration::from_millis(250) {
                return;
            }
            late.push((first, last));
        }
        panic!("late in every round: {late:?}");
    });
}

/// Registers and deregisters the backend at `url` under load. Returns the time from registration until every balancer
/// had sent it a request, and the time from deregistration to its last request. Also asserts that a balancer sends it
/// nothing once it no longer lists it.
async fn register_and_deregister(cluster: &Cluster, url: &str) -> (Duration, Duration) {
    let rest = rest_urls(cluster).into_values().next().expect("there are nodes");
    let balancers = cluster.status().await.expect("the cluster state is readable").balancers;
    let (mut registered, mut deregistered) = (Instant::now(), Instant::now());
    let mut unlisted = Vec::new();
    let samples = under_load(cluster, "registration and deregistration of a backend", async |load| {
        put(&rest, EXTRA, url, 60_000).await;
        registered = Instant::now();
        eventually("every balancer sends requests to the extra backend", TIMEOUT, async || {
            let samples = load.samples();
            balancers.iter().all(|balancer| !sent_to_extra(&samples, &balancer.http).is_empty()).then_some(())
        })
        .await;
        let (status, _) =
            request(Method::DELETE, &format!("{rest}/v1/instances/{EXTRA}"), None).await.expect("a response");
        deregistered = Instant::now();
        assert_eq!(status, 200);
        unlisted = join_all(balancers.iter().map(|balancer| extra_unlisted(&balancer.admin))).await;
    })
    .await;
    let (mut first, mut last) = (Duration::ZERO, Duration::ZERO);
    for (balancer, unlisted) in balancers.iter().zip(unlisted) {
        let sent = sent_to_extra(&samples, &balancer.http);
        let (earliest, latest) = (sent.iter().min(), sent.iter().max());
        let (earliest, latest) = earliest.zip(latest).expect("the backend received requests");
        assert!(
            *latest <= unlisted,
            "{} sent a request to an endpoint that it no longer listed",
            balancer.name
        );
        first = first.max(earliest.saturating_duration_since(registered));
        last = last.max(latest.saturating_duration_since(deregistered));
    }
    (first, last)
}

/// Returns the start times of the requests that the extra backend served through the balancer at `url`.
fn sent_to_extra(samples: &[Sample], url: &str) -> Vec<Instant> {
    let sent = |sample: &&Sample| sample.instance() == Some(EXTRA) && sample.via.starts_with(url);
    samples.iter().filter(sent).map(|sample| sample.at).collect()
}

/// Waits until the admin API at `admin` no longer lists the extra backend. Returns the time of that response.
async fn extra_unlisted(admin: &str) -> Instant {
    let url = format!("{admin}/v1/endpoints");
    eventually("the balancer no longer lists the extra backend", TIMEOUT, async || {
        let answer = get_json(&url).await.ok()?;
        let listed = answer["endpoints"].as_array()?.iter().any(|endpoint| endpoint["id"] == EXTRA);
        (!listed).then(Instant::now)
    })
    .await
}

/// Starts a backend that does not register itself and responds with its request count, excluding health checks. It runs
/// until the runtime is dropped.
async fn extra_backend() -> String {
    let requests = Arc::new(AtomicU64::new(0));
    let answer = move || async move {
        let requests = requests.fetch_add(1, Ordering::Relaxed) + 1;
        Json(json!({"instance": EXTRA, "requests": requests}))
    };
    let router = Router::new().route("/", get(answer)).route("/health", get(|| async { "ok" }));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("the listener is bound"));
    tokio::spawn(async move { axum::serve(listener, router).await });
    url
}

/// Returns the request count of the extra backend at `url`, including this request.
async fn requests_of_extra(url: &str) -> u64 {
    let answer = get_json(url).await.expect("the extra backend responds");
    answer["requests"].as_u64().expect("a number")
}
