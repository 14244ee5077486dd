//! Deploys while a balancer is lost. It is frozen here, so it returns with the catalog that it had.

use std::fs;

use cluster::Options;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{Site, one_node, operators::hold_request};
use crate::{
    deploys::{expect, shows},
    support::{TIMEOUT, eventually, with_cluster},
};

fn options(name: &str, balancers: usize) -> Options {
    let mut options = Options { balancers, ..one_node(name) };
    options.node_args.extend(["--participant-lost-ms".to_owned(), "3000".to_owned()]);
    options
}

fn runs(program: Pid) -> bool {
    kill(program, None).is_ok()
}

async fn node_logs(site: &Site<'_>, text: &str) {
    let log = site.path("node-1.log");
    eventually(text, TIMEOUT, async || fs::read_to_string(&log).is_ok_and(|log| log.contains(text))).await;
}

#[test]
fn old_copy_runs_until_the_lost_balancer_has_confirmed() {
    with_cluster(options("follow_lost", 2), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let first = site.programs(0)[0];
        cluster.pause("lb-2").await.expect("it is running");
        node_logs(&site, "the balancer is silent").await;
        for version in ["good2", "good3"] {
            let result = site.expect(0, &format!("deploy web {version} --steps 100 --hold 0s")).await;
            assert!(result.contains("keeps 1 old copy of good1 running for lb-2"), "{result}");
        }
        assert_eq!(site.versions().await, ["good1", "good3"]);
        assert!(runs(first));
        shows(cluster, 1, "doctor", &["keeps 1 old copy of good1 running for lb-2"]).await;
        let refusal = expect(cluster, 4, &["deploy", "web", "good4", "--stop-first"]).await;
        assert!(refusal.contains("lost lb-2"), "{refusal}");

        let all = site.registry.list(Some("web")).await.expect("the registry runs").value;
        let kept = &all.iter().find(|it| it.version == "good1").expect("it is registered").id;
        assert!(expect(cluster, 4, &["drain", kept, "--wait"]).await.contains("lost lb-2"));
        expect(cluster, 0, &["drain", kept, "--wait", "--ignore-lost-balancers"]).await;

        cluster.resume("lb-2").await.expect("it is paused");
        site.settle("good3", 1).await;
        assert!(!runs(first));
    });
}

#[test]
fn nothing_is_replaced_without_a_balancer_unless_the_user_insists() {
    with_cluster(options("follow_all_lost", 1), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let (first, supervisor) = (site.programs(0)[0], site.hosts[0].id().expect("the host is running"));
        let id = site.registry.list(Some("web")).await.expect("the registry runs").value.remove(0).id;
        cluster.kill("lb-1").await.expect("it is running");
        node_logs(&site, "the balancer is silent").await;
        shows(cluster, 0, "balancers", &["lost"]).await;
        for command in ["deploy web good2", "restart web --hold 1s", &format!("wait {id}")] {
            site.expect(4, command).await;
        }
        assert_eq!(site.programs(0), [first]);

        let result = site.expect(0, "restart web --hold 1s --ignore-lost-balancers").await;
        assert!(result.contains("keeps 1 old copy of good1 running for lb-1"), "{result}");
        // The supervisor learns of the loss again once the restart has ended.
        shows(cluster, 4, &format!("reload {supervisor}"), &["no balancer is connected"]).await;
        let result =
            expect(cluster, 0, &["reload", &supervisor.to_string(), "--ignore-lost-balancers"]).await;
        // The balancer cannot have known the copy that the restart has started.
        assert!(result.contains("running for lb-1") && runs(first), "{result}");
        let second = site.programs(0)[1];
        eventually("the second copy stops", TIMEOUT, async || !runs(second)).await;

        site.expect(0, "balancers remove lb-1").await;
        eventually("the kept copy stops", TIMEOUT, async || !runs(first)).await;
        site.settle("good1", 1).await;
    });
}

#[test]
fn balancer_without_its_state_replaces_the_one_that_was_killed() {
    with_cluster(options("follow_replaced", 1), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let old = site.registry.participants().await.expect("the registry runs").value.remove(0).id;
        cluster.kill("lb-1").await.expect("it is running");
        fs::remove_dir_all(site.path("lb-1/data")).expect("it has a state directory");
        // Only the replicated roster then says where the old process ran.
        cluster.kill("node-1").await.expect("it is running");
        cluster.start("node-1").await.expect("it starts");
        cluster.start("lb-1").await.expect("it starts");
        eventually("only the new process is listed", TIMEOUT, async || {
            site.registry.participants().await.is_ok_and(|it| it.value.len() == 1 && it.value[0].id != old)
        })
        .await;
        site.expect(0, "deploy web good2 --stop-first --hold 1s").await;
        site.settle("good2", 1).await;
        site.expect(0, "doctor").await;
    });
}

#[test]
fn balancer_that_is_killed_while_it_shuts_down_is_not_lost() {
    with_cluster(options("follow_killed_closing", 2), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let download = hold_request(&site).await;
        let running = cluster.running().expect("the cluster has its file");
        let process =
            running.into_iter().find(|it| it.0 == "lb-1").and_then(|it| it.1).expect("it is running");
        kill(Pid::from_raw(process.pid), Signal::SIGTERM).expect("the process exists");
        node_logs(&site, "the balancer is shutting down").await;
        cluster.kill("lb-1").await.expect("it is running");
        drop(download);
        site.expect(0, "deploy web good2 --stop-first --hold 1s").await;
        site.expect(0, "doctor").await;
        assert!(!site.expect(0, "balancers").await.contains("lb-1"));
    });
}
