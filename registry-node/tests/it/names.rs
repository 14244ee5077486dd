//! Nodes and clients that use host names whose answers are slow or wrong. Each test has a network and a name server of its
//! own.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::sleep;

use super::ctl::ctl;
use super::node::{Cluster, Node};

/// Returns true inside the namespaces. Otherwise it runs the calling test in new ones, and returns false.
pub fn isolate() -> bool {
    const MARKER: &str = "FLUX_TEST_IS_ISOLATED";
    const SETUP: &str = r#"ip link set lo up && mount --bind "$0" /etc && exec "$@""#;
    if env::var_os(MARKER).is_some() {
        return true;
    }
    let etc = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in
        [("resolv.conf", "nameserver 127.0.0.1\noptions timeout:8\n"), ("nsswitch.conf", "hosts: dns\n")]
    {
        fs::write(etc.path().join(name), text).expect("the directory is writable");
    }
    let mut command = Command::new("unshare");
    command.args(["-rmn", "sh", "-c", SETUP]).arg(etc.path()).env(MARKER, "1");
    command.arg(env::current_exe().expect("the test's executable"));
    command.args(["--exact", thread::current().name().expect("the thread has the test's name")]);
    let output = command.output().expect("unshare is installed");
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(out.contains("ok. 1 passed"), "{out}{err}");
    false
}

/// Serves the names `1.test` to `3.test` after `delay`. The returned channel holds the last bytes of their addresses.
async fn name_server(delay: Duration) -> watch::Sender<[u8; 3]> {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:53").await.expect("the port is free"));
    let (sender, records) = watch::channel([1, 2, 3]);
    tokio::spawn(async move {
        let mut query = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut query).await {
            // The response repeats the question, whose name starts at byte 13, and which ends with its type and class.
            let mut response = query[..length].to_vec();
            response[2..4].copy_from_slice(&[0x81, 0x80]);
            if response.ends_with(&[0, 1, 0, 1]) && (b'1'..=b'3').contains(&query[13]) {
                let last = records.borrow()[usize::from(query[13] - b'1')];
                response[7] = 1;
                response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, last]);
            }
            let socket = Arc::clone(&socket);
            tokio::spawn(async move {
                sleep(delay).await;
                socket.send_to(&response, client).await
            });
        }
    });
    sender
}

/// Starts three nodes that know each other by name, and that differ only in their IP addresses.
async fn named_cluster() -> Cluster {
    let mut cluster = Cluster::prepare(3, |id| vec!["--advertise".to_owned(), format!("{id}.test")]);
    for (node, id) in cluster.nodes.iter_mut().zip(1..) {
        for (flag, port) in [("--rest", 8081), ("--grpc", 9091), ("--peer", 7091)] {
            node.set_flag(flag, Some(&format!("127.0.0.{id}:{port}")));
        }
        node.set_flag("--members", Some("1=1.test:7091,2=2.test:7091,3=3.test:7091"));
        node.rest = format!("http://127.0.0.{id}:8081");
        node.spawn();
    }
    cluster.wait_ready().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_returns_once_swapped_names_are_corrected() {
    if !isolate() {
        return;
    }
    let records = name_server(Duration::ZERO).await;
    let mut cluster = named_cluster().await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    records.send_replace([2, 3, 1]);
    cluster.nodes.iter_mut().for_each(Node::spawn);
    for node in &cluster.nodes {
        node.until_logged("another node responds at the peer's address").await;
    }
    records.send_replace([1, 2, 3]);
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_starts_and_commands_work_while_lookups_outlast_their_timeouts() {
    if !isolate() {
        return;
    }
    name_server(Duration::from_millis(5_200)).await;
    let cluster = named_cluster().await;
    let (one, three, impatient) = tokio::join!(
        Box::pin(ctl("1.test:8081", &["instances"])),
        Box::pin(ctl("1.test:8081,2.test:8081,3.test:8081", &["kv", "put", "a", "b"])),
        Box::pin(ctl("1.test:8081", &["--timeout-s", "3", "instances"])),
    );
    one.expect(0, "");
    three.expect(0, "");
    impatient.expect(4, "DNS");
    for node in &cluster.nodes {
        node.until_logged("resolving a peer's name is slow").await;
        assert!(!node.log().contains("MTU"), "{}", node.log());
    }
}
