//! Deploys in a cluster that is being upgraded from an earlier release. Each test's name has that release's commit.

use std::{path::PathBuf, time::Duration};

use cluster::{Cluster, Options};
use flux::{DeployPhase, Status, tables::Table};
use nix::sys::signal::kill;

use super::{Site, Traffic, full_size, one_node};
use crate::support::{EXE, TIMEOUT, eventually, rest_urls, steady, with_cluster};

fn released() -> PathBuf {
    std::env::var_os("RELEASED_CLUSTER").expect("RELEASED_CLUSTER names that release's `cluster`").into()
}

impl<'a> Site<'a> {
    /// Starts two hosts at the version good1. Of these and of the two balancers, one each stays old.
    async fn start_mixed(cluster: &'a Cluster) -> Site<'a> {
        let mut site = Site::start(cluster, 1, "--version good1").await;
        site.upgrade("lb-1").await;
        site.exe = released();
        site.hosts.push(site.spawn(1));
        site.logged(1, "ready: confirmed").await;
        site.exe = EXE.into();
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

    /// Waits for a host's first report at feature level 5.
    async fn await_placement(&self) {
        eventually("a host is placed", TIMEOUT, async || {
            self.registry.read_table(Table::Placements, "").await.is_ok_and(|table| !table.rows.is_empty())
        })
        .await;
    }

    async fn refuses(&self, line: &str, reason: &str) {
        let output = self.command(line).wait_with_output().await.expect("it is our child");
        let error = String::from_utf8_lossy(&output.stderr);
        println!("{line}: {error}");
        assert!(!output.status.success() && error.contains(reason), "{line}: {output:?}");
    }

    async fn refuses_level_5(&self, flags: &str) {
        let deploys = ["--stop-first", "--standby 1m", "--check /", "--queue", "--allow-status-change"];
        let deploys = deploys.map(|flag| format!("deploy web good9 {flag}"));
        for line in deploys.iter().map(String::as_str).chain(["restart web", "logs web"]) {
            self.refuses(&format!("{line}{flags}"), "upgrade").await;
        }
    }
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_063d211_deploys_work_at_each_step_of_an_upgrade() {
    // The earlier build may be unoptimised.
    with_cluster(Options { exe: Some(released()), ..steady(full_size("mixed")) }, async |cluster| {
        let mut site = Site::start_mixed(cluster).await;
        let traffic = Traffic::at_rate(cluster, 40);
        site.refuses_level_5("").await;
        site.deploy(0, "good2").await;

        site.upgrade("node-1").await;
        for (leader, entry, version) in [(1, "node-2", "good3"), (2, "node-1", "good4")] {
            site.elect(leader).await;
            let through = format!(" --endpoints {}", rest_urls(cluster)[entry]);
            site.refuses_level_5(&through).await;
            site.deploy(7, &format!("crash{through}")).await;
            site.deploy(0, &format!("{version}{through}")).await;
        }

        // The feature level rises in the middle of a deploy.
        site.expect(8, "deploy web good5 --manual --steps 50,100 --hold 1s").await;
        site.upgrade("node-2").await;
        site.upgrade("node-3").await;
        site.await_placement().await;
        site.reach("good5", DeployPhase::Steps).await;
        site.expect(0, "promote web").await;
        for line in ["restart web", "deploy web good9 --stop-first", "deploy web good9 --standby 1m"] {
            site.refuses(line, "too old").await;
        }
        site.expect(7, "deploy web errors --check none").await;

        site.exe = released();
        site.deploy(0, "good6").await;
        site.expect(0, "rollback web").await;
        site.expect(0, "deploys web").await;
        site.settle("good5", 2).await;
        traffic.finish_without_failures(&["good1", "good2", "good3", "good4", "good5", "good6"]).await;
    });
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_063d211_old_balancer_holds_requests_for_a_deploy_and_old_nodes_refuse_its_backup() {
    let old = |name| Options { exe: Some(released()), ..one_node(name) };
    with_cluster(old("mixed_pause"), async |cluster| {
        let site = Site::start(cluster, 1, "--version lock1 --stop-first").await;
        assert!(site.deploy(7, "lock2").await.contains("upgrade"));
        site.upgrade("node-1").await;
        site.await_placement().await;
        let traffic = Traffic::at_rate(cluster, 10);
        site.deploy(0, "lock2").await;
        site.expect(0, "restart web").await;
        traffic.finish_without_failures(&["lock2"]).await;
        let backup = site.path("backup").display().to_string();
        site.expect(0, &format!("snapshot save {backup}")).await;

        let target = Cluster::launch(old("mixed_restore")).await.expect("it starts");
        let target = Site::start(&target, 0, "").await;
        target.refuses(&format!("snapshot restore {backup}"), "need feature level 5").await;
        assert!(target.versions().await.is_empty());
    });
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_789f6c7_deploys_keys_and_locks_work_at_each_step_of_an_upgrade() {
    deploys_keys_and_locks_work_at_each_step_of_an_upgrade();
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_23f4072_deploys_keys_and_locks_work_at_each_step_of_an_upgrade() {
    deploys_keys_and_locks_work_at_each_step_of_an_upgrade();
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_0b1aa02_deploys_keys_and_locks_work_at_each_step_of_an_upgrade() {
    deploys_keys_and_locks_work_at_each_step_of_an_upgrade();
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_4983c8a_deploys_keys_and_locks_work_at_each_step_of_an_upgrade() {
    deploys_keys_and_locks_work_at_each_step_of_an_upgrade();
}

fn deploys_keys_and_locks_work_at_each_step_of_an_upgrade() {
    with_cluster(Options { exe: Some(released()), ..steady(full_size("mixed_keys")) }, async |cluster| {
        let mut site = Site::start_mixed(cluster).await;
        let lock = site.registry.lock("leader").ttl(Duration::from_mins(5));
        let guard = lock.acquire().await.expect("the lock is free");
        let traffic = Traffic::at_rate(cluster, 40);
        site.deploy(0, "good2").await;

        // An old command enters through an old node while a new one leads, and then the reverse.
        site.upgrade("node-1").await;
        for (leader, entry, exe, version) in
            [(1, "node-2", released(), "good3"), (2, "node-1", EXE.into(), "good4")]
        {
            site.elect(leader).await;
            site.exe = exe;
            let through = format!(" --endpoints {}", rest_urls(cluster)[entry]);
            site.deploy(7, &format!("crash{through}")).await;
            site.deploy(0, &format!("{version}{through}")).await;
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

        for exe in [EXE.into(), released()] {
            site.exe = exe;
            site.expect(0, "restart web").await;
            site.expect(6, "lock leader --no-wait -- true").await;
            for key in ["good3", "good4"] {
                assert_eq!(site.expect(0, &format!("kv get {key}")).await, "kept");
            }
        }
        site.deploy(0, "good6").await;
        site.expect(0, "rollback web").await;
        site.settle("good5", 2).await;
        guard.release().await.expect("the lock was held throughout");
        traffic.finish_without_failures(&["good1", "good2", "good3", "good4", "good5", "good6"]).await;
    });
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_789f6c7_restart_that_an_old_leader_began_ends_after_the_upgrade() {
    restart_that_an_old_leader_began_ends_after_the_upgrade();
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_23f4072_restart_that_an_old_leader_began_ends_after_the_upgrade() {
    restart_that_an_old_leader_began_ends_after_the_upgrade();
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_0b1aa02_restart_that_an_old_leader_began_ends_after_the_upgrade() {
    restart_that_an_old_leader_began_ends_after_the_upgrade();
}

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_4983c8a_restart_that_an_old_leader_began_ends_after_the_upgrade() {
    restart_that_an_old_leader_began_ends_after_the_upgrade();
}

fn restart_that_an_old_leader_began_ends_after_the_upgrade() {
    with_cluster(Options { exe: Some(released()), ..one_node("mixed_restart") }, async |cluster| {
        let mut site = Site::start(cluster, 1, "--version slow1").await;
        site.exe = released();
        site.hosts.push(site.spawn(1));
        site.logged(1, "ready: confirmed").await;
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

#[test]
#[ignore = "needs the build of an earlier release"]
fn from_0b1aa02_orders_outlast_the_upgrade_on_hosts_of_both_releases() {
    with_cluster(Options { exe: Some(released()), ..one_node("mixed_orders") }, async |cluster| {
        let mut site = Site::start_mixed(cluster).await;
        let registry = site.registry.clone();
        let copies = async || registry.list(Some("web")).await.expect("a list").value;
        let order = async |status| {
            for copy in copies().await {
                registry.set_status(&copy.id, status, None).await.expect("it is registered");
            }
        };
        let statuses = async || Vec::from_iter(copies().await.iter().map(|copy| copy.status));
        let stored = async |count: usize| {
            let has_count = async || {
                registry.read_table(Table::Orders, "").await.is_ok_and(|table| table.rows.len() == count)
            };
            eventually("the registry stores the orders", TIMEOUT, has_count).await;
        };
        order(Status::Draining).await;
        site.deploy(0, "good2").await;
        assert_eq!(statuses().await, [Status::Draining; 2]);

        site.upgrade("node-1").await;
        stored(1).await;
        site.deploy(0, "good3").await;
        assert_eq!(statuses().await, [Status::Draining; 2]);
        for (status, version) in [(Status::Up, "good4"), (Status::Draining, "good5")] {
            order(status).await;
            site.deploy(0, version).await;
            assert_eq!(statuses().await, [status; 2]);
        }

        // A new supervisor takes over the file of the old one.
        site.hosts[1].kill().await.expect("the host is running");
        site.hosts[1] = site.spawn(1);
        site.logged(1, "out of rotation, because its status is draining").await;
        stored(2).await;
    });
}
