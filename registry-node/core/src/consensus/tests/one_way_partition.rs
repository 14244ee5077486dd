//! A leader that receives no responses, in simulated time. It must stop sending, because its messages prevent the
//! followers from electing a new leader, and it must reject client requests.

use std::time::Duration;

use registry_catalog::InstanceId;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    super::Error,
    trio::{TEST_TIMEOUT, Trio, registration},
};

/// The maximum election timeout. A leader without contact with a quorum stops sending after this time.
const ELECTION_MAX: Duration = Duration::from_millis(600);
/// Allowance for one last heartbeat and its network delay.
const LATE: Duration = Duration::from_millis(110);

#[tokio::test(start_paused = true)]
async fn leader_without_responses_stops_sending() {
    // Vary the first lost response: the one to the entry, or the one to the commit index update.
    for after_ms in 0..12 {
        let trio = Trio::start().await;
        trio.delay(Duration::from_millis(3));
        let leader = trio.leader().await;
        leader.register("before").await.expect("a quorum");
        sleep(Duration::from_millis(after_ms)).await;
        trio.deafen(leader.id);
        let deaf = Instant::now();
        for number in 0..20 {
            let (consensus, until) = (leader.consensus.clone(), deaf + 5 * ELECTION_MAX);
            tokio::spawn(async move {
                sleep(Duration::from_millis(20 * number)).await;
                let _ = consensus.propose(registration(&format!("i{number}")), until).await; // cannot be acknowledged
            });
        }
        // This includes a phase in which openraft sends heartbeats again.
        sleep_until(deaf + 7 * ELECTION_MAX).await;
        let appends = trio.appends_of(leader.id);
        assert!(appends.iter().any(|at| *at > deaf), "the leader's appends still arrive");
        let silence = deaf + ELECTION_MAX + LATE..;
        let heard: Vec<_> = appends.iter().filter(|at| silence.contains(at)).map(|at| *at - deaf).collect();
        assert!(
            heard.is_empty(),
            "responses lost {after_ms} ms after a write; appends still arrived {heard:?} later"
        );
    }
}

/// Clients of an isolated leader must fail fast, because the other nodes have elected a new leader by then.
#[tokio::test(start_paused = true)]
async fn isolated_leader_rejects_requests_until_reconnected() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.register("before").await.expect("a quorum");
    trio.cut(leader.id, true);
    let until = Instant::now() + TEST_TIMEOUT;
    // Until it detects the partition, the leader accepts writes that it cannot commit.
    for number in 0..8 {
        let consensus = leader.consensus.clone();
        tokio::spawn(async move { consensus.propose(registration(&format!("taken-{number}")), until).await });
        sleep(Duration::from_millis(20)).await;
    }
    sleep(2 * ELECTION_MAX + LATE).await;
    let since = Instant::now();
    let write = leader.consensus.propose(registration("in-vain"), until).await;
    assert!(matches!(write, Err(Error::NoLeader)), "{write:?}");
    assert!(since.elapsed() < Duration::from_millis(400), "a write took {:?}", since.elapsed());
    let read = leader.consensus.wait_for_read_index(until).await;
    assert!(matches!(read, Err(Error::NoLeader)), "{read:?}");
    assert!(since.elapsed() < Duration::from_millis(1_500), "a read took {:?}", since.elapsed());

    trio.cut(leader.id, false);
    let effect = leader.register_again("after").await;
    leader.watchable.reached(effect.revision, until).await.expect("the follower catches up");
    let is_there = |name: &str| {
        leader.watchable.read(|catalog| catalog.get(&InstanceId::new(name).expect("valid")).is_some())
    };
    assert!(is_there("before") && !is_there("in-vain"), "a rejected write must have no effect");
}
