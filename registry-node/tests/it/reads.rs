//! Reads during restarts and outages: no acknowledged write is missing, stale reads report their age, and only
//! linearizable reads need a read-index round.

use std::time::Instant;

use proto::registry::v1 as pb;
use proto::registry::v1::registry_client::RegistryClient;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::Code;
use tonic_types::StatusExt;

use super::node::{Cluster, Node, TEST_TIMEOUT, until};
use super::wire::{Reply, call, call_with_long_timeout, try_call};

fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Registers an instance, retrying until it succeeds, and returns the revision.
async fn write(node: &str, id: usize) -> u64 {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
    until("the write is acknowledged", async || {
        match try_call("PUT", &format!("{node}/v1/instances/i{id}"), &body).await {
            Ok(reply) if matches!(reply.status, 200 | 201) => Ok(number(&reply.json()["instance"]["modRev"])),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

/// Returns the revision and instance count of a list response, or of a watch's initial snapshot.
fn revision_and_count(answer: &Value) -> (u64, usize) {
    let revision = |part: &Value| number(&part["header"]["revision"]);
    let instances = |list: &Value| list["instances"].as_array().map_or(0, Vec::len);
    match answer["updates"].as_array() {
        None => (revision(answer), instances(answer)),
        Some(parts) => (revision(&parts[0]), parts.iter().map(|part| instances(&part["reset"])).sum()),
    }
}

/// Returns false for a 503. Otherwise asserts a revision of at least `acknowledged` and at least `written` instances.
fn check_reply(reply: &Reply, acknowledged: u64, written: usize, log: impl Fn() -> String) -> bool {
    if reply.status == 503 {
        return false;
    }
    let list = reply.json();
    assert_eq!(reply.status, 200, "{list}");
    let (revision, found) = revision_and_count(&list);
    assert!(
        revision >= acknowledged && found >= written,
        "revision {revision} with {found} instances after {acknowledged} with {written}: {}",
        log()
    );
    true
}

/// From its first connection, a restarted node either returns 503 or has every acknowledged write, whether it was
/// killed or stopped, leader or follower. Stale reads and watches may miss writes made after the start, but not earlier
/// ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_never_misses_acknowledged_writes() {
    let mut cluster = Cluster::start(3, &["--snapshot-every", "7", "--log-keep", "3"]).await;
    let mut written = 0;
    for round in 0..20 {
        let victim = round % 3;
        let other = cluster.nodes[(victim + 1) % 3].rest.clone();
        written += 1;
        write(&other, written).await;
        if round % 2 == 0 {
            cluster.nodes[victim].kill();
        } else {
            cluster.nodes[victim].stop().await;
        }
        written += 1;
        let before_start = (write(&other, written).await, written);
        cluster.nodes[victim].spawn();
        let url = format!("{}/v1/services/web", cluster.nodes[victim].rest);
        let stale = format!("{url}?consistency=stale");
        let watch = format!("{}/v1/watch?service=web&wait=1s", cluster.nodes[victim].rest);
        let mut acknowledged = before_start;
        let (mut answered, mut stale_answered, mut watched) = (0, 0, 0);
        let deadline = Instant::now() + TEST_TIMEOUT;
        while answered < 2 || stale_answered < 2 || watched < 2 {
            let log = || cluster.nodes[victim].log();
            assert!(Instant::now() < deadline, "{}", log());
            let (fresh, old, begun) = tokio::join!(
                try_call("GET", &url, ""),
                try_call("GET", &stale, ""),
                try_call("GET", &watch, "")
            );
            if let Ok(reply) = fresh {
                answered += usize::from(check_reply(&reply, acknowledged.0, acknowledged.1, log));
            }
            if let Ok(reply) = old {
                stale_answered += usize::from(check_reply(&reply, before_start.0, before_start.1, log));
            }
            if let Ok(reply) = begun {
                watched += usize::from(check_reply(&reply, before_start.0, before_start.1, log));
            }
            if answered == 1 {
                written += 1;
                acknowledged = (write(&other, written).await, written);
            }
        }
    }
}

/// Returns the ages that stale reads report over REST and gRPC.
async fn ages(node: &Node) -> [u64; 2] {
    let rest = call("GET", &format!("{}/v1/services/web?consistency=stale", node.rest), "").await;
    assert_eq!(rest.status, 200, "{}", rest.json());
    let mut client =
        RegistryClient::connect(node.grpc.clone()).await.expect("the node should accept the connection");
    let list = client.list(stale(0)).await.expect("a list").into_inner();
    [number(&rest.json()["header"]["ageMs"]), list.header.expect("a header").age_ms]
}

fn stale(min_revision: u64) -> pb::ListRequest {
    let consistency = pb::Consistency::Stale.into();
    pb::ListRequest { service: "web".to_owned(), consistency, min_revision, ..Default::default() }
}

/// Waits until both reported ages satisfy `wanted`.
async fn until_aged(node: &Node, wanted: impl Fn(u64) -> bool) {
    until("both ages are as wanted", async || {
        let ages = ages(node).await;
        ages.iter().all(|age| wanted(*age)).then_some(()).ok_or(format!("{ages:?}"))
    })
    .await;
}

/// The age is small while the node is in contact with a leader, and grows with elapsed time otherwise.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_read_reports_its_age() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let revision = write(&cluster.nodes[follower].rest.clone(), 1).await;
    until_aged(&cluster.nodes[follower], |age| age < 1_000).await;
    future_revision_is_refused(&cluster.nodes[follower], revision).await;
    let others: Vec<usize> = (0..3).filter(|index| *index != follower).collect();
    others.iter().for_each(|index| cluster.nodes[*index].kill());
    until_aged(&cluster.nodes[follower], |age| age >= 2_000).await;
    let (earlier, measured_at) = (ages(&cluster.nodes[follower]).await, Instant::now());
    until_aged(&cluster.nodes[follower], |age| age >= earlier[0] + 300).await;
    let passed = measured_at.elapsed().as_millis() as u64;
    let later = ages(&cluster.nodes[follower]).await;
    let grown = earlier.iter().zip(&later).all(|(earlier, later)| *later + 1 >= earlier + passed);
    assert!(grown, "{earlier:?}, and {passed} ms later {later:?}");
    others.iter().for_each(|index| cluster.nodes[*index].spawn());
    until_aged(&cluster.nodes[follower], |age| age < 1_000).await;
}

/// A stale read for a future revision waits, then fails with an error that names the applied revision.
async fn future_revision_is_refused(node: &Node, revision: u64) {
    let wanted = revision + 1_000_000;
    let url = format!("{}/v1/services/web?consistency=stale&min_revision={wanted}", node.rest);
    let mut client =
        RegistryClient::connect(node.grpc.clone()).await.expect("the node should accept the connection");
    let (rest, grpc) = tokio::join!(
        call_with_long_timeout("GET", &url, ""),
        timeout(TEST_TIMEOUT, client.list(stale(wanted)))
    );
    let grpc = grpc.expect("the node should time the read out").expect_err("the revision does not exist yet");
    let problem = rest.json();
    assert_eq!((rest.status, rest.header("retry-after")), (503, "1"), "{problem}");
    assert_eq!((&problem["code"], &problem["retryable"]), (&json!("NOT_READY"), &json!(true)), "{problem}");
    assert_eq!(grpc.code(), Code::Unavailable, "{grpc}");
    let info = grpc.get_details_error_info().expect("an ErrorInfo");
    assert_eq!((info.reason.as_str(), info.metadata["retryable"].as_str()), ("NOT_READY", "true"));
    let why = format!("the applied revision is {revision}, but the read needs {wanted}");
    for message in [problem["detail"].as_str().unwrap_or_default(), grpc.message()] {
        assert!(message.contains(&why), "{message}");
    }
}

async fn rounds(node: &str) -> u64 {
    let metrics = call("GET", &format!("{node}/metrics"), "").await;
    let metrics = String::from_utf8_lossy(&metrics.body).into_owned();
    let counted = metrics.lines().filter(|line| line.starts_with("registry_read_rounds_total"));
    counted.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}

/// The consensus unit tests check that concurrent reads share a round, because that needs a paused clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_linearizable_reads_need_a_read_index_round() {
    let mut cluster = Cluster::start(3, &[]).await;
    let nodes = [cluster.leader().await, cluster.follower().await];
    write(&cluster.nodes[nodes[0]].rest.clone(), 1).await;
    for node in nodes {
        let node = cluster.nodes[node].rest.clone();
        let url = format!("{node}/v1/services/web");
        let before = rounds(&node).await;
        assert_eq!(call("GET", &format!("{url}?consistency=stale"), "").await.status, 200);
        let between = rounds(&node).await;
        assert_eq!(call("GET", &url, "").await.status, 200);
        let after = rounds(&node).await;
        assert!(before == between && between < after, "{before} {between} {after}");
    }
}
