//! Bootstrap with a faulty peer. A node must not store invalid data that it receives before it joins a cluster.

use std::{path::Path, sync::Arc, time::Duration};

use proto::raft::v1::{self as pb, raft_client::RaftClient};
use registry_storage::{NoMetrics, Recovered, Store, memory::Memory};
use tonic::{Code, body::Body};
use tower::{ServiceExt, service_fn, util::BoxCloneSyncService};

use super::super::{
    Dial, Identity, PeerServer, WireError,
    bootstrap::{Bootstrapped, Error, bootstrap},
    over_tcp, verify,
};
use crate::config::{Config, MEMBERS_MAX, Origin};

/// Configures one node of a new two-node cluster. Node 1 performs the bootstrap.
fn config(id: u64) -> Config {
    let members = [(1, "127.0.0.1:7001".into()), (2, "127.0.0.1:7002".into())].into();
    Config {
        id,
        name: format!("node-{id}"),
        dir: "/nowhere".into(),
        origin: Origin::Bootstrap(members),
        ..Config::default()
    }
}

/// Creates a peer server on an empty disk. A disk failure panics.
fn server(config: &Config, identity: Option<Identity>) -> PeerServer {
    let (path, none) = (Path::new("memory"), || Duration::ZERO);
    let disk = Memory::default();
    let opened = Store::in_task(disk, path, &verify, Arc::new(NoMetrics), |error| panic!("{error}"), none);
    let (store, _, writing) = opened.expect("an empty disk");
    tokio::spawn(writing);
    PeerServer::new(config, store, identity, false)
}

/// Bootstraps an empty node whose calls all go to `peer`.
async fn bootstrap_with(config: &Config, peer: &PeerServer) -> Result<Bootstrapped, Error> {
    let service = peer.service();
    let dial: Dial = Arc::new(move |_: &str, _| {
        let service = service.clone();
        BoxCloneSyncService::new(service_fn(move |request: http::Request<Body>| {
            let called = service.clone().oneshot(request);
            async move { called.await.map_err(|never| -> WireError { match never {} }) }
        }))
    });
    bootstrap(config, &Recovered::default(), &server(config, None), &dial).await
}

#[tokio::test(start_paused = true)]
async fn invalid_cluster_id_is_not_adopted() {
    let server = server(&config(2), None);
    let mut client = RaftClient::new(server.service());
    for cluster_id in [String::new(), "x".repeat(5_000)] {
        let refused = client.adopt(pb::AdoptRequest { from: 1, to: 2, cluster_id }).await;
        assert_eq!(refused.expect_err("the cluster id is invalid").code(), Code::InvalidArgument);
    }
    assert_eq!(server.identity(), None);
    let right = pb::AdoptRequest { from: 1, to: 2, cluster_id: "ours".into() };
    client.adopt(right).await.expect("the disk write succeeds");
    assert_eq!(server.identity(), Some(Identity { cluster_id: "ours".into(), node_id: 2 }));
}

#[tokio::test(start_paused = true)]
async fn cluster_with_oversized_id_is_not_joined() {
    let theirs = Identity { cluster_id: "x".repeat(5_000), node_id: 1 };
    let joining = Config { origin: Origin::Join("127.0.0.1:7001".into()), ..config(2) };
    let refused = bootstrap_with(&joining, &server(&config(1), Some(theirs))).await;
    let why = refused.expect_err("the cluster id is invalid").to_string();
    assert!(why.contains("cannot join") && why.contains("has 5000 bytes"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn bootstrap_rejects_oversized_member_name() {
    let peer = Config { name: "x".repeat(100_000), ..config(2) };
    let refused = bootstrap_with(&config(1), &server(&peer, None)).await;
    let why = refused.expect_err("the name is too long").to_string();
    assert!(why.contains("node 2 cannot be a member: its name has 100000 bytes"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn member_limit_applies_only_to_new_clusters() {
    let members = (1..=MEMBERS_MAX as u64 + 1).map(|id| (id, format!("127.0.0.1:{}", 7_000 + id)));
    let origin = Origin::Bootstrap(members.collect());
    for (id, other) in [(1, 2), (2, 1)] {
        let refused =
            bootstrap_with(&Config { origin: origin.clone(), ..config(id) }, &server(&config(other), None))
                .await;
        let why = refused.expect_err("too many members").to_string();
        assert_eq!(why, "--members lists 33 nodes; at most 32 are allowed");
    }
    let config = Config { origin, ..config(1) };
    let server = server(&config, Some(Identity { cluster_id: "ours".into(), node_id: 1 }));
    let found = Recovered { vote: Some(Vec::new()), ..Recovered::default() };
    let bootstrapped =
        bootstrap(&config, &found, &server, &over_tcp()).await.expect("the cluster already exists");
    assert_eq!(&*bootstrapped.cluster_id, "ours");
}
