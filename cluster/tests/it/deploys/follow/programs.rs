//! Programs that migrate, lock their data or have no port.

use std::fs;

use nix::sys::signal::kill;

use super::{Site, Traffic, one_node, result};
use crate::support::with_cluster;

#[test]
fn command_runs_once_for_the_first_start_and_for_each_deploy() {
    with_cluster(one_node("follow_migrate"), async |cluster| {
        let mut site = Site::start(cluster, 0, "--version good1 --before-deploy").await;
        site.flags.push(
            r#"echo {version} >>"$MARKS/ran"; echo no such table; [ $FLUX_VERSION != good3 ]"#.to_owned(),
        );
        site.hosts = vec![site.spawn(0), site.spawn(1)];
        site.settle("good1", 2).await;
        site.deploy(0, "good2").await;
        site.expect(0, "rollback web").await;
        let output = site.deploy(7, "good3").await;
        assert!(output.contains("exited with 1") && output.contains("no such table"), "{output}");
        site.expect(0, "restart web").await;
        assert_eq!(fs::read_to_string(site.path("ran")).expect("it has run"), "good1\ngood2\ngood3\n");
    });
}

#[test]
fn program_with_a_lock_is_replaced_in_every_way_without_a_failed_request() {
    with_cluster(one_node("follow_lock"), async |cluster| {
        let site = Site::start(cluster, 1, "--version lock1 --stop-first").await;
        site.expect(0, "service set web --min-ready 1").await;
        let traffic = Traffic::at_rate(cluster, 10);
        site.deploy(7, "crash").await;
        site.deploy(0, "lock2").await;
        site.expect(0, "restart web").await;
        site.expect(0, &format!("reload {}", site.hosts[0].id().expect("the host is running"))).await;
        site.expect(0, "rollback web").await;
        traffic.finish_without_failures(&["lock1", "lock2"]).await;
        assert!(!site.log(0).contains("minReady"), "{}", site.log(0));
    });
}

#[test]
fn resume_says_that_a_deploy_still_holds_the_requests() {
    with_cluster(one_node("follow_held"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        site.expect(0, "deploy web unready --stop-first --detach").await;
        site.logged(0, ": stopped").await;
        assert!(site.expect(0, "service resume web").await.contains("stays paused"));
        site.expect(4, "service resume web --wait --deadline 100ms").await;
        let waiting = site.command("service resume web --wait --deadline 2m");
        site.expect(0, "rollback web").await;
        assert!(result(waiting, 0).await.contains("web is running"));
    });
}

#[test]
fn workers_are_deployed_and_rolled_back() {
    with_cluster(one_node("follow_workers"), async |cluster| {
        let mut site =
            Site::start(cluster, 0, "--version worker1 --port none --copies 2 --ready-after 2s").await;
        site.hosts.push(site.spawn(0));
        site.logged(0, "web-2: ready").await;
        let running = || Vec::from_iter(site.programs(0).into_iter().filter(|pid| kill(*pid, None).is_ok()));
        let old = running();
        assert_eq!(old.len(), 2, "{}", site.log(0));
        // On a busy machine, the crash can come after --ready-after. A second copy then starts, and is stopped.
        let output = site.expect(7, "deploy web crash --hold 1m").await;
        assert!(output.contains("exited with 3"), "{output}");
        assert_eq!(running(), old, "{}", site.log(0));
        site.deploy(0, "worker2").await;
        let new = running();
        assert!(new.len() == 2 && new.iter().all(|pid| !old.contains(pid)), "{}", site.log(0));
        let placements = site.registry.placements(Some("web")).await.expect("the registry responds").value;
        assert_eq!((placements[0].ready, site.versions().await.len()), (2, 0), "{placements:?}");
    });
}
