//! `registryctl run` when someone else changes the instance during its drain.

use cluster::Cluster;
use hyper::Method;
use nix::sys::signal::Signal;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{Supervisor, client, expect, one_node};
use crate::support::{balancers, request, with_cluster};

/// Runs `registryctl COMMAND ID` while a drain waits for a request, and checks that the request succeeds.
async fn interrupt_drain(cluster: &Cluster, command: &str) -> String {
    let mut web = Supervisor::start(cluster, command, &["--grace", "3s"]);
    web.logged("ready: confirmed by 1", 1).await;
    let id = client(cluster).list(None).await.expect("the registry responds").value.remove(0).id;
    let balancer = &balancers(cluster)[0];
    let mut slow = TcpStream::connect(balancer.trim_start_matches("http://")).await.expect("it listens");
    slow.write_all(b"POST /3000 HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\n\r\n")
        .await
        .expect("it is open");
    request(Method::POST, &format!("{balancer}/100"), None).await.expect("a later request succeeds");

    web.signal(Signal::SIGTERM);
    web.logged("1 request in flight", 1).await;
    expect(cluster, 0, &[command, &id]).await;
    let mut status_line = [0; 12];
    slow.read_exact(&mut status_line).await.expect("a response");
    assert_eq!(&status_line, b"HTTP/1.1 200", "{}", web.log());
    assert_eq!(web.exit_code().await, Some(0));
    web.log()
}

#[test]
fn a_drain_outlasts_its_requests_if_the_instance_is_set_to_up_or_removed() {
    with_cluster(one_node("run_interrupted"), async |cluster| {
        let log = interrupt_drain(cluster, "up").await;
        assert!(log.contains("drained: confirmed by 1"), "{log}");
        interrupt_drain(cluster, "deregister").await;
    });
}
