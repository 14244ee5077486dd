//! Leases: mass-expiry protection (the expiry brake), pauses that do not count against a TTL, and failover with
//! thousands of leases.

use std::time::{Duration, Instant};

use proto::registry::v1 as pb;
use proto::registry::v1::pipeline_request::Call;
use proto::registry::v1::pipeline_response::Result as CallResult;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::time::{sleep, timeout};

use super::node::{Cluster, Node, TEST_TIMEOUT, turn};
use super::wire::{call, try_call};

const INSTANCES: usize = 200;

/// The TTL for mass-expiry tests. The brake delays all expiries for one TTL.
pub const TTL: Duration = Duration::from_secs(10);

/// Number of leases in the failover tests, and their TTL, which is the minimum allowed.
const MANY_LEASES: usize = 2_000;
const MIN_TTL: Duration = Duration::from_secs(3);

pub async fn listed(node: &str) -> usize {
    let list = call("GET", &format!("{node}/v1/services/mass"), "").await;
    assert_eq!(list.status, 200, "{}", list.json());
    list.json()["instances"].as_array().map_or(0, Vec::len)
}

async fn is_braked(node: &str) -> bool {
    let scrape = call("GET", &format!("{node}/metrics"), "").await;
    String::from_utf8_lossy(&scrape.body).lines().any(|line| line == "registry_expiry_brake 1")
}

/// Waits until the expiry brake is engaged on any node, since the leader may change.
pub async fn await_brake(nodes: &[Node]) {
    let begun = Instant::now();
    for node in nodes.iter().cycle() {
        if is_braked(&node.rest).await {
            return;
        }
        assert!(begun.elapsed() < TTL + TEST_TIMEOUT, "the brake does not engage");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expiry_brake_is_off_without_mass_expiry() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let none = call("POST", &format!("{node}/v1/leases/release"), "").await;
    assert_eq!((none.status, none.json()["released"].as_str()), (200, None), "{}", none.json());
    assert!(!is_braked(node).await);
}

/// Each expiry writes a log line to a full pipe.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_stderr_does_not_block_the_node() {
    let mut cluster = Cluster::start(1, &["--ttl-min-ms=100"]).await;
    let node = &mut cluster.nodes[0];
    node.stop().await;
    let (_unread, stderr) = testkit::full_pipe();
    node.spawn_logging_to(stderr);
    node.wait_ready().await;
    for number in 0..20 {
        let instance = format!("{}/v1/instances/i{number}", node.rest);
        let body = r#"{"service":"mass","url":"http://127.0.0.1:1","ttlMs":100}"#;
        assert_eq!(call("PUT", &instance, body).await.status, 201);
    }
    let begun = Instant::now();
    while listed(&node.rest).await > 0 {
        assert!(begun.elapsed() < TEST_TIMEOUT, "the leases did not expire");
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(node.stop().await, Some(0));
}

/// A suspended leader cannot receive heartbeats, so leases that ran out during the pause get a full TTL again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_pause_does_not_count_against_leases() {
    const SHORT: Duration = Duration::from_secs(4);
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let instance = format!("{}/v1/instances/a", node.rest);
    let body = format!(r#"{{"service":"w","url":"http://127.0.0.1:1","ttlMs":{}}}"#, SHORT.as_millis());
    assert_eq!(call("PUT", &instance, &body).await.status, 201);
    node.pause();
    sleep(SHORT + Duration::from_secs(1)).await; // the pause must outlast the TTL
    let resumed = Instant::now();
    node.resume();
    // If the pause counted, the lease would expire at the first tick. It should instead get its TTL, plus a third, plus
    // an election timeout.
    while resumed.elapsed() < SHORT / 3 {
        assert_eq!(call("GET", &instance, "").await.status, 200, "gone after {:?}", resumed.elapsed());
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(call("POST", &format!("{instance}/heartbeat"), "").await.status, 200);
}

/// A leader that is suspended for longer than the TTL and replaced must not expire leases from its stale state.
/// Instances that send heartbeats to the new leader keep their registration.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deposed_leader_expires_nothing_after_a_pause() {
    const SHORT: Duration = Duration::from_secs(6);
    let mut cluster = Cluster::start(3, &[]).await;
    let old = cluster.leader().await;
    let others = [(old + 1) % 3, (old + 2) % 3].map(|other| cluster.nodes[other].rest.clone());
    let body = format!(r#"{{"service":"w","url":"http://127.0.0.1:1","ttlMs":{}}}"#, SHORT.as_millis());
    let registered = call("PUT", &format!("{}/v1/instances/a", others[0]), &body).await.json();
    let reg_rev = registered["instance"]["regRev"].as_str().expect("a revision").to_owned();
    let beat = format!("{}/v1/instances/a/heartbeat?reg_rev={reg_rev}", others[1]);
    cluster.nodes[old].pause();
    let paused = Instant::now();
    let (mut acknowledged, mut resumed) = (0, None);
    // Keep the leader suspended for longer than the TTL, then watch for long enough to see a wrong expiry.
    while resumed.is_none_or(|at: Instant| at.elapsed() < SHORT / 2) {
        match try_call("POST", &beat, "").await {
            Ok(reply) if reply.status == 200 => acknowledged += 1,
            // There is briefly no leader. A lost lease would return 404.
            Ok(reply) => assert!(reply.status >= 500, "{}", reply.json()),
            Err(_) => {}
        }
        if resumed.is_none() && paused.elapsed() > SHORT + Duration::from_secs(1) {
            assert!(acknowledged > 0, "no new leader was elected");
            cluster.nodes[old].resume();
            resumed = Some(Instant::now());
        }
        sleep(Duration::from_millis(200)).await;
    }
    cluster.wait_ready().await;
    for node in &cluster.nodes {
        let seen = call("GET", &format!("{}/v1/instances/a", node.rest), "").await;
        assert_eq!((seen.status, seen.json()["instance"]["regRev"].as_str()), (200, Some(&*reg_rev)));
    }
}

/// No heartbeat is acknowledged without a quorum. Instances that resume heartbeats afterwards keep their registration.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_loss_expires_no_lease() {
    const SHORT: Duration = Duration::from_secs(4);
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let rest = cluster.nodes[leader].rest.clone();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let body = format!(r#"{{"service":"w","url":"http://127.0.0.1:1","ttlMs":{}}}"#, SHORT.as_millis());
    let registered = call("PUT", &format!("{rest}/v1/instances/a"), &body).await.json();
    let reg_rev = registered["instance"]["regRev"].as_str().expect("a revision").to_owned();
    followers.iter().for_each(|follower| cluster.nodes[*follower].pause());
    sleep(SHORT + Duration::from_secs(1)).await; // the outage must outlast the TTL
    let beat = format!("{rest}/v1/instances/a/heartbeat?reg_rev={reg_rev}");
    let alone = try_call("POST", &beat, "").await;
    assert!(
        alone.as_ref().map_or(true, |reply| reply.status >= 500),
        "a heartbeat was acknowledged without a quorum: {alone:?}"
    );
    followers.iter().for_each(|follower| cluster.nodes[*follower].resume());
    let resumed = Instant::now();
    loop {
        match try_call("POST", &beat, "").await {
            Ok(reply) if reply.status == 200 => break,
            Ok(reply) => assert!(reply.status >= 500, "{}", reply.json()),
            Err(_) => {}
        }
        assert!(resumed.elapsed() < TEST_TIMEOUT, "no heartbeat is acknowledged");
        sleep(Duration::from_millis(50)).await;
    }
    let seen = call("GET", &format!("{rest}/v1/instances/a"), "").await;
    assert_eq!((seen.status, seen.json()["instance"]["regRev"].as_str()), (200, Some(&*reg_rev)));
}

/// Thousands of heartbeats wait for the next leader, and no instance has to register again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_leases_survive_leader_failure() {
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let leases = register(&cluster.nodes[(leader + 1) % 3].grpc, MANY_LEASES, MIN_TTL).await;
    cluster.nodes[leader].kill();
    let survivors = [(leader + 1) % 3, (leader + 2) % 3].map(|index| &cluster.nodes[index]);
    // The new leader grants each lease its TTL, plus a third, plus an election timeout. After that it needs heartbeats.
    keep_alive(&survivors, &leases, MIN_TTL + MIN_TTL / 3 + Duration::from_secs(1)).await;
    assert_eq!(listed(&survivors[0].rest).await, MANY_LEASES);
}

/// No heartbeat is acknowledged for longer than the TTL.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_leases_survive_quorum_loss() {
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let nodes: Vec<&Node> = cluster.nodes.iter().collect();
    let leases = register(&nodes[leader].grpc, MANY_LEASES, MIN_TTL).await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.iter().for_each(|follower| nodes[*follower].pause());
    let paused = Instant::now();
    let mut acknowledged = paused;
    while acknowledged.elapsed() <= MIN_TTL {
        // The leader does not detect the loss of quorum immediately.
        if beat(&nodes[leader].grpc, &leases).await > 0 {
            acknowledged = Instant::now();
        }
        assert!(
            paused.elapsed() < TEST_TIMEOUT,
            "the leader keeps acknowledging heartbeats without a quorum"
        );
        sleep(Duration::from_millis(200)).await;
    }
    followers.iter().for_each(|follower| nodes[*follower].resume());
    keep_alive(&nodes, &leases, Duration::from_secs(1)).await;
    assert_eq!(listed(&nodes[leader].rest).await, MANY_LEASES);
}

/// Sends heartbeats to `nodes` in turn until all leases are renewed, and then for `how_long`.
async fn keep_alive(nodes: &[&Node], leases: &[pb::Beat], how_long: Duration) {
    let (begun, mut renewed) = (Instant::now(), None);
    for node in nodes.iter().cycle() {
        if beat(&node.grpc, leases).await == leases.len() {
            renewed.get_or_insert_with(Instant::now);
        }
        // The brake would delay a mass expiry and the next heartbeat would undo it, so only the brake's metric reveals
        // one.
        assert!(!is_braked(&node.rest).await, "leases ran out despite heartbeats");
        if renewed.is_some_and(|since: Instant| since.elapsed() > how_long) {
            return;
        }
        assert!(begun.elapsed() < how_long + TEST_TIMEOUT, "not all heartbeats are acknowledged");
        sleep(Duration::from_millis(200)).await;
    }
}

/// Sends one heartbeat call per lease and returns the number acknowledged. Panics if a lease is lost.
async fn beat(node: &str, leases: &[pb::Beat]) -> usize {
    let beats = leases.iter().map(|lease| pb::HeartbeatRequest { beats: vec![lease.clone()] });
    let renewed = |answer: &CallResult| match answer {
        CallResult::Heartbeat(beat) => {
            assert_eq!(beat.results, [i32::from(pb::BeatResult::Renewed)]);
            true
        }
        // There was no leader within the call timeout.
        CallResult::Error(error) if error.retryable => false,
        other => panic!("{other:?}"),
    };
    answers(node, beats.map(Call::Heartbeat)).await.into_iter().filter(renewed).count()
}

/// Heartbeats change only the leader's memory. They create no log entry and no revision.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_are_not_written_to_the_log() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let instance = format!("{node}/v1/instances/a");
    let body = r#"{"service":"w","url":"http://127.0.0.1:1","ttlMs":600000}"#;
    assert_eq!(call("PUT", &instance, body).await.status, 201);
    let position = async || {
        let status = call("GET", &format!("{node}/v1/status"), "").await.json();
        (status["lastLogIndex"].clone(), status["header"]["revision"].clone())
    };
    cluster.nodes[0].until_idle().await;
    let before = position().await;
    assert!(before.0.is_string() && before.1 == "1", "{before:?}");
    for _ in 0..100 {
        assert_eq!(call("POST", &format!("{instance}/heartbeat"), "").await.status, 200);
    }
    assert_eq!(position().await, before);
}

/// Registers enough instances at once to cause a mass expiry if they send no heartbeats.
pub async fn register_all(node: &str) {
    register(node, INSTANCES, TTL).await;
}

/// Registers `count` instances and returns their heartbeats.
async fn register(node: &str, count: usize, ttl: Duration) -> Vec<pb::Beat> {
    let calls = (0..count).map(|number| {
        let instance = pb::Instance {
            id: format!("m-{number}"),
            service: "mass".to_owned(),
            url: "http://127.0.0.1:1".to_owned(),
            ttl_ms: ttl.as_millis() as u32,
            ..Default::default()
        };
        Call::Register(pb::RegisterRequest { instance: Some(instance), ..Default::default() })
    });
    let lease = |answer: CallResult| match answer {
        CallResult::Register(pb::RegisterResponse { instance: Some(receipt), .. }) => {
            pb::Beat { id: receipt.id, reg_rev: receipt.reg_rev }
        }
        other => panic!("{other:?}"),
    };
    answers(node, calls).await.into_iter().map(lease).collect()
}

/// Sends `calls` on one pipeline and returns the responses, in any order.
async fn answers(node: &str, calls: impl Iterator<Item = Call>) -> Vec<CallResult> {
    let requests = (0..).zip(calls).map(|(seq, call)| pb::PipelineRequest { seq, call: Some(call) });
    let requests = tokio_stream::iter(requests.collect::<Vec<_>>());
    let mut client =
        RegistryClient::connect(node.to_owned()).await.expect("the node should accept the connection");
    let mut stream = client.pipeline(requests).await.expect("a stream").into_inner();
    let mut answers = Vec::new();
    while let Some(answer) = timeout(TEST_TIMEOUT, stream.message())
        .await
        .expect("timed out")
        .expect("the stream should stay open")
    {
        answers.push(answer.result.expect("a result"));
    }
    answers
}
