//! Peer channels, in simulated time. A snapshot must not delay entries, and entries must not delay heartbeats.

use tokio::time::Instant;

use super::trio::{TEST_TIMEOUT, Trio, until};

/// Enough entries to purge the log, which keeps 1,000 behind a snapshot and purges at least 256 at a time.
const ENTRIES: usize = 1_300;

#[tokio::test(start_paused = true)]
async fn entries_heartbeats_and_snapshots_use_separate_channels() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let away = trio.others(leader.id).next().expect("a follower");
    let channels = |method: &str| {
        let channels = trio.channels(leader.id, away.id);
        channels.iter().filter(|methods| methods.contains(method)).count()
    };
    trio.cut(away.id, true);
    for _ in 0..ENTRIES {
        leader.register("again").await.expect("a quorum");
    }
    leader.consensus.snapshot().await.expect("enough disk space");
    until("the leader sends a snapshot", || channels("InstallSnapshot") > 0).await;
    trio.cut(away.id, false);
    let effect = leader.register("after").await.expect("a quorum");
    away.watchable
        .reached(effect.revision, Instant::now() + TEST_TIMEOUT)
        .await
        .expect("the follower catches up");

    // Each channel is opened once and survives the partition.
    let all = trio.channels(leader.id, away.id);
    assert_eq!((channels("Append"), channels("InstallSnapshot")), (2, 1), "{all:?}");
    let mut appends = all.iter().filter(|methods| methods.contains("Append"));
    assert!(appends.all(|methods| !methods.contains("InstallSnapshot")), "{all:?}");
}
