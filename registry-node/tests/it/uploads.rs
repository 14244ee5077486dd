//! Unfinished uploads cannot exhaust a node's memory, and do not keep small requests out.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use http_body_util::StreamBody;
use hyper::Request;
use hyper::body::Frame;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::node::{Cluster, Node, until};
use super::wire::{call, grpc};

/// Together, the uploads announce 50 % more than the node may grow.
const UPLOADS: usize = 600;
const UPLOAD_BYTES: u32 = 1 << 20;
const GROWTH_MAX: usize = 400 << 20;

async fn capped_node() -> Cluster {
    let cluster = Cluster::start(1, &["--body-timeout-ms=120000"]).await;
    assert_eq!(put(&cluster.nodes[0], 500_000).await, 200);
    cluster.nodes[0].cap_memory_growth(GROWTH_MAX);
    cluster
}

/// Writes a key that is followed by white space, and returns the status.
async fn put(node: &Node, spaces: usize) -> u16 {
    let body = json!({ "value": "dmFsdWU=" }).to_string() + &" ".repeat(spaces);
    let response = call("PUT", &format!("{}/v1/key?key=k", node.rest), &body).await;
    if response.status == 429 {
        assert_eq!(response.json()["code"], "OVERLOADED");
        assert!(response.json()["detail"].to_string().contains("at most 128 MiB"), "{}", response.json());
    }
    response.status
}

/// Expects that only large requests are refused, until `uploads` are dropped.
async fn assert_full_until_dropped(node: &Node, uploads: impl Sized) {
    until("large requests are refused", async || put(node, 1_000_000).await == 429).await;
    assert_eq!(put(node, 10_000).await, 200);
    assert_eq!(grpc(&node.grpc, "registry.v1.Registry/ListServices", &[]).await.0, 0);
    drop(uploads);
    until("large requests pass again", async || put(node, 1_000_000).await == 200).await;
}

#[tokio::test]
async fn unfinished_http_bodies_share_a_budget() {
    let cluster = capped_node().await;
    let (node, mut uploads) = (&cluster.nodes[0], Vec::new());
    let head = format!(
        "PUT /v1/instances/a HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {UPLOAD_BYTES}\r\n\r\n{{"
    );
    for _ in 0..UPLOADS {
        let mut upload = TcpStream::connect(node.rest.trim_start_matches("http://")).await.expect("accepted");
        upload.write_all(head.as_bytes()).await.expect("the connection is open");
        uploads.push(upload);
    }
    assert_full_until_dropped(node, uploads).await;
}

#[tokio::test]
async fn unfinished_grpc_messages_share_the_budget() {
    let cluster = capped_node().await;
    let node = &cluster.nodes[0];
    let prefix = Bytes::from([&[0][..], &UPLOAD_BYTES.to_be_bytes()].concat());
    for method in ["Register", "Watch"] {
        let http = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
        let upload = |_| {
            let frames =
                stream::iter([Ok::<_, Infallible>(Frame::data(prefix.clone()))]).chain(stream::pending());
            let request = Request::post(format!("{}/registry.v1.Registry/{method}", node.grpc));
            let request = request.header("content-type", "application/grpc").header("te", "trailers");
            http.request(request.body(StreamBody::new(frames)).expect("a valid request"))
        };
        let mut uploads = FuturesUnordered::from_iter((0..UPLOADS).map(upload));
        // Only the refused ones get a response.
        for _ in 0..UPLOADS - 130 {
            let refused = uploads.next().await.expect("an upload").expect("a response");
            assert_eq!(refused.headers()["grpc-status"], "8", "{method}: {refused:?}");
        }
        // A watch does not wait long for its first message.
        if method == "Register" {
            assert_full_until_dropped(node, uploads).await;
        }
    }
}
