//! Forwarding of writes during a leader change, in simulated time.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::{task::JoinHandle, time::Instant};

use super::{
    super::{Error, Outcome, writes::forwarder::CALLS},
    trio::{Node, TEST_TIMEOUT, Trio, registration, until},
};

/// Longer than an election, and shorter than the timeout of an unanswered call.
const SOON: Duration = Duration::from_secs(10);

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
