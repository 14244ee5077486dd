//! Programs that migrate, lock their data or have no port.

use std::fs;

use cluster::Options;
use nix::sys::signal::{Signal, kill};
use testkit::ports::free_address;

use super::{Site, Traffic, one_node};
use crate::support::{TIMEOUT, eventually, with_cluster};

#[test]
fn command_runs_once_for_the_first_start_and_for_each_deploy() {
    with_cluster(one_node("follow_migrate"), async |cluster| {
        let mut site = Site::start(cluster, 0, "--version good1 --capture --before-deploy").await;
        site.flags.push(
            r#"echo {version} >>"$MARKS/ran"; echo no such table; [ $FLUX_VERSION != good3 ]"#.to_owned(),
        );
        site.hosts = vec![site.spawn(0), site.spawn(1)];
        site.settle("good1", 2).await;
        site.deploy(0, "good2").await;
        site.expect(0, "rollback web").await;
        let output = site.deploy(7, "good3").await;
        assert!(output.contains("exited with 1") && output.contains("no such table"), "{output}");
        site.expect(0, "restart web --hold 1s").await;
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
        site.expect(0, "restart web --hold 1s").await;
        site.expect(0, &format!("reload {}", site.hosts[0].id().expect("the host is running"))).await;
        site.expect(0, "rollback web").await;
        traffic.finish_without_failures(&["lock1", "lock2"]).await;
        assert!(!site.log(0).contains("minReady"), "{}", site.log(0));
    });
}

#[test]
fn hung_command_is_named_by_doctor_and_stopped_by_a_rollback() {
    with_cluster(one_node("follow_abort"), async |cluster| {
        let mut site = Site::start(cluster, 0, "--version good1 --capture --before-deploy").await;
        site.flags
            .push("[ $FLUX_VERSION = good1 ] || { echo waiting for a lock >&2; sleep 600; }".to_owned());
        site.hosts.push(site.spawn(0));
        site.logged(0, "ready: confirmed").await;
        site.expect(0, "deploy web good2 --detach").await;
        site.logged(0, "waiting for a lock").await;
        site.expect(0, "rollback web").await;
        site.expect(6, "restart web").await;
        assert!(site.expect(1, "doctor").await.contains("rollback web --abort-command"));
        assert!(site.expect(0, "rollback web --abort-command").await.contains("stopped --before-deploy"));
        assert!(site.expect(0, "rollback web --abort-command").await.contains("no --before-deploy"));
        site.expect(0, "restart web --hold 0s").await;
        assert!(site.expect(0, "rollback web --abort-command").await.contains("no --before-deploy"));
        assert_eq!(site.versions().await, ["good1"]);
        assert!(site.expect(0, "deploys web").await.contains("restarted"));
    });
}

#[test]
fn check_that_calls_its_own_service_passes_the_pause_of_the_deploy() {
    let address = free_address();
    let balancer_args = vec!["--internal".to_owned(), address.to_string()];
    with_cluster(Options { balancer_args, ..one_node("follow_self_call") }, async |cluster| {
        let flags = format!(
            "--version caller1 --stop-first --internal --uses web --env WEB_URL=http://{address}/web"
        );
        let site = Site::start(cluster, 1, &flags).await;
        for line in ["deploy web caller2 --hold 1s", "restart web --hold 1s"] {
            let output = site.expect(0, line).await;
            assert!(!output.contains("not checked"), "{output}");
        }
        let instances = site.registry.list(Some("web")).await.expect("the registry responds").value;
        assert!(!instances[0].metadata.contains_key("flux-checking"), "{instances:?}");
    });
}

#[test]
fn services_shows_the_restarts_of_a_copy() {
    with_cluster(one_node("follow_restarts"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1 --restart always").await;
        site.kill_last_program(0);
        let is_shown = async || site.expect(0, "services").await.contains("1 in 10m");
        eventually("the restart is shown", TIMEOUT, is_shown).await;
    });
}

#[test]
fn operator_can_pause_a_service_between_its_copies() {
    with_cluster(one_node("follow_held"), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        site.expect(0, "deploy web unready --stop-first --detach").await;
        site.logged(0, ": stopped").await;
        site.expect(0, "service pause web --wait").await;
        site.expect(0, "rollback web").await;
        assert!(site.expect(0, "service get web").await.contains("paused"));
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

#[test]
fn service_with_a_tcp_port_stops_first_unless_it_may_overlap() {
    with_cluster(one_node("follow_tcp_port"), async |cluster| {
        for (flag, stops_first) in [("", true), (" --overlap", false)] {
            let flags = format!("--version good1 --internal --tcp-port 6432 --health-path /health{flag}");
            let mut site = Site::start(cluster, 1, &flags).await;
            site.expect(0, "restart web --hold 1s").await;
            let log = site.log(0);
            assert_eq!(log.find(": stopped") < log.rfind("started process"), stops_first, "{log}");
            site.signal(0, Signal::SIGTERM);
            site.hosts[0].wait().await.expect("it is our child");
        }
    });
}
