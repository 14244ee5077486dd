//! The Consul, Eureka, DNS and Prometheus adapters: a cluster with all of them on, shared by the tests in `adapters/`.

mod backup;
mod consul_agent;
mod consul_critical;
mod consul_keys;
mod consul_reads;
mod deploys;
mod dns;
mod drains;
mod eureka;
mod isolation;
mod probes;
mod prometheus;
mod startup;

use std::net::SocketAddr;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    node::{Cluster, free_ports, host},
    wire::{Reply, call_with_headers},
};

/// The root token of a cluster from [`Adapters::start_secured`].
const ROOT: &str = "root-5f0c1d7e9a2b4c6d8e0f1a3b5c7d9e1f";

/// A cluster whose nodes serve all adapters and run checks. The nodes see the test's requests come from 127.0.0.1.
struct Adapters {
    cluster: Cluster,
    /// The addresses of each node, in the order of `cluster.nodes`.
    nodes: Vec<Addresses>,
    /// The directory of the root token file, if authentication is on.
    files: Option<TempDir>,
}

#[derive(Clone, Debug)]
struct Addresses {
    /// `http://HOST:PORT` of the native API.
    rest: String,
    /// `http://HOST:PORT`.
    consul: String,
    /// `http://HOST:PORT`, without `/eureka`.
    eureka: String,
    dns: SocketAddr,
}

impl Adapters {
    /// Starts `count` nodes with the extra `flags`, and waits until they accept registrations through the adapters.
    async fn start(count: usize, flags: &[&str]) -> Adapters {
        Self::prepare(count, flags).launch().await
    }

    /// Like [`Adapters::start`], with authentication on and [`ROOT`] as the root token.
    async fn start_secured(count: usize, flags: &[&str]) -> Adapters {
        let files = tempfile::tempdir().expect("a temporary directory");
        let path = files.path().join("root.token");
        std::fs::write(&path, ROOT).expect("writable");
        let flag = format!("--root-token-file={}", path.display());
        let flags: Vec<&str> = flags.iter().copied().chain([flag.as_str()]).collect();
        Adapters { files: Some(files), ..Self::prepare(count, &flags) }.launch().await
    }

    /// Returns `count` nodes that are not started yet.
    fn prepare(count: usize, flags: &[&str]) -> Adapters {
        let ports = free_ports(3 * count);
        let address = |node: usize, kind: usize| SocketAddr::from((host(), ports[3 * node + kind]));
        let cluster = Cluster::prepare(count, |id| {
            let listeners = ["--consul", "--eureka", "--dns"].into_iter().enumerate();
            let listeners = listeners
                .flat_map(|(kind, flag)| [flag.to_owned(), address(id as usize - 1, kind).to_string()]);
            listeners.chain(["--run-checks"].iter().chain(flags).map(|flag| (*flag).to_owned())).collect()
        });
        let nodes = cluster.nodes.iter().enumerate().map(|(index, node)| Addresses {
            rest: node.rest.clone(),
            consul: format!("http://{}", address(index, 0)),
            eureka: format!("http://{}", address(index, 1)),
            dns: address(index, 2),
        });
        Adapters { nodes: nodes.collect(), cluster, files: None }
    }

    async fn launch(mut self) -> Adapters {
        self.cluster.nodes.iter_mut().for_each(|node| node.spawn());
        self.cluster.wait_ready().await;
        self
    }

    /// Sends `request`, such as `GET /v1/status`, to the native API of the first running node, with the root token if
    /// authentication is on.
    async fn native(&self, request: &str, body: &str) -> Reply {
        let bearer = format!("Bearer {ROOT}");
        let headers: Vec<_> = self.files.iter().map(|_| ("authorization", bearer.as_str())).collect();
        call(&self.cluster.running()[0], request, &headers, body).await
    }

    /// Registers an instance through the native API. `instance` is the request body.
    async fn register(&self, id: &str, instance: Value) {
        let reply = self.native(&format!("PUT /v1/instances/{id}"), &instance.to_string()).await;
        assert!(matches!(reply.status, 200 | 201), "{reply:?}");
    }

    /// Creates a token and returns its secret.
    async fn token(&self, name: &str, grants: &[&str]) -> String {
        let reply =
            self.native("POST /v1/tokens", &json!({ "name": name, "grants": grants }).to_string()).await;
        reply.json()["token"].as_str().unwrap_or_else(|| panic!("{reply:?}")).to_owned()
    }
}

/// Sends `request`, such as `GET /v1/catalog/services`, to `base` on a new connection, with no headers but `headers`.
async fn call(base: &str, request: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    call_with_headers(method, &format!("{base}{path}"), headers, body.as_bytes(), false).await
}
