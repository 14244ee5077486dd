//! Deploys whose `--before-deploy` breaks the old version.

use std::{fs, time::Duration};

use cluster::Cluster;

use super::{Site, Traffic, one_node};
use crate::support::with_cluster;

/// Starts a host that runs `dated1`. The migration of any other version breaks that one.
async fn start(cluster: &Cluster) -> Site<'_> {
    let script = cluster.dir().join("migrate.sh");
    fs::write(&script, "[ $FLUX_VERSION = dated1 ] || { touch $MARKS/migrated; sleep 1; }")
        .expect("the directory is writable");
    let mut site = Site::start(cluster, 0, "--version dated1 --before-deploy").await;
    site.flags.push(format!("sh {}", script.display()));
    site.start_hosts(1).await;
    site
}

#[test]
fn stopping_first_fails_no_request() {
    with_cluster(one_node("follow_migration"), async |cluster| {
        let site = start(cluster).await;
        let traffic = Traffic::at_rate(cluster, 20);
        site.expect(0, "deploy web good2 --stop-first --hold 1s").await;
        assert!(site.path("migrated").exists());
        traffic.finish_without_failures(&["good2"]).await;
    });
}

#[test]
fn traffic_leaves_the_broken_version_before_the_first_hold_ends_and_does_not_return() {
    with_cluster(one_node("follow_broken_old"), async |cluster| {
        let site = start(cluster).await;
        let traffic = Traffic::start(cluster);
        let deploy = site.command("deploy web good2 --hold 1h --detach");
        super::result(deploy, 0).await;
        assert_eq!(site.reach("good2", flux::DeployPhase::Steps).await.share, 100);
        site.expect(6, "rollback web").await;
        let output = site.expect(0, "promote web").await;
        assert!(output.contains("only the last step has a hold, because dated1 failed"), "{output}");
        traffic.finish(&["good2"]).await;

        let traffic = Traffic::start(cluster);
        site.expect(6, "rollback web").await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        traffic.finish_without_failures(&["good2"]).await;
        site.expect(0, "rollback web --to dated1").await;
        assert!(site.expect(0, "rollback web").await.contains("nothing changed"));
    });
}
