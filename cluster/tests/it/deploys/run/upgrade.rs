//! A balancer is upgraded in place while slow requests flow and the leader is killed.

use nix::sys::signal::Signal;

use super::{Load, Supervisor, without_backends};
use crate::support::{TIMEOUT, eventually, leader, with_cluster};

#[test]
fn upgrading_a_balancer_fails_no_request() {
    with_cluster(without_backends("run_upgrade"), async |cluster| {
        let web = Supervisor::start(cluster, "web", &[]);
        web.logged("ready: confirmed by 2", 1).await;
        let pid = || {
            let running = cluster.running().expect("the state is readable");
            running.into_iter().find(|(name, _)| name == "lb-1").and_then(|(_, pid)| pid)
        };
        let (old, load) = (pid().expect("the balancer runs"), Load::start(cluster, 2_000));
        let leader = leader(cluster).await;
        old.signal(Signal::SIGUSR2);
        cluster.kill(&leader).await.expect("the leader is running");
        eventually("the pid changes", TIMEOUT, async || pid().filter(|pid| *pid != old)).await;
        assert!(old.wait_exit(TIMEOUT).await);
        assert_eq!(load.finish().await.len(), 1);
    });
}
