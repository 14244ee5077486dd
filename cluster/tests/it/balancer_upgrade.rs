//! A balancer that replaces itself on SIGUSR2 stays part of its cluster.

use cluster::{Cluster, Options, Pid};
use hyper::Method;
use nix::sys::signal::Signal;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use crate::support::{TIMEOUT, balancers, eventually, options, request, rest_urls, with_cluster};

fn pid(cluster: &Cluster) -> Option<Pid> {
    let running = cluster.running().expect("the state is readable");
    running.into_iter().find(|(name, _)| name == "lb-1").and_then(|(_, pid)| pid)
}

#[test]
fn cluster_follows_an_upgraded_balancer() {
    let options = Options { nodes: 1, balancers: 1, backends: 1, ..options("balancer_upgrade") };
    with_cluster(options, async |cluster| {
        let old = pid(cluster).expect("the balancer runs");
        old.signal(Signal::SIGUSR2);
        let new =
            eventually("the pid changes", TIMEOUT, async || pid(cluster).filter(|pid| *pid != old)).await;
        assert!(old.wait_exit(TIMEOUT).await);
        cluster.wait_ready().await.unwrap_or_else(|error| panic!("{error}"));
        let response = request(Method::GET, &balancers(cluster)[0], None).await;
        assert_eq!(response.map(|(status, _)| status), Ok(200));

        cluster.stop("lb-1").await.expect("the new process stops");
        assert!(!new.is_running() && pid(cluster).is_none());
        cluster.wait_ready().await.expect("a stopped balancer is not waited for");
        cluster.start("lb-1").await.expect("the balancer starts again");
        cluster.wait_ready().await.unwrap_or_else(|error| panic!("{error}"));
    });
}

#[test]
fn new_process_removes_the_entry_of_one_that_could_not_leave_the_roster() {
    let options = Options { nodes: 1, balancers: 1, backends: 1, ..options("balancer_upgrade_roster") };
    with_cluster(options, async |cluster| {
        let registry =
            cluster.client_builder().expect("the state is readable").build().expect("the URLs are valid");
        let ids = async || {
            Some(Vec::from_iter(registry.participants().await.ok()?.value.into_iter().map(|it| it.id)))
        };
        let (old, entries) =
            (pid(cluster).expect("the balancer runs"), ids().await.expect("the registry runs"));
        // An open connection keeps the old process running after the new one has joined.
        let mut idle = TcpStream::connect(balancers(cluster)[0].trim_start_matches("http://"))
            .await
            .expect("it listens");
        idle.write_all(b"GET /sse?n=10000&ms=100 HTTP/1.1\r\nHost: hello\r\n\r\n").await.expect("it is open");
        idle.read_u8().await.expect("the response starts");
        old.signal(Signal::SIGUSR2);
        // The pid file changes just before the handover, which killing the old process would cancel.
        let log = || std::fs::read_to_string(cluster.dir().join("lb-1.log")).expect("the log exists");
        eventually("the new process takes over", TIMEOUT, async || log().contains("took over")).await;
        eventually("both processes are listed", TIMEOUT, async || ids().await.filter(|ids| ids.len() == 2))
            .await;
        old.signal(Signal::SIGKILL);
        let is_replaced = async || ids().await.filter(|ids| ids.len() == 1 && *ids != entries);
        eventually("only the new process is listed", TIMEOUT, is_replaced).await;

        // A rollback of the registry brings the entry back in the same way.
        cluster.stop("lb-1").await.expect("it is running");
        let url = format!("{}/v1/balancers/{}", rest_urls(cluster)["node-1"], entries[0]);
        assert!(
            request(Method::PUT, &url, Some(serde_json::json!({ "name": "lb-1" })))
                .await
                .expect("the registry runs")
                .0
                < 300
        );
        cluster.start("lb-1").await.expect("it is stopped");
        let is_removed = async || ids().await.filter(|ids| !ids.contains(&entries[0]));
        eventually("the old entry is removed again", TIMEOUT, is_removed).await;
    });
}
