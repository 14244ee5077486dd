//! Membership changes, following the node replacement procedure in the documentation and the error messages.

use prost::Message;
use proto::raft::v1 as raft;
use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::node::{Cluster, Node, until};
use super::wire::{call, grpc, try_call};

async fn roles(node: &str) -> Vec<(String, String)> {
    let members = call("GET", &format!("{node}/v1/members"), "").await.json();
    let text = |member: &serde_json::Value, key: &str| member[key].as_str().unwrap_or_default().to_owned();
    let members = members["members"].as_array().expect("an array");
    members.iter().map(|member| (text(member, "id"), text(member, "role"))).collect()
}

/// A node joins under a new ID, is added as a learner, is promoted once it has caught up, and serves. After its
/// directory is wiped it must not rejoin under the same ID, because it could vote twice. Finally it is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_joins_is_promoted_and_cannot_rejoin_after_a_wipe() {
    let mut cluster = Cluster::start(3, &[]).await;
    let first = cluster.nodes[0].rest.clone();
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1" }).to_string();
    assert_eq!(call("PUT", &format!("{first}/v1/instances/a"), &body).await.status, 201);

    let (status, early) = change(&cluster, "POST", "/4/promote", "").await;
    assert!(status == 409 && early["detail"].to_string().contains("not a member"), "{early}");

    let fourth = cluster.join(4);
    let node = &cluster.nodes[fourth];
    node.until_logged("joined cluster").await;
    let member =
        json!({ "id": 4, "name": "node-4", "peer": node.peer(), "grpc": node.grpc, "rest": node.rest });
    let (status, added) = change(&cluster, "POST", "", &member.to_string()).await;
    assert_eq!(status, 200, "{added}");
    cluster.nodes[fourth].wait_ready().await;
    until("the node is promoted", async || {
        let (status, answer) = change(&cluster, "POST", "/4/promote", "").await;
        // 504 means that the leader changed during the call.
        assert!(matches!(status, 200 | 409 | 504), "{answer}");
        status == 200
    })
    .await;
    let known = call("GET", &format!("{}/v1/instances/a", cluster.nodes[fourth].rest), "").await;
    assert_eq!(known.status, 200, "{}", known.json());
    until("node 1 lists the new member", async || roles(&first).await.len() == 4).await;

    cluster.nodes[fourth].kill();
    cluster.nodes[fourth].wipe();
    cluster.nodes[fourth].spawn();
    assert_eq!(cluster.nodes[fourth].exit_code().await, Some(78), "{}", cluster.nodes[fourth].log());
    let log = cluster.nodes[fourth].log();
    assert!(log.contains("node 4 has lost its data") && log.contains("--join"), "{log}");

    let (status, removed) = change(&cluster, "DELETE", "/4", "").await;
    assert_eq!(status, 200, "{removed}");
    until("node 1 no longer lists the removed member", async || {
        roles(&first).await.iter().map(|(id, _)| id.as_str()).eq(["1", "2", "3"])
    })
    .await;
}

/// An empty node bootstraps a cluster only if all members are empty. Here two of three are wiped and could form a
/// majority. They wait for the third, and exit when it reports existing state, because they could vote twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_majority_does_not_bootstrap_a_new_cluster() {
    const WIPED: [usize; 2] = [0, 1];
    let mut cluster = Cluster::start(3, &[]).await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    let logged = WIPED.map(|node| cluster.nodes[node].log().len());
    for node in WIPED {
        cluster.nodes[node].wipe();
        cluster.nodes[node].spawn();
    }
    until("both wiped nodes wait for the third", async || {
        let mut waiting = 0;
        for (node, logged) in WIPED.into_iter().zip(logged) {
            let node = &cluster.nodes[node];
            let list = try_call("GET", &format!("{}/v1/services", node.rest), "").await;
            assert!(!list.is_ok_and(|list| list.status == 200), "a wiped node is serving: {}", node.log());
            let message = "a new cluster is created only after every member has reported";
            waiting += usize::from(node.log()[logged..].contains(message));
        }
        waiting == WIPED.len()
    })
    .await;
    cluster.nodes[2].spawn();
    for node in WIPED {
        let node = &mut cluster.nodes[node];
        assert_eq!(node.exit_code().await, Some(78), "{}", node.log());
        assert!(node.log().contains("has lost its data"), "{}", node.log());
    }
}

/// The `--join` target may be down only briefly, so the node exits with a code that supervisors restart on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_join_exits_with_a_restartable_code() {
    let mut cluster = Cluster::start(1, &[]).await;
    cluster.nodes[0].kill();
    let second = cluster.join(2);
    assert_eq!(cluster.nodes[second].exit_code().await, Some(1), "{}", cluster.nodes[second].log());
    assert!(cluster.nodes[second].log().contains("cannot join through"), "{}", cluster.nodes[second].log());
}

/// Sends a membership request to each running node until the leader handles it.
async fn change(cluster: &Cluster, method: &str, path: &str, body: &str) -> (u16, serde_json::Value) {
    until(&format!("the leader handles {method} {path}"), async || {
        for node in cluster.running() {
            if let Ok(reply) = try_call(method, &format!("{node}/v1/members{path}"), body).await
                && reply.status != 503
            {
                return Some((reply.status, reply.json()));
            }
        }
        None
    })
    .await
}

/// Starts a node, adds it, and promotes it once it has caught up.
async fn grow(cluster: &mut Cluster, through: usize, id: u64) -> usize {
    let index = cluster.join_through(through, id);
    until("the node joins", async || cluster.nodes[index].log().contains("joined cluster")).await;
    let node = &cluster.nodes[index];
    let member = json!({ "id": id, "name": format!("node-{id}"), "peer": node.peer(), "grpc": node.grpc, "rest": node.rest });
    let (status, answer) = change(cluster, "POST", "", &member.to_string()).await;
    assert_eq!(status, 200, "{answer}");
    let promote = format!("/{id}/promote");
    until("the node is promoted", async || change(cluster, "POST", &promote, "").await.0 == 200).await;
    index
}

/// Registers instances until stopped. The task returns the number of acknowledged writes.
fn writer(node: String) -> (watch::Sender<bool>, JoinHandle<usize>) {
    let (stop, stopped) = watch::channel(false);
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
    let writing = tokio::spawn(async move {
        let mut acknowledged = 0;
        while !*stopped.borrow() {
            let url = format!("{node}/v1/instances/w{acknowledged}");
            let reply = try_call("PUT", &url, &body).await;
            acknowledged += usize::from(reply.is_ok_and(|reply| matches!(reply.status, 200 | 201)));
        }
        acknowledged
    });
    (stop, writing)
}

/// Grows from three nodes to five, partly with one node down, then shrinks to three, removing the leader if possible.
/// No acknowledged write is lost. Removed nodes can neither rejoin under their IDs nor disrupt the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_resizes_under_load_and_removed_nodes_stay_out() {
    let mut cluster = Cluster::start(3, &[]).await;
    let first_leader = cluster.leader().await;
    let (stays, away) = ((first_leader + 1) % 3, (first_leader + 2) % 3);
    let stays_rest = cluster.nodes[stays].rest.clone();
    let (stop, writing) = writer(stays_rest.clone());

    cluster.nodes[away].kill();
    let fourth = grow(&mut cluster, stays, 4).await;
    cluster.nodes[away].spawn();
    cluster.wait_ready().await;
    let fifth = grow(&mut cluster, stays, 5).await;
    until("five members are listed", async || roles(&stays_rest).await.len() == 5).await;

    // Remove a node while it is down, so that it restarts with the old membership.
    cluster.nodes[fourth].kill();
    let (status, answer) = change(&cluster, "DELETE", "/4", "").await;
    assert_eq!(status, 200, "{answer}");
    // Remove the leader, unless it is one of the nodes that must stay.
    let leader = cluster.leader().await;
    let leaves = if [stays, fifth].contains(&leader) { away } else { leader };
    let leaves_id = leaves as u64 + 1;
    let (status, answer) = change(&cluster, "DELETE", &format!("/{leaves_id}"), "").await;
    assert_eq!(status, 200, "{answer}");
    let gone = cluster.nodes[leaves].rest.clone();
    until("the running node reports its removal", async || {
        try_call("GET", &format!("{gone}/readyz"), "").await.is_ok_and(|reply| {
            reply.status == 503 && String::from_utf8_lossy(&reply.body).contains("was removed at revision")
        })
    })
    .await;
    let stale = call("GET", &format!("{gone}/v1/members"), "").await;
    assert_eq!(stale.status, 503, "{}", stale.json());
    cluster.nodes[leaves].kill();

    cluster.nodes[fourth].spawn();
    until("the restarted node logs its removal", async || {
        cluster.nodes[fourth].log().contains("this node has halted")
    })
    .await;
    assert!(
        cluster.nodes[fourth].log().contains("was removed at revision"),
        "{}",
        cluster.nodes[fourth].log()
    );
    cluster.nodes[fourth].kill();

    // RPCs from a removed node are rejected before they reach Raft, so the term does not increase.
    let status = call("GET", &format!("{stays_rest}/v1/status"), "").await.json();
    let cluster_id = status["header"]["clusterId"].as_str().expect("a string").to_owned();
    let header = raft::PeerHeader { cluster_id, from: 4, to: stays as u64 + 1 };
    let leader = Some(raft::LeaderId { term: 1 << 40, node_id: 4 });
    let vote = Some(raft::Vote { leader, committed: false });
    let request =
        raft::VoteRequest { header: Some(header), vote, leadership_transfer: true, ..Default::default() };
    for method in ["Vote", "PreVote"] {
        let peer = cluster.nodes[stays].peer();
        let (refused, _) = grpc(&peer, &format!("raft.v1.Raft/{method}"), &request.encode_to_vec()).await;
        assert_eq!(refused, tonic::Code::PermissionDenied as i32, "{method}");
    }
    let status = call("GET", &format!("{stays_rest}/v1/status"), "").await.json();
    let term: u64 = status["header"]["term"].as_str().expect("a string").parse().expect("a number");
    assert!(term < 1 << 40, "a removed node increased the term");

    // The ID cannot be reused with an empty directory, or by adding it again.
    cluster.nodes[fourth].wipe();
    cluster.nodes[fourth].spawn();
    assert_eq!(cluster.nodes[fourth].exit_code().await, Some(78), "{}", cluster.nodes[fourth].log());
    assert!(
        cluster.nodes[fourth].log().contains("its id cannot be reused"),
        "{}",
        cluster.nodes[fourth].log()
    );
    cluster.nodes[fourth].kill();
    let again = json!({ "id": 4, "name": "again", "peer": "http://127.0.0.1:1", "grpc": "http://127.0.0.1:1", "rest": "http://127.0.0.1:1" });
    let (status, answer) = change(&cluster, "POST", "", &again.to_string()).await;
    assert!(status == 409 && answer["detail"].to_string().contains("was removed at revision"), "{answer}");

    stop.send(true).expect("the writer should still be running");
    let acknowledged = writing.await.expect("no panic");
    assert!(acknowledged > 20, "only {acknowledged} writes: the cluster stalled");
    let list = call("GET", &format!("{}/v1/services/web", cluster.nodes[fifth].rest), "").await.json();
    let found = list["instances"].as_array().map_or(0, Vec::len);
    assert!(found >= acknowledged, "{found} of {acknowledged} acknowledged writes are left");
}

/// With one of three nodes down, removing another would leave two voters of which only one is reachable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_that_would_lose_quorum_is_refused() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[away].kill();
    // A follower counts as reachable until it has been silent for a while. Promoting a voter changes nothing, so it can
    // be used to poll for that.
    until("the leader considers the node unreachable", async || {
        let (status, answer) = change(&cluster, "POST", &format!("/{}/promote", away + 1), "").await;
        status == 409 && answer["detail"].to_string().contains("has not responded")
    })
    .await;
    let (status, answer) = change(&cluster, "DELETE", &format!("/{}", other + 1), "").await;
    assert!(status == 409 && answer["detail"].to_string().contains("no majority"), "{answer}");

    let unreachable = json!({ "id": 9, "name": "nobody", "peer": "http://127.0.0.1:1", "grpc": "http://127.0.0.1:1", "rest": "http://127.0.0.1:1" });
    assert_eq!(change(&cluster, "POST", "", &unreachable.to_string()).await.0, 200);
    let (status, answer) = change(&cluster, "POST", "/9/promote", "").await;
    assert!(status == 409 && answer["detail"].to_string().contains("has not responded"), "{answer}");
    assert_eq!(change(&cluster, "DELETE", "/9", "").await.0, 200);

    let (status, answer) = change(&cluster, "DELETE", &format!("/{}", away + 1), "").await;
    assert_eq!(status, 200, "{answer}");
    until("two members remain", async || roles(&cluster.nodes[leader].rest).await.len() == 2).await;
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1" }).to_string();
    assert_eq!(
        call("PUT", &format!("{}/v1/instances/a", cluster.nodes[other].rest), &body).await.status,
        201
    );
}
