//! The least drain time on three nodes, in simulated time.

use std::time::Duration;

use registry_catalog::{ServiceName, SettingsChange, Status};
use registry_deploys::barriers::Verdict;
use tokio::time::{Instant, sleep};

use super::checks::{Cluster, id};
use crate::{
    consensus::test_support::persistent,
    registry::{Caller, Drained, Error, Registry},
};

const MIN_DRAIN: Duration = Duration::from_secs(70);

async fn set_min_drain(registry: &Registry) -> Result<(), Error> {
    let change = SettingsChange { min_drain_ms: Some(MIN_DRAIN.as_millis() as u32), ..Default::default() };
    registry.set_settings(ServiceName::new("web").expect("valid"), change, Caller::default()).await.map(drop)
}

async fn drain(registry: &Registry, timeout: Duration) -> Verdict {
    match registry.drain(id("a"), None, true, timeout, Caller::default()).await.expect("a quorum").value {
        Drained::Barrier(verdict) => verdict,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn drain_outlasts_its_timeout_the_leader_and_the_registration() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let registry = cluster.registry(follower);
    set_min_drain(registry).await.expect("a quorum");
    cluster.register(follower, persistent("a", "web", Vec::new())).await;

    let polled = drain(registry, Duration::from_millis(500)).await;
    assert!(!polled.holds && polled.unconfirmed[0].reason == "70 s left", "{polled:?}");
    // The time of an earlier drain does not count.
    sleep(MIN_DRAIN / 7).await;
    registry.set_status(id("a"), Status::Up, None, Caller::default()).await.expect("a quorum");

    let began = Instant::now();
    let disturb = async {
        sleep(MIN_DRAIN / 2).await;
        cluster.registry(leader).move_leader(None, Caller::default()).await.expect("a new leader");
        sleep(MIN_DRAIN / 7).await;
        registry.deregister(id("a"), None, Caller::default()).await.expect("a quorum");
    };
    let (verdict, ()) = tokio::join!(drain(registry, Duration::from_secs(1)), disturb);
    assert!(verdict.holds, "{verdict:?}");
    assert_eq!(began.elapsed().as_secs(), MIN_DRAIN.as_secs());
}
