//! What a node is told before it has a place in a cluster, by a peer that is broken: it keeps none of it.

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

/// One of two nodes that are to found a cluster; 1 is the founder.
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

/// Its peers' port, on an empty disk that must not fail.
fn server(config: &Config, identity: Option<Identity>) -> PeerServer {
    let (path, none) = (Path::new("memory"), || Duration::ZERO);
    let disk = Memory::default();
    let opened = Store::in_task(disk, path, &verify, Arc::new(NoMetrics), |error| panic!("{error}"), none);
    let (store, _, writing) = opened.expect("an empty disk");
    tokio::spawn(writing);
    PeerServer::new(config, store, identity, false)
}

/// What becomes of an empty node whose calls all reach `peer`.
async fn placed(config: &Config, peer: &PeerServer) -> Result<Bootstrapped, Error> {
    let service = peer.service();
    let dial: Dial = Arc::new(move |_: &str| {
        let service = service.clone();
        BoxCloneSyncService::new(service_fn(move |request: http::Request<Body>| {
            let called = service.clone().oneshot(request);
            async move { called.await.map_err(|never| -> WireError { match never {} }) }
        }))
    });
    bootstrap(config, &Recovered::default(), &server(config, None), &dial).await
}

#[tokio::test(start_paused = true)]
async fn a_cluster_id_that_no_disk_can_hold_is_not_adopted() {
    let server = server(&config(2), None);
    let mut client = RaftClient::new(server.service());
    for cluster_id in [String::new(), "x".repeat(5_000)] {
        let refused = client.adopt(pb::AdoptRequest { from: 1, to: 2, cluster_id }).await;
        assert_eq!(refused.expect_err("nobody can keep it").code(), Code::InvalidArgument);
    }
    assert_eq!(server.identity(), None);
    let right = pb::AdoptRequest { from: 1, to: 2, cluster_id: "ours".into() };
    client.adopt(right).await.expect("its disk works");
    assert_eq!(server.identity(), Some(Identity { cluster_id: "ours".into(), node_id: 2 }));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_id_no_disk_can_hold_is_not_joined() {
    let theirs = Identity { cluster_id: "x".repeat(5_000), node_id: 1 };
    let joining = Config { origin: Origin::Join("127.0.0.1:7001".into()), ..config(2) };
    let refused = placed(&joining, &server(&config(1), Some(theirs))).await;
    let why = refused.expect_err("nobody can keep it").to_string();
    assert!(why.contains("cannot join") && why.contains("has 5000 bytes"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn no_cluster_is_founded_with_a_member_that_no_entry_can_name() {
    let peer = Config { name: "x".repeat(100_000), ..config(2) };
    let refused = placed(&config(1), &server(&peer, None)).await;
    let why = refused.expect_err("its log could not hold it").to_string();
    assert!(why.contains("node 2 cannot be a member: its name has 100000 bytes"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn no_cluster_is_founded_with_too_many_members_and_one_that_has_them_goes_on() {
    let members = (1..=MEMBERS_MAX as u64 + 1).map(|id| (id, format!("127.0.0.1:{}", 7_000 + id)));
    let origin = Origin::Bootstrap(members.collect());
    for (id, other) in [(1, 2), (2, 1)] {
        let refused =
            placed(&Config { origin: origin.clone(), ..config(id) }, &server(&config(other), None)).await;
        let why = refused.expect_err("one entry has to name them all").to_string();
        assert_eq!(why, "--members names 33 nodes; 32 are allowed");
    }
    let config = Config { origin, ..config(1) };
    let server = server(&config, Some(Identity { cluster_id: "ours".into(), node_id: 1 }));
    let found = Recovered { vote: Some(Vec::new()), ..Recovered::default() };
    let bootstrapped = bootstrap(&config, &found, &server, &over_tcp()).await.expect("it has one");
    assert_eq!(&*bootstrapped.cluster_id, "ours");
}
