//! Starting nodes: probes before a node is ready, environment variables, and flags that disagree with the data directory.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use super::node::{Cluster, Node, until};
use super::wire::{call, call_as, grpc, try_call};

/// Polls `path` until its body contains `words`, and returns the status code and the body.
async fn until_body_has(node: &Node, path: &str, words: &str) -> (u16, String) {
    until(&format!("{path} contains {words:?}"), async || {
        match try_call("GET", &format!("{}{path}", node.rest), "").await {
            Ok(reply) if reply.text().contains(words) => Ok((reply.status, reply.text())),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

async fn status(node: &Node) -> Value {
    call("GET", &format!("{}/v1/status", node.rest), "").await.json()
}

/// Waits until the status, the metric and the log report an alarm that contains `words`.
async fn expect_alarm(node: &Node, words: &str) {
    until_body_has(node, "/metrics", "\nregistry_alarm 1\n").await;
    let alarm = status(node).await["alarm"].to_string();
    assert!(alarm.contains(words), "{alarm}");
    let is_logged = async || node.log().lines().any(|line| line.contains("ERROR") && line.contains(words));
    until("the alarm is logged", is_logged).await;
}

fn members_flag(nodes: &[&Node]) -> String {
    let members: Vec<String> =
        nodes.iter().zip(1..).map(|(node, id)| format!("{id}={}", node.peer())).collect();
    members.join(",")
}

/// Waits until `node` lists the current addresses of all `members`.
async fn until_recorded(node: &Node, members: &[Node]) {
    for member in members {
        for url in [&member.rest, &member.grpc, &member.peer()] {
            until_body_has(node, "/v1/members", &format!("\"{url}\"")).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_waits_for_founding_members_names_them() {
    let mut cluster = Cluster::start(2, &[]).await;
    for node in &mut cluster.nodes {
        node.kill();
        node.wipe();
    }
    cluster.nodes[0].spawn();
    let (node, missing) = (&cluster.nodes[0], cluster.nodes[1].peer().replace("http://", "2="));
    assert_eq!(until_body_has(node, "/readyz", &format!("waiting for peers {missing}")).await.0, 503);
    assert_eq!(until_body_has(node, "/livez", "ok").await.0, 200);
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1" }).to_string();
    let refused = call("PUT", &format!("{}/v1/instances/a", node.rest), &body).await;
    let problem = refused.json();
    assert_eq!(
        (refused.status, &problem["code"], &problem["retryable"]),
        (503, &json!("NOT_READY"), &json!(true))
    );
    assert_eq!(grpc(&node.grpc, "registry.v1.Registry/List", &[]).await.0, tonic::Code::Unavailable as i32);
    // A 503 would end a browser's `EventSource` for good.
    let events = call_as("GET", &format!("{}/v1/watch", node.rest), "text/event-stream", false).await;
    assert!(events.status == 200 && events.body.starts_with(b"retry:"), "{}", events.status);

    cluster.nodes[1].spawn();
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_says_how_to_add_it() {
    let mut cluster = Cluster::start(1, &[]).await;
    cluster.nodes[0].pause();
    let second = cluster.join(2);
    let node = &cluster.nodes[second];
    assert_eq!(until_body_has(node, "/readyz", "joining the cluster through").await.0, 503);
    cluster.nodes[0].resume();
    let remedy = format!("registryctl cluster join {}", node.rest);
    for path in ["/readyz", "/v1/instances", "/v1/status"] {
        let (_, body) = until_body_has(node, path, &remedy).await;
        assert!(!body.contains("no leader"), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_quorum_names_the_unreachable_members() {
    let mut cluster = Cluster::start(2, &[]).await;
    cluster.nodes[1].kill();
    let missing = format!("node 2 does not respond at {}", cluster.nodes[1].peer());
    let (status, body) = until_body_has(&cluster.nodes[0], "/readyz", &missing).await;
    assert!(status == 503 && body.contains("--peer-override"), "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_flag_on_a_node_that_ran_alone_raises_an_alarm() {
    let (mut one, mut other) = (Cluster::start(1, &[]).await, Cluster::start(1, &[]).await);
    let (first, second) = (&mut one.nodes[0], &mut other.nodes[0]);
    assert_eq!(status(first).await["alarm"], Value::Null);
    let members = members_flag(&[first, second]);
    first.kill();
    first.set_flag("--members", Some(&members));
    first.spawn();
    first.wait_ready().await;
    expect_alarm(first, "--members lists the nodes [2]").await;

    // An empty node with the same flag is told to join, and then the flag is right.
    second.kill();
    second.wipe();
    second.set_flag("--id", Some("2"));
    second.set_flag("--members", Some(&members));
    second.spawn();
    assert_eq!(second.exit_code().await, Some(78));
    assert!(second.log().contains("To add this node, start it with --join"));
    second.set_flag("--members", None);
    second.set_flag("--join", Some(&first.peer()));
    second.spawn();
    until_body_has(second, "/readyz", "waiting to be added").await;
    let member = status(second).await["node"].to_string();
    assert_eq!(call("POST", &format!("{}/v1/members", first.rest), &member).await.status, 200);
    until_body_has(first, "/metrics", "\nregistry_alarm 0\n").await;

    // A removed node may stay in the flag.
    assert_eq!(call("DELETE", &format!("{}/v1/members/2", first.rest), "").await.status, 200);
    assert_eq!(status(first).await["alarm"], Value::Null);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_flag_on_a_node_of_another_cluster_raises_an_alarm() {
    let (mut one, other) = (Cluster::start(1, &[]).await, Cluster::start(1, &[]).await);
    let node = &mut one.nodes[0];
    node.kill();
    node.set_flag("--members", None);
    node.set_flag("--join", Some(&other.nodes[0].peer()));
    node.spawn();
    expect_alarm(node, "remove --join").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_follows_its_nodes_to_new_addresses() {
    for flag in ["--members", "--peer-override"] {
        let mut cluster = Cluster::start(3, &[]).await;
        let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 600_000 }).to_string();
        assert_eq!(
            call("PUT", &format!("{}/v1/instances/a", cluster.nodes[0].rest), &body).await.status,
            201
        );
        let old = members_flag(&cluster.nodes.iter().collect::<Vec<_>>());
        cluster.nodes.iter_mut().for_each(Node::kill);
        cluster.nodes.iter_mut().for_each(Node::move_to_new_ports);
        let new = members_flag(&cluster.nodes.iter().collect::<Vec<_>>());
        for node in &mut cluster.nodes {
            node.set_flag(flag, Some(&new));
            node.spawn();
        }
        cluster.wait_ready().await;
        for node in &cluster.nodes {
            until_recorded(node, &cluster.nodes).await;
        }

        // The addresses are now in the membership, so the flag is no longer needed.
        cluster.nodes.iter_mut().for_each(Node::kill);
        for node in &mut cluster.nodes {
            node.set_flag("--peer-override", None);
            node.set_flag("--members", Some(&old));
            node.spawn();
        }
        assert_eq!(until_body_has(&cluster.nodes[0], "/v1/instances/a", "\"web\"").await.0, 200);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_records_its_new_addresses() {
    let mut cluster = Cluster::start(1, &[]).await;
    let node = &mut cluster.nodes[0];
    node.kill();
    node.move_to_new_ports();
    node.spawn();
    until_recorded(&cluster.nodes[0], &cluster.nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_moves_without_its_peers_knowing_raises_an_alarm() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let node = &mut cluster.nodes[follower];
    node.kill();
    node.move_to_new_ports();
    node.spawn();
    expect_alarm(node, "--peer-override").await;
    assert_eq!(until_body_has(node, "/readyz", "the cluster has recorded it as").await.0, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blank_and_service_link_variables_count_as_unset() {
    let command = <registry_node::Args as clap::CommandFactory>::command();
    let variables: Vec<_> = command.get_arguments().filter_map(clap::Arg::get_env).collect();
    assert!(variables.len() > 20, "{variables:?}");
    // The timers are checked after all values have been parsed, so this error shows that they were accepted.
    let run = |variables: &[(&std::ffi::OsStr, &str)]| {
        let mut node = Command::new(env!("CARGO_BIN_EXE_registry-node"));
        node.args(["--election-max-ms", "1"]).envs(variables.iter().copied()).stdin(Stdio::null());
        String::from_utf8_lossy(&node.output().expect("the binary starts").stderr).into_owned()
    };
    let unset = run(&[]);
    assert!(unset.contains("--election-min-ms 300 must be"), "{unset}");
    for value in ["", " ", "tcp://10.96.0.7:8081", "UDP://10.96.0.7:53"] {
        let all: Vec<_> = variables.iter().map(|name| (*name, value)).collect();
        assert_eq!(run(&all), unset, "{value:?}");
    }
    assert!(run(&[("REGISTRY_ELECTION_MIN_MS".as_ref(), "400\n")]).contains("--election-min-ms 400 must be"));
    let invalid = run(&[("REGISTRY_MEMBERS".as_ref(), "1=a:7091,2=b")]);
    assert!(invalid.contains("has no port") && invalid.contains("set by REGISTRY_MEMBERS"), "{invalid}");
}
