//! A balancer that replaces itself on SIGUSR2 stays part of its cluster.

use cluster::{Cluster, Options, Pid};
use hyper::Method;
use nix::sys::signal::Signal;

use crate::support::{TIMEOUT, balancers, eventually, options, request, with_cluster};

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
