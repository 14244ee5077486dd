//! Deploys while a balancer is lost. It is frozen here, so it returns with the catalog that it had.

use cluster::Options;
use nix::{sys::signal::kill, unistd::Pid};

use super::{Site, one_node};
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

#[test]
fn old_copy_runs_until_the_lost_balancer_has_confirmed() {
    with_cluster(options("follow_lost", 2), async |cluster| {
        let site = Site::start(cluster, 1, "--version good1").await;
        let first = site.programs(0)[0];
        cluster.pause("lb-2").await.expect("it is running");
        for version in ["good2", "good3"] {
            let result = site.expect(0, &format!("deploy web {version} --steps 100 --hold 0s")).await;
            assert!(result.contains("keeps 1 old copy of good1 running for lb-2"), "{result}");
        }
        assert_eq!(site.versions().await, ["good1", "good2", "good3"]);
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
        assert!(
            result.contains("it keeps 2 old copies of good1 running for lb-1") && runs(first),
            "{result}"
        );

        site.expect(0, "balancers remove lb-1").await;
        eventually("the kept copy stops", TIMEOUT, async || !runs(first)).await;
        site.settle("good1", 1).await;
    });
}
