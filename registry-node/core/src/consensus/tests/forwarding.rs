//! Forwarding of calls during a leader change, in simulated time.

use std::time::Duration;

use futures_util::future::join_all;
use registry_catalog::{Catalog, Origin, Spec, keys::SessionSpec};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{
    super::{Error, Outcome, test_support::persistent, writes::forwarder::CALLS},
    checks::Cluster,
    trio::{Node, TEST_TIMEOUT, Trio, registration, until},
};
use crate::registry::{Caller, Consistency::Linearizable};

/// Longer than an election, and shorter than the timeout of an unanswered call.
const SOON: Duration = Duration::from_secs(10);
/// A forwarded call ends this soon after the election: a heartbeat interval, a retry delay and a commit.
const AFTER_ELECTION: Duration = Duration::from_millis(200);

fn spec(name: &str) -> Spec {
    persistent(name, "web", Vec::new())
}

fn numbered(seq: u64) -> Caller {
    Caller { origin: Some(Origin { client: "test".into(), seq }), repeats: true, ..Caller::default() }
}

/// Hangs `leader`, and checks that `calls` end soon after its successor is elected.
async fn with_hung_leader<T>(trio: &Trio, leader: &Node, calls: impl Future<Output = T>) -> T {
    trio.hang(leader.id);
    let others: Vec<u64> = trio.others(leader.id).map(|node| node.id).collect();
    let election = async {
        trio.leader_among(&others).await;
        Instant::now()
    };
    let (results, elected) = tokio::join!(calls, election);
    assert!(elected.elapsed() <= AFTER_ELECTION, "a call ended {:?} after the election", elected.elapsed());
    results
}

fn register(node: &Node, name: &str, within: Duration) -> JoinHandle<Outcome> {
    let (consensus, encoded) = (node.consensus.clone(), registration(name));
    tokio::spawn(async move { consensus.propose(encoded, Instant::now() + within).await })
}

/// Calls already sent to a hung leader have an unknown outcome. Writes queued behind them were not sent, so they go to
/// the next leader.
#[tokio::test(start_paused = true)]
async fn queued_write_goes_to_next_leader() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    let follower = trio.others(leader).next().expect("a follower");
    trio.hang(leader);
    let before = trio.calls("/Propose");
    let mut sent = Vec::new();
    while sent.len() < CALLS {
        sent.push(register(follower, &format!("sent-{}", sent.len()), TEST_TIMEOUT));
        until("the write is forwarded", || trio.calls("/Propose") >= before + sent.len()).await;
    }
    let waiting = register(follower, "waiting", SOON).await.expect("no panic");
    assert!(waiting.is_ok(), "{waiting:?}");
    for outcome in join_all(sent).await {
        assert!(matches!(outcome, Ok(Err(Error::Unknown { .. }))), "{outcome:?}");
    }
    assert_eq!(
        follower.watchable.read(|catalog| catalog.len()),
        1,
        "a write with an unknown outcome was resent"
    );
}

/// The followers still forward to the quarantined leader until it has transferred leadership.
#[tokio::test(start_paused = true)]
async fn write_for_quarantined_leader_goes_to_next_leader() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let follower = trio.others(leader.id).next().expect("a follower");
    let condemned = leader.consensus.quarantine("its catalog is wrong");
    let (condemned, written) = tokio::join!(condemned, follower.register("meanwhile"));
    condemned.expect("the disk write succeeds");
    assert!(written.is_ok(), "{written:?}");
}

/// Both followers get the calls, so that they cover the node that wins the election and the one that does not.
#[tokio::test(start_paused = true)]
async fn no_call_waits_for_a_replaced_leader() {
    let cluster = Cluster::start().await;
    let leader = cluster.trio.leader().await;
    let lasting = SessionSpec { native: true, ttl_ms: 30_000, ..SessionSpec::default() };
    let created = cluster.registry(leader).create_session(lasting.clone(), Caller::default()).await;
    let session = created.expect("a quorum").value.id.clone();
    sleep(AFTER_ELECTION).await;
    let call_all = async |node: &Node| {
        let (registry, seq) = (cluster.registry(node), 3 * node.id);
        let mut pipeline = registry.pipeline().expect("no access control");
        pipeline.register(1, spec("pipelined"), None, numbered(seq));
        let (pipelined, write, key_write, unnumbered, read, renewal, transfer, transfer_back) = tokio::join!(
            pipeline.next(),
            registry.register(spec("numbered"), None, numbered(seq + 1)),
            registry.create_session(lasting.clone(), numbered(seq + 2)),
            registry.register(spec("unnumbered"), None, Caller::default()),
            registry.list(None, Linearizable, 0),
            registry.renew_session(&session),
            registry.move_leader(None, Caller::default()),
            registry.move_leader(Some(leader.id), Caller::default()),
        );
        assert!(pipelined[0].result.is_ok(), "{pipelined:?}");
        let errors = [write.err(), key_write.err(), read.err(), renewal.err(), transfer.err()];
        assert!(errors.iter().all(Option::is_none), "{errors:?}");
        for error in [unnumbered.err(), transfer_back.err()] {
            assert_eq!(error.map(|error| error.code()), Some("UNKNOWN_OUTCOME"));
        }
    };
    with_hung_leader(&cluster.trio, leader, join_all(cluster.trio.others(leader.id).map(call_all))).await;
}

/// The leader commits two writes, but hangs before the follower has its response.
#[tokio::test(start_paused = true)]
async fn write_committed_by_hung_leader_is_applied_once() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let revision = |node: &Node| node.watchable.read(Catalog::revision);
    let before = revision(leader);
    cluster.trio.deafen(follower.id);
    let writes = [("numbered", numbered(1)), ("unnumbered", Caller::default())].map(|(name, caller)| {
        let registry = cluster.registry(follower).clone();
        tokio::spawn(async move { registry.register(spec(name), None, caller).await.err().map(|e| e.code()) })
    });
    until("both writes are committed", || revision(follower) == before + 2).await;
    sleep(AFTER_ELECTION).await;
    cluster.trio.restore_hearing(follower.id);

    let errors = with_hung_leader(&cluster.trio, leader, join_all(writes)).await;
    assert!(matches!(errors[..], [Ok(None), Ok(Some("UNKNOWN_OUTCOME"))]), "{errors:?}");
    follower.consensus.wait_for_read_index(Instant::now() + SOON).await.expect("a quorum");
    assert_eq!(revision(follower), before + 2);
}

/// A leader that hands over still responds, so writes that are not safe to repeat get their outcomes.
#[tokio::test(start_paused = true)]
async fn transfer_leaves_no_outcome_unknown() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let follower = trio.others(leader.id).next().expect("a follower");
    // Only this write is slow, so its response arrives after the transfer.
    let (delay, before) = (Duration::from_millis(80), trio.calls("/Propose"));
    trio.delay(delay);
    let write = register(follower, "slow", SOON);
    until("the write is forwarded", || trio.calls("/Propose") > before).await;
    trio.delay(Duration::ZERO);
    until("the write is committed", || leader.watchable.read(|catalog| catalog.len()) == 1).await;
    leader.consensus.transfer(Some(follower.id)).await.expect("a new leader");
    assert_eq!(trio.leader().await.id, follower.id);
    assert!(!write.is_finished());
    let outcome = write.await.expect("no panic");
    assert!(outcome.is_ok(), "{outcome:?}");
}
