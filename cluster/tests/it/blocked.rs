//! When the network blocks gRPC but allows HTTP/1.1, a balancer falls back to REST, and returns to gRPC afterwards.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    process::{Child, Command, Stdio},
};

use cluster::{Cluster, Kind};
use hyper::Method;
use testkit::{middlebox::Middlebox, ports::free_address};

use crate::support::{
    EXE, TIMEOUT, eventually, get_json, instance_of, metric_with, options, request, with_cluster,
};

/// The address that the node advertises. The node listens on another, so clients that use this one reach the middlebox.
const ADVERTISED: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// Starts a proxy for each client port of the node, REST first.
fn in_front_of(cluster: &Cluster) -> [Middlebox; 2] {
    let Kind::Node { rest, grpc, .. } = cluster.spec("node-1").expect("node-1 exists").kind else {
        panic!("node-1 is a node");
    };
    [rest, grpc].map(|url| {
        let node: SocketAddr = url.trim_start_matches("http://").parse().expect("an address");
        Middlebox::at((ADVERTISED, node.port()).into(), node)
    })
}

/// A separately started balancer, because the cluster's balancers would connect to the nodes directly.
struct Balancer {
    process: Child,
    http: String,
    admin: String,
}

impl Balancer {
    fn start(registry: &str) -> Self {
        let (http, admin) = (free_address(), free_address());
        let process = Command::new(EXE)
            .args(["balancer", "--host", &http.ip().to_string(), "--port", &http.port().to_string()])
            .args(["--admin", &admin.to_string(), "--registry", registry])
            .env_remove("HOME")
            .env_remove("XDG_STATE_HOME")
            .stdin(Stdio::null())
            .spawn()
            .expect("the binary starts");
        Self { process, http: format!("http://{http}"), admin: format!("http://{admin}") }
    }

    async fn wait_for_transport(&self, transport: &str) {
        eventually(&format!("the balancer watches over {transport}"), TIMEOUT, async || {
            let connected = metric_with(&self.admin, "flux_watch_connected", transport).await?;
            (connected >= 1.0).then_some(())
        })
        .await;
    }

    /// Waits until the balancer has `expected` endpoints.
    async fn wait_for_endpoints(&self, expected: usize) {
        eventually(&format!("the balancer has {expected} endpoints"), TIMEOUT, async || {
            let endpoints = get_json(&format!("{}/v1/endpoints", self.admin)).await.ok()?;
            (endpoints["endpoints"].as_array()?.len() == expected).then_some(())
        })
        .await;
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.process.kill(); // it may have exited already
        let _ = self.process.wait();
    }
}

#[test]
fn balancer_falls_back_to_rest_while_grpc_is_blocked() {
    let node_args = vec!["--advertise".to_owned(), ADVERTISED.to_string()];
    let one = cluster::Options { nodes: 1, balancers: 0, backends: 1, node_args, ..options("grpc_blocked") };
    with_cluster(one, async |cluster| {
        let middleboxes = in_front_of(cluster);
        let block = |blocks| middleboxes.iter().for_each(|middlebox| middlebox.block_http2(blocks));
        let balancer = Balancer::start(&middleboxes[0].url);
        balancer.wait_for_transport("grpc").await;
        balancer.wait_for_endpoints(1).await;

        block(true);
        balancer.wait_for_transport("rest").await;
        let added = cluster.add_backend().await.expect("a backend is added");
        balancer.wait_for_endpoints(2).await;
        let id = instance_of(cluster, &added);
        eventually("the new backend answers through the balancer", TIMEOUT, async || {
            let answer = get_json(&format!("{}/", balancer.http)).await.ok()?;
            (answer["instance"] == id.as_str()).then_some(())
        })
        .await;

        block(false);
        balancer.wait_for_transport("grpc").await;
        cluster.stop(&added).await.expect("the process is running");
        balancer.wait_for_endpoints(1).await;
        let (status, _) = request(Method::GET, &balancer.http, None).await.expect("a response");
        assert_eq!(status, 200);
    });
}
