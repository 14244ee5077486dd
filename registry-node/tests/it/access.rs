//! Access control: a cluster with authentication on, shared by the tests in `access/`.

mod audit;
mod credentials;
mod matrix;
mod scopes;

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Incoming};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::{
    node::{Cluster, TEST_TIMEOUT},
    wire::Reply,
};

const ROOT: &str = "root-5f0c1d7e9a2b4c6d8e0f1a3b5c7d9e1f";

/// A cluster whose nodes share a root token file and an audit log.
struct Secured {
    cluster: Cluster,
    leader: Http,
    /// The leader too, if there is only one node.
    follower: Http,
    files: TempDir,
}

impl Secured {
    async fn start(nodes: usize, flags: &[&str]) -> Secured {
        let files = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(files.path().join("root.token"), format!("{ROOT}\n")).expect("writable");
        let own = [("--root-token-file", "root.token"), ("--audit-log", "audit.log")];
        let own = own.map(|(flag, name)| format!("{flag}={}", files.path().join(name).display()));
        let flags: Vec<&str> = own.iter().map(String::as_str).chain(flags.iter().copied()).collect();
        let cluster = Cluster::start(nodes, &flags).await;
        let status = Http::new(&cluster.nodes[0].rest).call(ROOT, "GET /v1/status", "").await.json();
        let leader = cluster.nodes.iter().position(|node| status["header"]["leader"]["rest"] == *node.rest);
        let leader = leader.expect("a ready node knows the leader");
        let [leader, follower] = [leader, (leader + 1) % nodes].map(|at| Http::new(&cluster.nodes[at].rest));
        Secured { cluster, leader, follower, files }
    }

    /// Creates a token and returns its secret.
    async fn token(&self, name: &str, grants: &[&str]) -> String {
        self.create(json!({ "name": name, "grants": grants })).await
    }

    async fn create(&self, request: Value) -> String {
        let reply = self.leader.call(ROOT, "POST /v1/tokens", &request.to_string()).await;
        reply.json()["token"].as_str().unwrap_or_else(|| panic!("{reply:?}")).to_owned()
    }

    async fn revoke(&self, name: &str) {
        assert_eq!(self.leader.call(ROOT, &format!("DELETE /v1/tokens/{name}"), "").await.status, 200);
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }
}

/// A client of one node that keeps its connections. An empty token sends no `Authorization` header.
struct Http {
    base: String,
    rest: Client<HttpConnector, Full<Bytes>>,
    grpc: Client<HttpConnector, Full<Bytes>>,
}

impl Http {
    fn new(base: &str) -> Http {
        let [rest, grpc] = [false, true].map(|http2| {
            let mut connector = HttpConnector::new();
            connector.set_nodelay(true);
            Client::builder(TokioExecutor::new()).http2_only(http2).build(connector)
        });
        Http { base: base.to_owned(), rest, grpc }
    }

    /// Sends `request`, such as `GET /v1/status`, and reads the whole response.
    async fn call(&self, token: &str, request: &str, body: &str) -> Reply {
        read(self.open(token, request, &[], body).await).await
    }

    /// Like [`Http::call`], but returns once the response headers have arrived.
    async fn open(
        &self,
        token: &str,
        request: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> Response<Incoming> {
        let request = self.request(token, request, headers, body.as_bytes().to_vec());
        timeout(TEST_TIMEOUT, self.rest.request(request)).await.expect("timed out").expect("a response")
    }

    /// Starts a gRPC call with one message.
    async fn grpc(
        &self,
        token: &str,
        method: &str,
        headers: &[(&str, &str)],
        message: &[u8],
    ) -> Response<Incoming> {
        let headers = [headers, &[("content-type", "application/grpc"), ("te", "trailers")]].concat();
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        let request = self.request(token, &format!("POST /{method}"), &headers, frame);
        timeout(TEST_TIMEOUT, self.grpc.request(request)).await.expect("timed out").expect("a response")
    }

    fn request(
        &self,
        token: &str,
        request: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Request<Full<Bytes>> {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(Full::new(body.into())).expect("valid")
    }

    async fn register(&self, token: &str, id: &str, service: &str) -> Reply {
        let instance = json!({ "service": service, "url": "http://127.0.0.1:1", "ttlMs": 600_000 });
        self.call(token, &format!("PUT /v1/instances/{id}"), &instance.to_string()).await
    }

    /// Returns the value of a series, or 0 if it does not exist.
    async fn metric(&self, series: &str) -> u64 {
        let text = text(&self.call(ROOT, "GET /metrics", "").await);
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok()).unwrap_or(0)
    }
}

/// Reads a response to its end. Trailers are added to its headers.
async fn read(response: Response<Incoming>) -> Reply {
    let (mut head, body) = response.into_parts();
    let body = timeout(TEST_TIMEOUT, body.collect()).await.expect("the response should end").expect("a body");
    head.headers.extend(body.trailers().cloned().unwrap_or_default());
    Reply { status: head.status.as_u16(), headers: head.headers, body: body.to_bytes() }
}

fn text(reply: &Reply) -> String {
    String::from_utf8_lossy(&reply.body).into_owned()
}

#[track_caller]
fn assert_denied(reply: &Reply, naming: &str) {
    let problem = reply.json();
    assert_eq!((reply.status, &problem["code"]), (403, &json!("PERMISSION_DENIED")), "{reply:?}");
    assert!(problem["detail"].as_str().is_some_and(|detail| detail.contains(naming)), "{reply:?}");
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TEST_TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
