//! A leader that hears nobody, in simulated time: it has to fall silent, for whatever it sends keeps the others from
//! electing another, and to send clients away.

use std::time::Duration;

use registry_catalog::InstanceId;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    super::Error,
    trio::{PATIENCE, Trio, registration},
};

/// The longest election time-out, after which a leader that has heard no quorum says nothing.
const ELECTION_MAX: Duration = Duration::from_millis(600);
/// A heartbeat that was due just then, and its way.
const LATE: Duration = Duration::from_millis(110);

#[tokio::test(start_paused = true)]
async fn a_leader_that_hears_nobody_sends_nothing_while_the_others_elect() {
    // The answers are lost from any moment of a write on: that to its entry, or that to the mark that it is committed.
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
                let _ = consensus.propose(registration(&format!("i{number}")), until).await; // nobody can confirm it
            });
        }
        sleep_until(deaf + 5 * ELECTION_MAX).await;
        let appends = trio.appends_of(leader.id);
        assert!(appends.iter().any(|at| *at > deaf), "it is heard");
        let silence = deaf + ELECTION_MAX + LATE..deaf + 3 * ELECTION_MAX;
        let heard: Vec<_> = appends.iter().filter(|at| silence.contains(at)).map(|at| *at - deaf).collect();
        assert!(heard.is_empty(), "deaf {after_ms} ms after a write, and heard {heard:?} later");
    }
}

/// Whoever still reaches it must learn soon that there is nothing to be had here: the others have a leader by then.
#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_sends_everybody_away_until_it_is_heard_again() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.register("before").await.expect("a quorum");
    trio.cut(leader.id, true);
    let until = Instant::now() + PATIENCE;
    // Before it notices, it takes what it can never commit.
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
    leader.watchable.reached(effect.revision, until).await.expect("it follows the others");
    let is_there = |name: &str| {
        leader.watchable.read(|catalog| catalog.get(&InstanceId::new(name).expect("valid")).is_some())
    };
    assert!(is_there("before") && !is_there("in-vain"), "what was refused has no effect");
}
