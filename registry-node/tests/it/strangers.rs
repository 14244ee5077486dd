//! A client whose list of addresses includes a node of another cluster.

use std::time::Duration;

use flux::{Client, Code, Instance, Transport, Update};
use testkit::middlebox::{Middlebox, Mode};
use testkit::ports::free_address;
use tokio::time::timeout;

use super::ctl::ctl;
use super::node::{Cluster, Node, TEST_TIMEOUT, until};
use super::offline::registry_node;
use super::wire::call;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_ignores_a_stranger_and_follows_the_recovery_of_its_own_cluster() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let (mut own, other) = (Cluster::start(1, &[]).await, Cluster::start(1, &[]).await);
        let (own, other) = (&mut own.nodes[0], &other.nodes[0]);
        let builder = Client::builder([own.rest.clone(), other.rest.clone()]).transport(transport);
        let client = builder.call_timeout(Duration::from_secs(1)).build().expect("a client");
        let home = until("the node responds", async || client.members().await).await.cluster_id;
        let mut watch = client.watch(None);
        let _registration =
            client.register(Instance::new("web", "127.0.0.1", 1)).await.expect("a registration");

        own.kill();
        let refused = client.keys().put("key", "value").await.expect_err("only the stranger runs");
        assert!(matches!(refused.code(), Code::Unavailable | Code::Timeout), "{refused}");

        let recovered = registry_node(&["recover", own.dir().to_str().expect("a plain path"), "--yes"]);
        assert!(recovered.status.success(), "{recovered:?}");
        own.spawn();
        own.wait_ready().await;
        let follow =
            async { while !matches!(watch.next().await, Update::Reset { revision: 1_000_000_000.., .. }) {} };
        timeout(TEST_TIMEOUT, follow).await.expect("the watch follows the recovery");
        let members = until("the node responds", async || client.members().await).await;
        assert!(members.cluster_id != home && members.value[0].rest == own.rest, "{members:?}");
        let keys =
            Client::connect([other.rest.clone()]).expect("a client").keys().list("").await.expect("a list");
        let status = call("GET", &format!("{}/v1/status", other.rest), "").await.json();
        assert!(keys.value.is_empty() && status["header"]["revision"].is_null(), "{keys:?} {status}");
    }
}

/// Returns the cluster that a new client with these `endpoints` writes to.
async fn written_cluster(endpoints: &str) -> String {
    let client = Client::builder([endpoints]).call_timeout(TEST_TIMEOUT).build().expect("a client");
    client.keys().put("key", "value").await.expect("a write").cluster_id
}

/// Asserts that `doctor` names the node at `minority`, and no other, as belonging to another cluster.
async fn expect_blame(endpoints: &str, minority: &str) {
    let report = ctl(endpoints, &["doctor"]).await.expect(1, "").out;
    let blamed: Vec<&str> = report.lines().filter(|line| line.contains("belongs to")).collect();
    assert!(blamed.len() == 1 && blamed[0].contains(minority), "{report}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_client_prefers_a_recovered_first_node_and_avoids_a_wiped_one() {
    let mut cluster = Cluster::start(3, &[]).await;
    let urls = cluster.running();
    let lists = [urls[..2].join(","), urls.join(",")];
    let original = written_cluster(&urls[1]).await;
    let first = &mut cluster.nodes[0];
    first.wait_ready().await;
    first.kill();
    let recovery = registry_node(&["recover", first.dir().to_str().expect("a plain path"), "--yes"]);
    assert!(recovery.status.success(), "{recovery:?}");
    first.set_flag("--members", None);
    first.spawn();
    cluster.wait_ready().await;
    for list in &lists {
        assert_ne!(written_cluster(list).await, original, "{list}");
    }

    let first = &mut cluster.nodes[0];
    first.kill();
    first.wipe();
    first.spawn();
    cluster.wait_ready().await;
    for list in &lists {
        assert_eq!(written_cluster(list).await, original, "{list}");
        expect_blame(list, &urls[0]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_serves_a_client_that_also_lists_dead_and_silent_addresses() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let silent = Middlebox::before(free_address(), Mode::Blackhole).await;
    let own = written_cluster(&node.rest).await;
    for other in [&node.grpc, &silent.url, &free_address().to_string()] {
        assert_eq!(written_cluster(&format!("{},{other}", node.rest)).await, own, "{other}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_with_any_number_of_addresses_follow_a_recreated_cluster() {
    let mut cluster = Cluster::start(3, &[]).await;
    let urls = cluster.running();
    let clients = [1, 2, 3].map(|count| Client::connect(&urls[..count]).expect("a client"));
    for client in &clients {
        until("the cluster responds", async || client.members().await).await;
    }
    for node in &mut cluster.nodes {
        node.kill();
        node.wipe();
    }
    cluster.nodes.iter_mut().for_each(Node::spawn);
    cluster.wait_ready().await;
    for client in &clients {
        until("the client follows", async || client.keys().put("key", "value").await).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_without_a_leader_does_not_wait_for_each_check() {
    let mut cluster = Cluster::start(2, &[]).await;
    cluster.nodes[1].kill();
    let url = &cluster.nodes[0].rest;
    until("the node is not ready", async || call("GET", &format!("{url}/readyz"), "").await.status == 503)
        .await;
    // The limit is ten timeouts of a call, and there are more checks than that.
    let report = timeout(TEST_TIMEOUT, ctl(url, &["--timeout-s", "3", "doctor"])).await.expect("doctor ends");
    assert!(report.code == 1 && report.out.contains("cannot accept writes"), "{report:?}");
}
