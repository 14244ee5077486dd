//! The node's part of [`crate::training`].

use std::path::Path;

use anyhow::{Context as _, Result};
use futures_util::future::{try_join, try_join_all};
use proto::registry::v1::{self as pb, keys_client::KeysClient, pipeline_request::Call};
use serde_json::json;

use super::{
    consul,
    keys::callers::{Operation, System},
    nodes::{Node, Nodes, Token, Unary, client, fill, id, instance, service},
    pipeline::{Pipeline, Writes},
    watchers::{Watch, WatchMessage},
};
use crate::{consul::Http, net::connect};

const INSTANCES: u64 = 2_000;

pub(crate) async fn run(dir: &Path, note: fn(&str)) -> Result<()> {
    note("nodes: writes and watches");
    let (nodes, servers) = Nodes::launch_with_consul(&dir.join("open"), "sled").await?;
    writes(&nodes, &Token::default()).await?;
    watches(&nodes).await?;
    note("nodes: reads, heartbeats and REST");
    try_join_all(nodes.running()?.iter().map(|node| try_join(grpc_calls(node), rest_calls(node)))).await?;
    note("nodes: keys");
    Box::pin(keys(&nodes)).await?;
    note("nodes: Consul's API and DNS");
    consul::train(&servers).await?;
    note("nodes: snapshots and a restart");
    try_join_all(nodes.running()?.iter().map(Node::snapshot)).await?;
    nodes.restart(&nodes.leader().await?.name).await?;
    nodes.shutdown().await?;

    note("nodes: writes with TLS, tokens and the journal");
    let nodes = Nodes::launch_secure(&dir.join("secure"), "journal").await?;
    writes(&nodes, &nodes.create_token("register:svc-*").await?).await?;
    nodes.shutdown().await
}

/// Registers the instances, and then replaces them.
async fn writes(nodes: &Nodes, token: &Token) -> Result<()> {
    let clients = nodes.clients(4).await?;
    let pipelines = Pipeline::open_with(token, &clients).await?;
    fill(Unary::callers_with(token, &clients, 1), 0..300).await?;
    for callers in [16, 64, 128] {
        fill(Unary::callers_with(token, &clients, callers), 0..INSTANCES).await?;
        fill(Writes::callers(&pipelines, callers), 0..INSTANCES).await?;
    }
    Ok(())
}

/// Writes through every node, so that followers forward, and waits until each watcher has the last write.
async fn watches(nodes: &Nodes) -> Result<()> {
    let (mut watches, mut clients) = (Vec::new(), Vec::new());
    for node in nodes.running()? {
        clients.push(client(&node.grpc).await?);
        for _ in 0..4 {
            watches.push(Watch::open(&connect(&node.grpc).await?).await?);
        }
    }
    let write = async {
        fill(Unary::callers(&clients, 6), INSTANCES..INSTANCES + 1_000).await?;
        // A watch reports only the events whose version is a number.
        let mut last = instance(0);
        last.version = "1".into();
        anyhow::Ok(Unary::callers(&clients, 1)[0].put(last).await?)
    };
    let read = watches.into_iter().map(|mut watch| async move {
        while !matches!(watch.next().await?, WatchMessage::Events(numbers) if !numbers.is_empty()) {}
        anyhow::Ok(())
    });
    try_join(Box::pin(write), try_join_all(read)).await.map(drop)
}

async fn grpc_calls(node: &Node) -> Result<()> {
    let mut clients = [client(&node.grpc).await?];
    let pipelines = Pipeline::open(&clients).await?;
    let [client] = &mut clients;
    for nth in (0..INSTANCES).step_by(50) {
        let request = pb::ListRequest { service: service(nth), ..Default::default() };
        let instances = client.list(request).await?.into_inner().instances;
        let beats: Vec<_> =
            instances.into_iter().map(|it| pb::Beat { id: it.id, reg_rev: it.reg_rev }).collect();
        let send = |beats: &[pb::Beat]| {
            pipelines[0].request(Call::Heartbeat(pb::HeartbeatRequest { beats: beats.to_vec() }))
        };
        try_join_all(beats.chunks(1).map(send)).await?;
        for nth in nth..nth + 5 {
            send(&beats).await?;
            client.get(pb::GetRequest { id: id(nth), ..Default::default() }).await?;
        }
        client.heartbeat(pb::HeartbeatRequest { beats }).await?;
    }
    Ok(())
}

async fn rest_calls(node: &Node) -> Result<()> {
    let address = node.grpc.trim_start_matches("http://").parse().context("invalid node address")?;
    let mut http = Http::connect(address).await?;
    let instance = json!({ "service": "rest", "url": "http://127.0.0.1:9", "ttlMs": 600_000 });
    for nth in 0..200 {
        let path = format!("/v1/instances/{}-{nth}", node.name);
        http.put(&path, instance.to_string()).await?;
        http.request(http::Method::POST, &format!("{path}/heartbeat")).await?;
        http.get(&path).await?;
        http.get("/v1/services/rest").await?;
        http.put(&format!("{path}/status"), r#"{"status":"DRAINING"}"#).await?;
        http.request(http::Method::DELETE, &path).await?;
    }
    for path in ["/v1/services", "/v1/instances", "/v1/watch?service=rest", "/metrics"] {
        http.get(path).await?;
    }
    Ok(())
}

async fn keys(nodes: &Nodes) -> Result<()> {
    let sdk = System::Sdk(nodes.sdk().await?);
    let unary = System::Unary(vec![KeysClient::new(connect(&nodes.leader().await?.grpc).await?)]);
    for system in [sdk, unary] {
        for operation in [Operation::Put, Operation::Get] {
            fill(system.callers(operation, 32).await?, 0..3_000).await?;
        }
    }
    Ok(())
}
