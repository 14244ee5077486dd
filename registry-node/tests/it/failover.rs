//! Failover as an unmodified legacy client sees it: at worst, a slow response.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::sleep;

use super::node::{Cluster, TEST_TIMEOUT};
use super::wire::{call, call_with_long_timeout, try_call};

fn body(id: &str) -> String {
    json!({ "id": id, "serviceName": "web", "url": "http://127.0.0.1:1", "healthPath": "/health" })
        .to_string()
}

async fn listed(node: &str) -> Vec<String> {
    let list = call("GET", &format!("{node}/api/v1/services"), "").await;
    assert_eq!(list.status, 200, "{}", list.json());
    let list = list.json();
    list.as_array()
        .expect("an array")
        .iter()
        .map(|one| one["id"].as_str().expect("an id").to_owned())
        .collect()
}

/// The client has one URL, a 5 s timeout and no failover. Through a surviving node, no call fails and no data is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_with_one_url_survives_leader_failure() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let survivor = cluster.nodes[(leader + 1) % 3].rest.clone();
    let base = format!("{survivor}/api/v1/services");
    assert_eq!(call("POST", &format!("{base}/register"), &body("first")).await.status, 201);
    cluster.nodes[leader].kill();
    // These calls start while there is no leader.
    assert_eq!(call("POST", &format!("{base}/register"), &body("second")).await.status, 201);
    assert_eq!(call("POST", &format!("{base}/heartbeat/first"), "").await.status, 200);
    assert_eq!(listed(&survivor).await, ["first", "second"]);
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(2) {
        assert_eq!(call("POST", &format!("{base}/heartbeat/second"), "").await.status, 200);
        assert_eq!(listed(&survivor).await.len(), 2);
    }
    cluster.nodes[leader].spawn();
    cluster.wait_ready().await;
    assert_eq!(listed(&cluster.nodes[leader].rest).await, ["first", "second"]);
    assert_eq!(call("DELETE", &format!("{base}/deregister/first"), "").await.status, 204);
    assert_eq!(listed(&cluster.nodes[leader].rest).await, ["second"]);
}

/// The followers would wait ten minutes for an ordinary election, so only an early one lets the write succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_before_the_election_timeout() {
    let mut cluster = Cluster::start(3, &[]).await;
    let first = cluster.leader().await;
    for follower in [(first + 1) % 3, (first + 2) % 3] {
        // The minimum is also the timeout of a vote, which must suffice on a loaded machine.
        let timeouts = ["--election-min-ms=3000", "--election-max-ms=600000"];
        cluster.nodes[follower].restart_with(&timeouts).await;
    }
    let leader = cluster.leader().await;
    let url = format!("{}/api/v1/services/register", cluster.nodes[(leader + 1) % 3].rest);
    assert_eq!(call("POST", &url, &body("before")).await.status, 201);
    cluster.nodes[leader].kill();
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let reply = try_call("POST", &url, &body("after")).await;
        if reply.as_ref().is_ok_and(|reply| matches!(reply.status, 200 | 201)) {
            break;
        }
        assert!(Instant::now() < deadline, "no new leader was elected: {reply:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// A node returns 503, never an incomplete list: without a quorum, during startup, and after all nodes were killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_returns_503_instead_of_an_incomplete_list() {
    let mut cluster = Cluster::start(3, &[]).await;
    let base = |index: usize, cluster: &Cluster| format!("{}/api/v1/services", cluster.nodes[index].rest);
    for id in ["a", "b", "c"] {
        assert_eq!(call("POST", &format!("{}/register", base(0, &cluster)), &body(id)).await.status, 201);
    }
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    for path in [base(0, &cluster), format!("{}/web/healthy", base(0, &cluster))] {
        let refused = call_with_long_timeout("GET", &path, "").await;
        assert_eq!((refused.status, refused.header("retry-after")), (503, "1"), "{}", refused.json());
        assert_eq!(refused.json()["retryable"], json!(true));
    }
    assert_eq!(call("GET", &format!("{}/livez", cluster.nodes[0].rest), "").await.status, 200);
    assert_eq!(call("GET", &format!("{}/readyz", cluster.nodes[0].rest), "").await.status, 503);

    cluster.nodes[0].kill();
    cluster.nodes.iter_mut().for_each(super::node::Node::spawn);
    let watched: Vec<String> = (0..3).map(|index| base(index, &cluster)).collect();
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut served = [false; 3];
    while served != [true; 3] {
        assert!(Instant::now() < deadline, "not all nodes recovered: {served:?}");
        for (index, base) in watched.iter().enumerate() {
            // A refused connection is as acceptable as a 503.
            let Ok(reply) = try_call("GET", base, "").await else { continue };
            match reply.status {
                200 => assert_eq!(reply.json().as_array().map(Vec::len), Some(3), "node {}", index + 1),
                status => assert_eq!(status, 503, "node {}", index + 1),
            }
            served[index] = reply.status == 200;
        }
    }
}

/// The legacy SDK sends heartbeats about every 10 s, which the 30 s lease tolerates. Without heartbeats the lease
/// expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_with_jitter_keep_an_instance_listed_throughout() {
    let cluster = Cluster::start(1, &[]).await;
    let node = cluster.nodes[0].rest.clone();
    for id in ["beating", "silent"] {
        assert_eq!(call("POST", &format!("{node}/api/v1/services/register"), &body(id)).await.status, 201);
    }
    let begun = Instant::now();
    let mut beats = [13, 20, 33].map(Duration::from_secs).into_iter().peekable();
    loop {
        let ids = listed(&node).await;
        assert!(ids.contains(&"beating".to_owned()), "gone after {:?}", begun.elapsed());
        if beats.next_if(|at| *at <= begun.elapsed()).is_some() {
            assert_eq!(
                call("POST", &format!("{node}/api/v1/services/heartbeat/beating"), "").await.status,
                200
            );
        }
        if !ids.contains(&"silent".to_owned()) {
            assert!(
                begun.elapsed() > Duration::from_secs(29),
                "a lease of 30 s ended after {:?}",
                begun.elapsed()
            );
            break;
        }
        assert!(begun.elapsed() < Duration::from_secs(45), "a lease of 30 s never ended");
        sleep(Duration::from_millis(250)).await;
    }
}

/// A leader that can send but gets no responses suppresses elections, yet cannot commit. It must step down, and rejoin
/// as a follower once the network heals.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_receives_no_responses_steps_down() {
    let (mut cluster, links) = Cluster::start_linked(3).await;
    let isolated = cluster.leader().await;
    let follower = (isolated + 1) % 3;
    let base = format!("{}/api/v1/services", cluster.nodes[follower].rest);
    assert_eq!(call("POST", &format!("{base}/register"), &body("before")).await.status, 201);
    links[isolated].iter().for_each(|link| link.mute(true));
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        let reply = try_call("POST", &format!("{base}/register"), &body("after")).await;
        if reply.as_ref().is_ok_and(|reply| matches!(reply.status, 200 | 201)) {
            break;
        }
        assert!(Instant::now() < deadline, "no new leader was elected: {reply:?}");
        sleep(Duration::from_millis(50)).await;
    }
    let status = call("GET", &format!("{}/v1/status", cluster.nodes[follower].rest), "").await.json();
    assert_ne!(status["header"]["leader"]["rest"], cluster.nodes[isolated].rest.as_str(), "{status}");
    links.iter().flatten().for_each(|link| link.mute(false));
    cluster.wait_ready().await;
    let mut ids = listed(&cluster.nodes[isolated].rest).await;
    ids.sort();
    assert_eq!(ids, ["after", "before"]);
}

/// On SIGTERM, the leader transfers leadership before it exits. It abandons a transfer after one second, which can
/// happen on a loaded machine, so the test requires only half of the transfers to succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_transfers_leadership_on_sigterm() {
    let (mut handed_over, mut given_up) = (0, 0);
    while handed_over < 3 {
        match hands_over().await {
            true => handed_over += 1,
            false => given_up += 1,
        }
        assert!(given_up < 4, "{given_up} leaders did not hand over, {handed_over} did");
    }
}

/// Stops the leader and returns whether its log shows a successful transfer. The followers have long election timeouts,
/// so an election cannot be mistaken for a transfer.
async fn hands_over() -> bool {
    const ELECTION_MIN: Duration = Duration::from_secs(12);
    let mut cluster = Cluster::start(3, &[]).await;
    let first = cluster.leader().await;
    // Raise the timeouts only now, because bootstrapping may need several elections.
    for follower in [(first + 1) % 3, (first + 2) % 3] {
        let slow_elections = ["--election-min-ms=12000", "--election-max-ms=18000"];
        cluster.nodes[follower].restart_with(&slow_elections).await;
    }
    let leader = cluster.leader().await;
    let base = format!("{}/api/v1/services", cluster.nodes[(leader + 1) % 3].rest);
    assert_eq!(call("POST", &format!("{base}/register"), &body("first")).await.status, 201);
    let stopped_at = Instant::now();
    assert_eq!(cluster.nodes[leader].stop().await, Some(0));
    let log = cluster.nodes[leader].log();
    assert!(log.contains("stopping"), "{log}");
    if log.contains("leadership transfer failed") {
        return false;
    }
    assert_eq!(call("POST", &format!("{base}/register"), &body("second")).await.status, 201);
    assert!(
        stopped_at.elapsed() < ELECTION_MIN,
        "failover took {:?}, as long as an election",
        stopped_at.elapsed()
    );
    let status = call("GET", &format!("{}/v1/status", cluster.nodes[(leader + 1) % 3].rest), "").await.json();
    let now = status["header"]["leader"]["rest"].as_str().expect("a leader").to_owned();
    assert_ne!(now, cluster.nodes[leader].rest, "{status}");
    true
}
