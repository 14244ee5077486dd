//! The registry returns to an earlier copy of its data, while the hosts run a later version.

use std::process::Command;

use cluster::Cluster;
use flux::DeployPhase;

use super::{Site, Traffic, one_node, result};
use crate::support::{TIMEOUT, eventually, with_cluster};

const FLAGS: &str = "--version good1 --no-capture";
const NODE: &str = "node-1";

/// Replaces `to` with a copy of `from`. Both are below the node's directory.
fn copy(cluster: &Cluster, from: &str, to: &str) {
    let dir = cluster.spec(NODE).expect("it exists").dir;
    let _ = std::fs::remove_dir_all(dir.join(to));
    let status = Command::new("cp").args(["-a", from, to]).current_dir(dir).status();
    assert!(status.expect("cp runs").success());
}

async fn take_snapshot(cluster: &Cluster) {
    cluster.pause(NODE).await.expect("it is running");
    copy(cluster, "data", "snapshot");
    cluster.resume(NODE).await.expect("it is running");
}

/// Restores the snapshot under load, and waits until the host has started a copy and the balancer has confirmed that.
async fn restore_without_failures(site: &Site<'_>) {
    let count_ready = || site.log(0).matches("ready: confirmed").count();
    let before = count_ready();
    let traffic = Traffic::at_rate(site.cluster, 20);
    site.cluster.kill(NODE).await.expect("it is running");
    copy(site.cluster, "snapshot", "data");
    site.cluster.start(NODE).await.expect("it is stopped");
    eventually("a copy of the earlier version is ready", TIMEOUT * 2, async || count_ready() > before).await;
    traffic.finish_without_failures(&[]).await;
}

#[test]
fn return_to_before_a_deploy_fails_no_request() {
    with_cluster(one_node("snapshot_before"), async |cluster| {
        let site = Site::start(cluster, 1, FLAGS).await;
        site.expect(0, "deploy web good1").await;
        take_snapshot(cluster).await;
        site.deploy(0, "good2").await;
        restore_without_failures(&site).await;
    });
}

/// The snapshot has the order to stop all other versions, but the deploy has already ended its pause.
#[test]
fn return_into_a_deploy_that_stops_first_fails_no_request() {
    with_cluster(one_node("snapshot_stop_first"), async |cluster| {
        let site = Site::start(cluster, 1, FLAGS).await;
        let deploy = site.command("deploy web slow2 --stop-first --hold 5s");
        site.reach("slow2", DeployPhase::Steps).await;
        eventually("the deploy ends its pause", TIMEOUT, async || {
            let pauses = site.registry.read_table(flux::tables::Table::Pauses, "").await;
            pauses.is_ok_and(|table| table.rows.is_empty())
        })
        .await;
        take_snapshot(cluster).await;
        result(deploy, 0).await;
        site.deploy(0, "good3").await;
        restore_without_failures(&site).await;
    });
}

#[test]
fn return_that_puts_the_running_version_on_standby_fails_no_request() {
    with_cluster(one_node("snapshot_standby"), async |cluster| {
        let site = Site::start(cluster, 1, FLAGS).await;
        site.deploy(0, "slow2 --standby 1h").await;
        take_snapshot(cluster).await;
        site.expect(0, "rollback web").await;
        site.settle("good1", 1).await;
        restore_without_failures(&site).await;
    });
}

/// The snapshot has the record that the supervisor was draining, and the next copy has the same id.
#[test]
fn return_into_a_restart_does_not_drain_the_running_copy() {
    with_cluster(one_node("snapshot_restart"), async |cluster| {
        let site = Site::start(cluster, 1, &format!("{FLAGS} --stop-first --drain 3s")).await;
        let restart = site.command("restart web --hold 1s");
        site.logged(0, "drained: confirmed").await;
        take_snapshot(cluster).await;
        result(restart, 0).await;
        restore_without_failures(&site).await;
    });
}
