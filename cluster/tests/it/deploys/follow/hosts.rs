//! Which version a host runs when it starts, returns or is reloaded.

use flux::DeployPhase;
use nix::sys::signal::Signal;

use super::{Site, one_node, result};
use crate::support::{TIMEOUT, eventually, with_cluster};

/// Deploys `version` up to the point where it waits for `promote`.
async fn pause_at(site: &Site<'_>, version: &str) {
    site.expect(8, &format!("deploy web {version} --manual --steps 50,100 --hold 1s")).await;
}

#[test]
fn host_joins_a_deploy_and_a_reload_waits_for_its_end() {
    with_cluster(one_node("follow_join"), async |cluster| {
        let mut site = Site::start(cluster, 1, "--version good1").await;
        pause_at(&site, "good2").await;
        site.signal(0, Signal::SIGHUP);
        site.logged(0, "the reload waits for the end of the deploy").await;
        site.flags = vec!["--version".into(), "good9".into()];
        site.hosts.push(site.spawn(1));
        let both = async || site.versions().await == ["good1", "good1", "good2", "good2"];
        eventually("the new host runs both versions", TIMEOUT, both).await;
        assert_eq!(site.log(0).matches("started process").count(), 2, "{}", site.log(0));

        site.expect(0, "promote web").await;
        let reloaded = async || site.log(0).matches(": stopped").count() == 2;
        eventually("the reload has replaced the new copy", TIMEOUT, reloaded).await;
        site.settle("good2", 2).await;
        let pid = site.hosts[1].id().expect("the host is running");
        site.expect(0, &format!("reload {pid}")).await;
        site.expect(1, &format!("reload {pid} -- web --follow -- false")).await;
        site.expect(0, "rollback web").await;
        assert_eq!(site.versions().await, ["good1"; 2]);
    });
}

#[test]
fn host_runs_its_last_version_without_a_registry_and_then_the_recorded_one() {
    with_cluster(one_node("follow_return"), async |cluster| {
        let mut site = Site::start(cluster, 1, "--timeout-s 3 --version good1").await;
        site.expect(0, "deploy web good2 --steps 100 --hold 1s").await;
        site.signal(0, Signal::SIGTERM);
        assert!(site.hosts[0].wait().await.expect("it is our child").success());
        // Without instances, this only records the version.
        site.expect(0, "deploy web good3").await;

        cluster.kill("node-1").await.expect("the node is running");
        site.hosts[0] = site.spawn(0);
        site.logged(0, "starting good2 without the registry").await;
        site.logged(0, "not registered yet").await;
        cluster.start("node-1").await.expect("the node is stopped");
        site.settle("good3", 1).await;
    });
}

#[test]
fn host_without_a_version_waits_for_the_first_deploy_and_exits_with_its_program() {
    with_cluster(one_node("follow_first"), async |cluster| {
        let mut site = Site::start(cluster, 0, "--deadline 2s").await;
        site.hosts.push(site.spawn(0));
        site.logged(0, "no version is recorded").await;
        site.deploy(7, "crash").await;
        site.deploy(0, "good1").await;
        site.kill_last_program(0);
        let exit = tokio::time::timeout(TIMEOUT, site.hosts[0].wait()).await.expect("the host exits");
        assert_eq!(exit.expect("it is our child").code(), Some(137));

        site.restart(0).await;
        // --deadline limits the start of a reload, but not that of a deploy.
        let command = site.command("deploy web slow --hold 1m");
        site.reach("slow", DeployPhase::Trial).await;
        site.expect(0, "rollback web").await;
        let output = result(command, 7).await;
        assert!(!output.contains("vanished"), "the host that exited is still expected: {output}");
        assert_eq!(site.versions().await, ["good1"]);
    });
}

#[test]
fn host_that_missed_a_deploy_with_stop_first_stops_first_too() {
    with_cluster(one_node("follow_missed"), async |cluster| {
        let site = Site::start(cluster, 2, "--ttl 10s --restart always --version good1").await;
        site.signal(1, Signal::SIGSTOP);
        site.settle("good1", 1).await;
        site.expect(0, "deploy web good2 --stop-first --hold 1s").await;
        site.signal(1, Signal::SIGCONT);
        site.settle("good2", 2).await;
        site.logged(1, ": stopped").await;
        let log = site.log(1);
        assert!(log.rfind(": stopped") < log.rfind("started process"), "{log}");
    });
}
