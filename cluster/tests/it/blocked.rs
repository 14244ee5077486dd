//! When the network blocks gRPC but allows HTTP/1.1, a balancer falls back to REST, and returns to gRPC afterwards.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener as StdListener},
    process::{Child, Command, Stdio},
    sync::Arc,
};

use cluster::{Cluster, Kind};
use hyper::Method;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
};

use crate::support::{
    EXE, TIMEOUT, eventually, get_json, instance_of, metric_with, options, own_address, request, with_cluster,
};

/// The address that the node advertises. The node listens on another, so clients that use this one reach the middlebox.
const ADVERTISED: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// A proxy for both client ports of a node. While blocking, it drops every connection that starts with the HTTP/2
/// preface.
struct Middlebox {
    url: String,
    blocks: Arc<watch::Sender<bool>>,
}

impl Middlebox {
    async fn in_front_of(cluster: &Cluster) -> Self {
        let Kind::Node { rest, grpc, .. } = cluster.spec("node-1").expect("node-1 exists").kind else {
            panic!("node-1 is a node");
        };
        let [rest, grpc]: [SocketAddr; 2] =
            [rest, grpc].map(|url| url.trim_start_matches("http://").parse().expect("an address"));
        let blocks = Arc::new(watch::Sender::new(false));
        for node in [rest, grpc] {
            let listener = TcpListener::bind((ADVERTISED, node.port())).await.expect("a free port");
            tokio::spawn(guard(listener, node, blocks.clone()));
        }
        Self { url: format!("http://{ADVERTISED}:{}", rest.port()), blocks }
    }

    fn block(&self, blocks: bool) {
        self.blocks.send_replace(blocks);
    }
}

async fn guard(listener: TcpListener, node: SocketAddr, blocks: Arc<watch::Sender<bool>>) {
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(carry(client, node, blocks.subscribe()));
    }
}

async fn carry(mut client: TcpStream, node: SocketAddr, mut blocks: watch::Receiver<bool>) {
    let mut first = [0];
    let is_http2 =
        matches!(client.peek(&mut first).await, Ok(1)) && first == *b"P" && starts_http2(&client).await;
    if is_http2 && *blocks.borrow() {
        return;
    }
    let Ok(mut server) = TcpStream::connect(node).await else { return };
    tokio::select! {
        _ = copy_bidirectional(&mut client, &mut server) => {}
        _ = blocks.wait_for(|blocks| *blocks && is_http2) => {}
    }
}

/// Returns whether the connection starts with `PRI`, as opposed to PUT, POST or PATCH.
async fn starts_http2(client: &TcpStream) -> bool {
    let mut head = [0; 3];
    while let Ok(count) = client.peek(&mut head).await {
        if count == 0 || head[..count] != b"PRI"[..count] {
            return false;
        }
        if count == 3 {
            return true;
        }
    }
    false
}

/// A separately started balancer, because the cluster's balancers would connect to the nodes directly.
struct Balancer {
    process: Child,
    http: String,
    admin: String,
}

impl Balancer {
    fn start(registry: &str) -> Self {
        let host = own_address();
        let listeners = [(); 2].map(|()| StdListener::bind((host, 0)).expect("a free port"));
        let [http, admin] = listeners.map(|listener| listener.local_addr().expect("the listener is bound"));
        let process = Command::new(EXE)
            .args(["balancer", "--host", &host.to_string(), "--port", &http.port().to_string()])
            .args(["--admin", &admin.to_string(), "--registry", registry])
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
        let middlebox = Middlebox::in_front_of(cluster).await;
        let balancer = Balancer::start(&middlebox.url);
        balancer.wait_for_transport("grpc").await;
        balancer.wait_for_endpoints(1).await;

        middlebox.block(true);
        balancer.wait_for_transport("rest").await;
        let added = cluster.add_backend().await.expect("a backend is added");
        balancer.wait_for_endpoints(2).await;
        let id = instance_of(cluster, &added);
        eventually("the new backend answers through the balancer", TIMEOUT, async || {
            let answer = get_json(&format!("{}/", balancer.http)).await.ok()?;
            (answer["instance"] == id.as_str()).then_some(())
        })
        .await;

        middlebox.block(false);
        balancer.wait_for_transport("grpc").await;
        cluster.stop(&added).await.expect("the process is running");
        balancer.wait_for_endpoints(1).await;
        let (status, _) = request(Method::GET, &balancer.http, None).await.expect("a response");
        assert_eq!(status, 200);
    });
}
