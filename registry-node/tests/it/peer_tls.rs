//! Mutual TLS between peers. The client ports also accept plain text here, so that the usual helpers work.

use std::fs;

use flux_tls::issue::Request as Order;
use prost::Message;
use proto::raft::v1 as raft;
use serde_json::json;
use tonic::Code;

use super::node::{Cluster, Node, until};
use super::pki::{Pki, expired, node};
use super::wire::{call, try_call};

fn flags(pki: &Pki, id: u64) -> Vec<String> {
    [pki.flags(id), vec!["--tls-mode=allow".into(), "--peer-tls-mode=require".into()]].concat()
}

async fn start(pki: &Pki) -> Cluster {
    let mut cluster = Cluster::prepare(3, |id| flags(pki, id));
    cluster.nodes.iter_mut().for_each(Node::spawn);
    cluster.wait_ready().await;
    cluster
}

/// Registers `id` through `node`, retrying while the leader changes.
async fn register(node: &Node, id: &str) {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 600_000 }).to_string();
    let url = format!("{}/v1/instances/{id}", node.rest);
    until(&url, async || try_call("PUT", &url, &body).await.is_ok_and(|reply| reply.status < 300)).await;
}

/// Returns the path of every peer RPC, according to the protocol's definition.
fn methods() -> Vec<String> {
    let definition =
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/proto/raft/v1/raft.proto"))
            .expect("readable");
    let (mut service, mut methods) = ("", Vec::new());
    for line in definition.lines() {
        match line.trim().split([' ', '(']).collect::<Vec<_>>()[..] {
            ["service", name, ..] => service = name,
            ["rpc", name, ..] => methods.push(format!("raft.v1.{service}/{name}")),
            _ => {}
        }
    }
    methods
}

/// Encodes a request to node 1 from node `from`. The vote names `leader`, in a term that is long past.
fn request(method: &str, cluster_id: &str, from: u64, leader: u64) -> Vec<u8> {
    let header = Some(raft::PeerHeader { cluster_id: cluster_id.into(), from, to: 1 });
    let vote =
        |committed| Some(raft::Vote { leader: Some(raft::LeaderId { term: 0, node_id: leader }), committed });
    match method.split_once('/').expect("a path").1 {
        "Identify" => raft::IdentifyRequest { from, joining: true }.encode_to_vec(),
        "Adopt" => raft::AdoptRequest { from, to: 1, cluster_id: cluster_id.into() }.encode_to_vec(),
        "InstallSnapshot" => {
            let meta = Some(raft::SnapshotMeta { header, vote: vote(true), ..Default::default() });
            raft::SnapshotChunk { meta, ..Default::default() }.encode_to_vec()
        }
        "Vote" | "PreVote" => {
            raft::VoteRequest { header, vote: vote(false), ..Default::default() }.encode_to_vec()
        }
        // A transfer has the same first two fields.
        "Append" | "TransferLeader" => {
            raft::AppendRequest { header, vote: vote(true), ..Default::default() }.encode_to_vec()
        }
        _ => raft::ReadIndexRequest { header }.encode_to_vec(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_peer_rpc_refuses_all_but_the_member_that_it_names() {
    let pki = Pki::new();
    let mut cluster = start(&pki).await;
    let follower = cluster.follower().await;
    register(&cluster.nodes[follower], "forwarded").await;
    let target = &cluster.nodes[0];
    let status = call("GET", &format!("{}/v1/status", target.rest), "").await.json();
    let (cluster_id, peer) = (status["header"]["clusterId"].as_str().expect("an id"), target.peer());
    let copy = |id| Order { name: "copy".into(), ..node(id) };
    let with = |order: Order| pki.client(Some(&pki.issue(&order)));
    let (second, outsider) = (with(copy(2)), with(copy(9)));
    let strangers = [
        ("presented no certificate", pki.client(None)),
        ("not bound to a node id", with(Order::new("client"))),
        ("expired at", with(expired(copy(2)))),
        ("not signed by a trusted CA", pki.client(Some(&Pki::new().issue(&copy(2))))),
    ];

    let methods = methods();
    assert!(methods.len() >= 12, "{methods:?}");
    for method in &methods {
        let name = method.split_once('/').expect("a path").1;
        let of = |from, leader| request(method, cluster_id, from, leader);
        let (_, why) = second.grpc(&peer, method, &of(2, 2)).await.expect(method);
        assert!(!why.contains("certificate") && !why.contains("as a member"), "{method}: {why}");

        let mut claims = vec![of(3, 3)];
        claims.extend(["Append", "Vote", "PreVote", "TransferLeader"].contains(&name).then(|| of(2, 3)));
        for claim in claims {
            let (code, why) = second.grpc(&peer, method, &claim).await.expect(method);
            assert_eq!(code, Code::Unauthenticated as i32, "{method}: {why}");
        }

        let (code, why) = outsider.grpc(&peer, method, &of(9, 9)).await.expect(method);
        match name {
            "Identify" => {} // how a node asks to join
            "Adopt" => assert!(why.contains("not the lowest id"), "{why}"),
            _ => assert_eq!((code, &*why), (9, "node 1 does not know node 9 as a member"), "{method}"),
        }
    }
    // These lose their connection before they can name a method. Identify is the one with the fewest checks.
    for (logged, stranger) in &strangers {
        let method = "raft.v1.Raft/Identify";
        stranger.grpc(&peer, method, &request(method, cluster_id, 2, 2)).await.expect_err(logged);
        target.until_logged(logged).await;
    }

    let plain = cluster.join_with(4, &[]);
    assert_eq!(cluster.nodes[plain].exit_code().await, Some(1));
    assert!(cluster.nodes[plain].log().contains("needs --tls-ca"));
    cluster.nodes[0].until_logged("it uses plain text, but this node requires TLS").await;
    let other = Pki::new();
    let foreign = cluster.join_with(5, &flags(&other, 5));
    assert_eq!(cluster.nodes[foreign].exit_code().await, Some(1));
    assert!(cluster.nodes[foreign].log().contains("not signed by a trusted CA"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_call_a_peer_that_has_another_nodes_certificate() {
    let pki = Pki::new();
    let mut cluster = start(&pki).await;
    let [second, third] = [1, 2].map(|index| cluster.nodes[index].peer());
    let first = &mut cluster.nodes[0];
    first.kill();
    first.set_flag("--peer-override", Some(&format!("2={third},3={second}")));
    first.spawn();
    first.until_logged("the certificate there is that of node 3, not of node 2").await;
}

/// Node 3 is down while node 4 joins and becomes the leader, so it has never heard of the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_lagging_and_repaired_nodes_follow_a_leader_that_they_do_not_know() {
    let pki = Pki::new();
    let mut cluster = start(&pki).await;
    cluster.nodes[2].stop().await;
    let fourth = cluster.join_with(4, &flags(&pki, 4));
    let new = &cluster.nodes[fourth];
    new.until_logged("joined cluster").await;
    let member = json!({ "id": 4, "name": "node-4", "peer": new.peer(), "grpc": new.grpc, "rest": new.rest });
    let endpoints = cluster.running();
    let on_leader = async |path: &str, body: String| {
        until(path, async || {
            let mut is_done = false;
            for base in &endpoints {
                is_done = is_done
                    || try_call("POST", &format!("{base}{path}"), &body)
                        .await
                        .is_ok_and(|reply| reply.status == 200);
            }
            is_done
        })
        .await;
    };
    on_leader("/v1/members", member.to_string()).await;
    on_leader("/v1/members/4/promote", String::new()).await;
    while cluster.leader().await != fourth {
        let leader = cluster.leader().await;
        call("POST", &format!("{}/v1/leader/transfer", cluster.nodes[leader].rest), r#"{"to":4}"#).await;
    }
    register(&cluster.nodes[0], "missed").await;

    let third = &mut cluster.nodes[2];
    third.spawn();
    third.wait_ready().await;
    assert_eq!(call("GET", &format!("{}/v1/instances/missed", third.rest), "").await.status, 200);

    third.stop().await;
    fs::remove_dir_all(third.dir().join("sled")).expect("the database exists");
    third.spawn();
    third.until_logged("repaired by its peers").await;
    assert_eq!(cluster.leader().await, fourth);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_moves_to_tls_and_to_another_ca() {
    let (old, new) = (Pki::new(), Pki::new());
    let mut cluster = Cluster::start(3, &[]).await;
    for mode in ["allow", "prefer", "require"] {
        for (id, member) in (1..).zip(&mut cluster.nodes) {
            let modes = vec!["--tls-mode=allow".into(), format!("--peer-tls-mode={mode}")];
            let flags = [old.flags(id), modes].concat();
            member.restart_with(&flags.iter().map(String::as_str).collect::<Vec<_>>()).await;
            register(member, &format!("{mode}-{id}")).await;
        }
    }
    until("the peer URLs are https", async || {
        let members = call("GET", &format!("{}/v1/members", cluster.nodes[0].rest), "").await.json();
        (0..3).all(|index| members["members"][index]["peer"].to_string().contains("https://"))
    })
    .await;

    let [old_ca, new_ca] = [&old, &new].map(|pki| fs::read_to_string(pki.ca()).expect("readable"));
    let retired = old.client(Some(&old.issue(&Order { name: "copy".into(), ..node(2) })));
    fs::write(old.ca(), format!("{old_ca}{new_ca}")).expect("written");
    let both = old.client(Some(&flux_tls::issue::files(old.dir(), "copy")));
    // Restarting one node makes it and the two others, which only reload, perform new handshakes.
    new.issue_into(old.dir(), &node(1));
    cluster.nodes[0].restart_with(&[]).await;
    let (peer, identify) =
        (cluster.nodes[1].peer(), raft::IdentifyRequest { from: 2, joining: false }.encode_to_vec());
    assert_eq!(retired.grpc(&peer, "raft.v1.Raft/Identify", &identify).await.expect("still trusted").0, 0);
    for id in [2, 3] {
        new.issue_into(old.dir(), &node(id));
    }
    fs::write(old.ca(), new_ca).expect("written");
    cluster.nodes[0].restart_with(&[]).await;
    register(&cluster.nodes[0], "rotated").await;
    both.grpc(&peer, "raft.v1.Raft/Identify", &identify).await.expect_err("the old CA is no longer trusted");
    cluster.nodes[1].until_logged("not signed by a trusted CA").await;
    assert_eq!(call("GET", &format!("{}/v1/instances/allow-1", cluster.nodes[2].rest), "").await.status, 200);
}
