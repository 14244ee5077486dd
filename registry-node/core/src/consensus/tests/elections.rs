//! Elections that nobody needs are not held.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{
    super::settings,
    trio::{PATIENCE, Trio},
};
use crate::config::Config;

/// A follower that hears nobody asks whether it could win before it stands: it cannot, so its term does not rise, and no
/// leader has to give way to it when it is back.
#[tokio::test(start_paused = true)]
async fn a_follower_that_was_cut_off_comes_back_unnoticed() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.register("before").await.expect("a quorum");
    let term = leader.consensus.status().term;
    let away = trio.others(leader.id).next().expect("two others");
    trio.cut(away.id, true);
    sleep_until(Instant::now() + Duration::from_secs(5)).await;
    trio.cut(away.id, false);
    let effect = leader.register("after").await.expect("a quorum");
    away.watchable.reached(effect.revision, Instant::now() + PATIENCE).await.expect("it follows again");
    sleep_until(Instant::now() + 3 * leader.consensus.election_max()).await;
    assert_eq!(trio.leader().await.id, leader.id);
    assert!(trio.nodes().all(|node| node.consensus.status().term == term), "a term was begun for nothing");
}

/// What is decided about openraft, whatever its own defaults become.
#[test]
fn what_openraft_is_told_stays() {
    let config = Config { dir: "/nowhere".into(), ..Config::default() };
    let settings = settings(&config).expect("valid settings");
    assert_eq!((settings.enable_pre_vote, settings.enable_leader_restore), (Some(true), Some(false)));
    // A leader without a quorum is silent for as long as a lease and an election take together.
    let probe = settings.quorum_loss_probe_interval;
    assert!(probe.is_some_and(|ms| ms >= 1_200), "{probe:?}");
}
