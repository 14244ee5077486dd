//! Tests of node selection, protocol fallback and the reporting of unknown outcomes.

use std::time::Duration;

use flux::{Client, Code, Instance, Transport, WriteOptions};
use futures_util::future::join_all;
use proto::registry::v1 as wire;
use tokio::time::Instant;

use crate::fake::{Catalog, Node};
use crate::middlebox::{Middlebox, Mode};
use crate::{DEADLINE, eventually, within_deadline};

fn member(node: &Node) -> wire::Member {
    wire::Member { id: node.settings().id, grpc: node.url(), rest: node.url(), ..Default::default() }
}

#[tokio::test]
async fn calls_behave_the_same_over_grpc_and_rest() {
    for transport in [Transport::Grpc, Transport::Rest] {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        let client = Client::builder([node.url()]).transport(transport).build().expect("a client");
        let instance = Instance::new("pay", "10.0.0.1", 80).id("pay / 1?#%").meta("k", "v").tag("t");

        let put = client.put(&instance, WriteOptions::default()).await.expect("registered").value;
        assert_eq!((put.reg_rev, &put.metadata, &put.tags), (1, &instance.metadata, &instance.tags));
        assert_eq!(client.get("pay / 1?#%").await.expect("found").value, put, "{transport}");
        assert_eq!(client.list(Some("pay")).await.expect("listed").value, std::slice::from_ref(&put));
        assert_eq!(client.list(Some("other")).await.expect("listed").value, []);
        assert_eq!(client.services().await.expect("listed").value[0].instances, 1);
        assert!(client.heartbeat(&put.id, put.reg_rev).await.expect("answered").value);
        assert!(!client.heartbeat(&put.id, 99).await.expect("answered").value, "{transport}");
        let draining = client.set_status(&put.id, flux::Status::Draining, None).await.expect("set").value;
        assert_eq!(draining.status, flux::Status::Draining);
        let gone = client.deregister(&put.id, Some(put.reg_rev)).await.expect("deregistered");
        assert_eq!((gone.value, gone.cluster_id.as_str(), gone.revision), (true, "c1", 3));
        let missing = client.get("unknown").await.expect_err("not there");
        assert_eq!((missing.code(), missing.is_retryable()), (Code::NotFound, false), "{transport}");
    }
}

/// Every configured node may be replaced while a client is connected.
#[tokio::test]
async fn member_list_is_refreshed_periodically() {
    let catalog = Catalog::new("c1");
    let (old, new) = (Node::start(&catalog).await, Node::start(&catalog).await);
    let client = Client::connect([old.url()]).expect("a client");
    client.list(None).await.expect("listed");
    let _lasting = client.pipeline();
    tokio::task::yield_now().await;
    old.set(|settings| settings.members = vec![member(&new)]);
    let answered = old.settings().answered;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
    eventually("the member list is refreshed", DEADLINE, async || old.settings().answered != answered).await;
    old.set(|settings| settings.unavailable = true);
    within_deadline("a response", client.list(None)).await.expect("listed");
}

#[tokio::test]
async fn leader_hint_is_followed_immediately() {
    let catalog = Catalog::new("c1");
    let (follower, leader) = (Node::start(&catalog).await, Node::start(&catalog).await);
    leader.set(|settings| settings.id = 2);
    follower.set(|settings| (settings.leader, settings.unavailable) = (Some(member(&leader)), true));
    // The leader is not configured, so the client can find it only through the hint.
    let client = Client::connect([follower.url()]).expect("a client");
    assert_eq!(within_deadline("a response", client.list(None)).await.expect("listed").node_id, 2);
    // The follower is available again, but the client keeps using the leader.
    follower.set(|settings| settings.unavailable = false);
    let answered = || (follower.settings().answered, leader.settings().answered);
    let (by_follower, by_leader) = answered();
    client.list(None).await.expect("listed");
    assert_eq!(answered(), (by_follower, by_leader + 1));
}

#[tokio::test]
async fn fails_over_to_discovered_members() {
    let catalog = Catalog::new("c1");
    let (first, second) = (Node::start(&catalog).await, Node::start(&catalog).await);
    let front = Middlebox::before(first.address, Mode::Pass).await;
    first.set(|settings| settings.members = vec![member(&second)]);
    second.set(|settings| settings.id = 2);
    let client = Client::connect([front.url.clone()]).expect("a client");
    assert_eq!(client.list(None).await.expect("listed").node_id, 1);
    front.set(Mode::Refuse);
    assert_eq!(within_deadline("a response", client.list(None)).await.expect("listed").node_id, 2);
}

#[tokio::test]
async fn falls_back_to_rest_and_returns_to_grpc() {
    join_all([Mode::ResetHttp2, Mode::BlackholeHttp2].map(|mode| async move {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        let front = Middlebox::before(node.address, mode).await;
        let metrics = prometheus::Registry::new();
        let client = Client::builder([front.url.clone()]).metrics(&metrics).build().expect("a client");
        let calls = |protocol: &str| {
            let families = metrics.gather();
            let calls = families.iter().find(|family| family.name() == "flux_registry_calls_total");
            calls.map_or(0.0, |family| {
                let of = |metric: &prometheus::proto::Metric| {
                    let labels = metric.get_label();
                    let is = |name: &str, value: &str| {
                        labels.iter().any(|label| label.name() == name && label.value() == value)
                    };
                    is("protocol", protocol) && is("status", "success")
                };
                let metrics = family.get_metric().iter().filter(|metric| of(metric));
                metrics.map(|metric| metric.get_counter().get_value()).sum()
            })
        };
        let instance = Instance::new("pay", "h", 80);
        within_deadline("rest", client.put(&instance, WriteOptions::default())).await.expect("registered");
        assert_eq!(catalog.log(), ["register pay-h-80"], "{mode:?}: once");
        assert_eq!((calls("http"), calls("grpc")), (1.0, 0.0), "{mode:?}");

        front.set(Mode::Pass);
        within_deadline("grpc", async {
            while calls("grpc") == 0.0 {
                client.list(None).await.expect("either protocol serves");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
        .await;

        // Block HTTP/2 again. Idempotent calls must not fail.
        front.set(mode);
        within_deadline("rest again", client.list(None)).await.expect("listed");
    }))
    .await;
}

/// Models a gateway that accepts HTTP/2 but forwards HTTP/1.1 to the node.
#[tokio::test]
async fn falls_back_to_rest_when_a_gateway_rejects_grpc() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    node.set(|settings| settings.bad_gateway = true);
    let client = Client::connect([node.url()]).expect("a client");
    within_deadline("rest", client.put(&Instance::new("pay", "h", 80), WriteOptions::default()))
        .await
        .expect("registered");
    assert_eq!(catalog.log(), ["register pay-h-80"]);
}

/// The gRPC probe takes a second to time out, which is longer than the call timeout.
#[tokio::test]
async fn falls_back_to_rest_with_a_short_call_timeout() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::BlackholeHttp2).await;
    let client = Client::builder([front.url.clone()])
        .call_timeout(Duration::from_millis(500))
        .build()
        .expect("a client");
    within_deadline("rest", async { while client.list(None).await.is_err() {} }).await;
}

#[tokio::test]
async fn write_with_unknown_outcome_is_not_retried() {
    let catalog = Catalog::new("c1");
    let nodes = [Node::start(&catalog).await, Node::start(&catalog).await];
    nodes.iter().for_each(|node| node.set(|settings| settings.drop_register_responses = true));
    let client = Client::builder(nodes.iter().map(Node::url))
        .call_timeout(Duration::from_secs(3))
        .build()
        .expect("a client");
    let error = client
        .put(&Instance::new("pay", "h", 80), WriteOptions::default())
        .await
        .expect_err("the node does not respond");
    assert_eq!((error.code(), error.had_no_effect()), (Code::Timeout, false));
    assert_eq!(catalog.log(), ["register pay-h-80"], "sent once");
}

/// A retry would report 0 released leases, which would misreport the first attempt.
#[tokio::test]
async fn release_leases_is_not_retried() {
    let catalog = Catalog::new("c1");
    let nodes = [Node::start(&catalog).await, Node::start(&catalog).await];
    nodes[0].set(|settings| settings.drop_release_responses = true);
    let client = Client::builder(nodes.iter().map(Node::url))
        .call_timeout(Duration::from_secs(3))
        .build()
        .expect("a client");
    let error = client.release_leases().await.expect_err("the node does not respond");
    assert_eq!((error.code(), error.had_no_effect()), (Code::Timeout, false));
}

#[tokio::test]
async fn list_at_rejects_revision_0() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    catalog.put("pay-1");
    let client = Client::connect([node.url()]).expect("a client");
    let error = client.list_at(None, 0).await.expect_err("revision 0 is invalid");
    assert_eq!(error.code(), Code::InvalidArgument);
}

/// Callers use `Duration::MAX` to disable the timeout.
#[tokio::test]
async fn maximum_call_timeout_does_not_overflow() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::builder([node.url()]).call_timeout(Duration::MAX).build().expect("a client");
    client.put(&Instance::new("pay", "h", 80), WriteOptions::default()).await.expect("registered");
}

#[tokio::test]
async fn unreachable_cluster_fails_in_time_and_lists_every_node() {
    let closed = "127.0.0.1:1";
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let swallowed = Middlebox::before(node.address, Mode::Blackhole).await;
    let client = Client::builder([format!("http://{closed}"), swallowed.url.clone()])
        .call_timeout(Duration::from_secs(2))
        .build()
        .expect("a client");
    let instance = Instance::new("pay", "h", 80);
    // A brief stall on this machine can delay one call, but not all of them.
    let mut late = Vec::new();
    let error = loop {
        let begun = Instant::now();
        let error = client.put(&instance, WriteOptions::default()).await.expect_err("no node is reachable");
        if begun.elapsed() < Duration::from_millis(2500) {
            break error;
        }
        late.push(begun.elapsed());
        assert!(late.len() < 5, "took {late:?}");
    };
    assert!(error.is_retryable() && error.had_no_effect(), "{error}");
    assert_eq!(error.code(), Code::Unavailable);
    for part in [closed, &swallowed.url, "refused"] {
        assert!(error.to_string().contains(part), "{part} is missing in: {error}");
    }
}

#[tokio::test]
async fn unresponsive_node_delays_only_one_call() {
    let catalog = Catalog::new("c1");
    let (mute, other) = (Node::start(&catalog).await, Node::start(&catalog).await);
    other.set(|settings| settings.id = 2);
    let front = Middlebox::before(mute.address, Mode::Pass).await;
    let client = Client::connect([front.url.clone(), other.url()]).expect("a client");
    assert_eq!(client.list(None).await.expect("listed").node_id, 1);
    front.set(Mode::Blackhole);
    assert_eq!(client.list(None).await.expect("within the limit").node_id, 2);
    // A probe of the unresponsive node would open a second connection.
    let connections = front.connections();
    assert_eq!(client.list(None).await.expect("listed").node_id, 2);
    assert_eq!(front.connections(), connections, "the unresponsive node was tried first");
}
