//! What a follower takes to its leader while the lead changes, in simulated time.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::{task::JoinHandle, time::Instant};

use super::{
    super::{Error, Outcome, forwarder::CALLS},
    trio::{Node, PATIENCE, Trio, registration, until},
};

/// Longer than an election takes, and shorter than a call that nobody answers.
const SOON: Duration = Duration::from_secs(10);

fn register(node: &Node, name: &str, within: Duration) -> JoinHandle<Outcome> {
    let (consensus, encoded) = (node.consensus.clone(), registration(name));
    tokio::spawn(async move { consensus.propose(encoded, Instant::now() + within).await })
}

/// A leader that hangs answers none of the calls that it was sent, and nobody knows what became of them. Whatever waits
/// behind them was not sent: it is the next leader's.
#[tokio::test(start_paused = true)]
async fn a_write_that_waits_behind_a_leader_that_hangs_goes_to_the_next_one() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    let follower = trio.others(leader).next().expect("two of them");
    trio.hang(leader);
    let before = trio.calls("/Propose");
    let mut sent = Vec::new();
    while sent.len() < CALLS {
        sent.push(register(follower, &format!("sent-{}", sent.len()), PATIENCE));
        until("it is on its way", || trio.calls("/Propose") >= before + sent.len()).await;
    }
    let waiting = register(follower, "waiting", SOON).await.expect("no panic");
    assert!(waiting.is_ok(), "{waiting:?}");
    for outcome in join_all(sent).await {
        assert!(matches!(outcome, Ok(Err(Error::Unknown { .. }))), "{outcome:?}");
    }
    assert_eq!(follower.watchable.read(|catalog| catalog.len()), 1, "one was sent twice");
}

/// It hands over, and until it has the others still take it for their leader.
#[tokio::test(start_paused = true)]
async fn a_write_for_a_leader_in_quarantine_goes_to_the_next_one() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let follower = trio.others(leader.id).next().expect("two of them");
    let condemned = leader.consensus.quarantine("its catalog is wrong");
    let (condemned, written) = tokio::join!(condemned, follower.register("meanwhile"));
    condemned.expect("its disk works");
    assert!(written.is_ok(), "{written:?}");
}
