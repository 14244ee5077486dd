//! Tests that nodes avoid unnecessary elections.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{
    super::startup::settings,
    trio::{TEST_TIMEOUT, Trio},
};
use crate::config::Config;

/// An isolated follower loses the pre-vote, so its term does not increase and it does not depose the leader when it
/// reconnects.
#[tokio::test(start_paused = true)]
async fn reconnected_follower_does_not_disrupt_leader() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.register("before").await.expect("a quorum");
    let term = leader.consensus.status().term;
    let away = trio.others(leader.id).next().expect("a follower");
    trio.cut(away.id, true);
    sleep_until(Instant::now() + Duration::from_secs(5)).await;
    trio.cut(away.id, false);
    let effect = leader.register("after").await.expect("a quorum");
    away.watchable
        .reached(effect.revision, Instant::now() + TEST_TIMEOUT)
        .await
        .expect("the follower catches up");
    sleep_until(Instant::now() + 3 * leader.consensus.election_max()).await;
    assert_eq!(trio.leader().await.id, leader.id);
    assert!(trio.nodes().all(|node| node.consensus.status().term == term), "the term changed");
}

/// Pins the openraft settings, in case its defaults change.
#[test]
fn openraft_settings_are_pinned() {
    let config = Config { dir: "/nowhere".into(), ..Config::default() };
    let settings = settings(&config).expect("valid settings");
    assert_eq!((settings.enable_pre_vote, settings.enable_leader_restore), (Some(true), Some(false)));
    // A leader without a quorum sends nothing for one leader lease plus one election.
    let probe = settings.quorum_loss_probe_interval;
    assert!(probe.is_some_and(|ms| ms >= 1_200), "{probe:?}");
}
