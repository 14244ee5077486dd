//! Deploys in a cluster that is being upgraded from the last release.

use std::{path::PathBuf, time::Duration};

use cluster::{Cluster, Options};
use flux::DeployPhase;
use nix::sys::signal::kill;
use tokio::time::timeout;

use super::{Site, Traffic, full_size, one_node};
use crate::support::{EXE, TIMEOUT, eventually, rest_urls, steady, with_cluster};

fn released() -> PathBuf {
    std::env::var_os("RELEASED_CLUSTER").expect("RELEASED_CLUSTER names that release's `cluster`").into()
}

impl<'a> Site<'a> {
    /// Starts two hosts of the last release with `flags`. The commands are of that release too.
    async fn start_released(cluster: &'a Cluster, flags: &str) -> Site<'a> {
        let mut site = Site::start(cluster, 0, flags).await;
        site.exe = released();
        site.start_hosts(2).await;
        site
    }

    async fn upgrade(&self, name: &str) {
        let mut spec = self.cluster.spec(name).expect("the process exists");
        spec.argv[0] = EXE.to_owned();
        self.cluster.stop(name).await.expect("it stops");
        self.cluster.respecify(spec).expect("the state is writable");
        self.cluster.start(name).await.expect("it starts");
        self.cluster.wait_ready().await.expect("it becomes ready");
    }

    async fn elect(&self, id: u64) {
        eventually("the leader changes", TIMEOUT, async || {
            let _ = self.registry.transfer_leadership(Some(id)).await;
            self.cluster.leader().await.is_ok_and(|leader| leader == Some(format!("node-{id}")))
        })
        .await;
    }
}

#[test]
#[ignore = "needs the build of the last release"]
fn deploy_ends_and_keys_and_locks_work_during_an_upgrade() {
    with_cluster(Options { exe: Some(released()), ..steady(full_size("mixed_keys")) }, async |cluster| {
        let mut site = Site::start_released(cluster, "--version good1").await;
        let lock = site.registry.lock("leader").ttl(Duration::from_mins(5));
        let guard = lock.acquire().await.expect("the lock is free");
        let traffic = Traffic::at_rate(cluster, 40);
        site.deploy(0, "good2").await;

        // A command enters through an old node while a new one leads, and then the reverse.
        site.upgrade("node-1").await;
        for (leader, entry, version) in [(1, "node-2", "good3"), (2, "node-1", "good4")] {
            site.elect(leader).await;
            let through = format!(" --endpoints {}", rest_urls(cluster)[entry]);
            site.expect(
                0,
                &format!("kv put {version} kept --lock leader --fence {}{through}", guard.fence()),
            )
            .await;
            site.expect(6, &format!("lock leader --no-wait{through} -- true")).await;
        }

        // The last nodes are upgraded in the middle of a deploy.
        site.expect(8, "deploy web good5 --manual --steps 50,100 --hold 1s").await;
        site.upgrade("node-2").await;
        site.upgrade("node-3").await;
        site.reach("good5", DeployPhase::Steps).await;
        site.expect(0, "promote web").await;

        // Then come the balancers and the supervisors. One balancer and two hosts stay old.
        traffic.finish_without_failures(&["good1", "good2", "good5"]).await;
        site.upgrade("lb-1").await;
        let traffic = Traffic::at_rate(cluster, 40);
        site.hosts.push(site.spawn(2));
        site.logged(2, "ready: confirmed").await;

        for exe in [EXE.into(), released()] {
            site.exe = exe;
            let refused = timeout(TIMEOUT, site.command("restart web").wait_with_output()).await;
            let refused = refused.expect("the command ends").expect("it is our child");
            assert_eq!(refused.status.code(), Some(6));
            assert!(String::from_utf8_lossy(&refused.stderr).contains("upgrade it"), "{refused:?}");
            site.expect(6, "lock leader --no-wait -- true").await;
            for key in ["good3", "good4"] {
                assert_eq!(site.expect(0, &format!("kv get {key}")).await, "kept");
            }
        }
        site.expect(0, "rollback web").await;
        site.settle("good2", 3).await;
        guard.release().await.expect("the lock was held throughout");
        traffic.finish_without_failures(&["good5", "good2"]).await;
    });
}

#[test]
#[ignore = "needs the build of the last release"]
fn restart_that_an_old_leader_began_ends_after_the_upgrade() {
    with_cluster(Options { exe: Some(released()), ..one_node("mixed_restart") }, async |cluster| {
        let site = Site::start_released(cluster, "--version slow1").await;
        let old = [site.programs(0), site.programs(1)];
        site.expect(0, "restart web --detach").await;
        let has_begun = async || (0..2).any(|nth| site.programs(nth).len() == 2);
        eventually("a host starts a new copy", TIMEOUT, has_begun).await;
        site.upgrade("node-1").await;
        site.expect(0, "deploys web --wait").await;
        assert!(old.concat().into_iter().all(|pid| kill(pid, None).is_err()));
        site.settle("slow1", 2).await;
    });
}
