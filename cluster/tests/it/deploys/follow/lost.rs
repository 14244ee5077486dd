//! Deploys while a balancer is lost. It is frozen here, so it returns with the catalog that it had.

use std::fs;

use cluster::Options;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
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

/// Returns the response at an address of this machine, on which the lost balancer runs too.
async fn page_at(host: &str, port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((host, port)).await?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[test]
fn old_port_leads_a_lost_balancer_to_the_current_release() {
    with_cluster(options("follow_lost", 2), async |cluster| {
        let mut site = Site::start(cluster, 1, "--version good1").await;
        let first = site.programs(0)[0];
        let old = site.registry.list(Some("web")).await.expect("the registry runs").value.remove(0);
        let leads_to = async |version: &str| {
            let is_relayed =
                async || page_at(&old.host, old.port).await.is_ok_and(|page| page.contains(version));
            eventually(&format!("the old port leads to {version}"), TIMEOUT, is_relayed).await;
        };
        cluster.pause("lb-2").await.expect("it is running");
        node_logs(&site, "the balancer is silent").await;
        for (version, flag) in [("good2", "--steps 100"), ("good3", "--stop-first"), ("good4", "--steps 100")]
        {
            site.expect(0, &format!("deploy web {version} {flag} --hold 0s")).await;
            assert_eq!(site.versions().await, [version]);
            assert!(!runs(first));
            leads_to(version).await;
        }

        site.signal(0, Signal::SIGTERM);
        site.hosts[0].wait().await.expect("it is a child");
        site.restart(0).await;
        leads_to("good4").await;
        cluster.resume("lb-2").await.expect("it is paused");
        site.settle("good4", 1).await;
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

        site.expect(0, "restart web --hold 1s --ignore-lost-balancers").await;
        assert!(!runs(first));
        // The supervisor learns of the loss again once the restart has ended.
        shows(cluster, 4, &format!("reload {supervisor}"), &["no balancer is connected"]).await;
        expect(cluster, 0, &["reload", &supervisor.to_string(), "--ignore-lost-balancers"]).await;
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
