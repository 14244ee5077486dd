//! Channels between nodes, in simulated time: a snapshot on its way must not hold up an entry, nor entries a heartbeat.

use tokio::time::Instant;

use super::trio::{PATIENCE, Trio, until};

/// A log keeps 1 000 of them behind its snapshot, and drops 256 at least.
const ENTRIES: usize = 1_300;

#[tokio::test(start_paused = true)]
async fn entries_heartbeats_and_snapshots_have_lasting_channels_of_their_own() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let away = trio.others(leader.id).next().expect("two others");
    let channels = |method: &str| {
        let channels = trio.channels(leader.id, away.id);
        channels.iter().filter(|methods| methods.contains(method)).count()
    };
    trio.cut(away.id, true);
    for _ in 0..ENTRIES {
        leader.register("again").await.expect("a quorum");
    }
    leader.consensus.snapshot().await.expect("there is room for it");
    until("only a snapshot can bring it back", || channels("InstallSnapshot") > 0).await;
    trio.cut(away.id, false);
    let effect = leader.register("after").await.expect("a quorum");
    away.watchable.reached(effect.revision, Instant::now() + PATIENCE).await.expect("it follows again");

    // Opened once each, whatever broke meanwhile.
    let all = trio.channels(leader.id, away.id);
    assert_eq!((channels("Append"), channels("InstallSnapshot")), (2, 1), "{all:?}");
    let mut appends = all.iter().filter(|methods| methods.contains("Append"));
    assert!(appends.all(|methods| !methods.contains("InstallSnapshot")), "{all:?}");
}
