//! Access control: a cluster with authentication on, shared by the tests in `access/`.

mod audit;
mod credentials;
mod keys;
#[cfg(feature = "system-tests")]
mod matrix;
mod rotation;
mod routes;
mod scopes;
mod tables;

use std::path::PathBuf;

use hyper::{Response, body::Incoming};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::http::{self, Client};
use tokio::time::timeout;

use super::{
    node::{Cluster, TEST_TIMEOUT, until as eventually},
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
        let mut flags: Vec<&str> = own.iter().map(String::as_str).chain(flags.iter().copied()).collect();
        if nodes > 1 {
            // A busy machine must not cause an election. `leader` would be out of date, and a node without a leader
            // may respond before it checks the grant.
            flags.extend(["--election-min-ms=5000", "--election-max-ms=7000"]);
        }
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
    rest: Client,
    grpc: Client,
}

impl Http {
    fn new(base: &str) -> Http {
        Http { base: base.to_owned(), rest: Client::new(false), grpc: Client::new(true) }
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
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let request = http::request(method, &format!("{}{path}", self.base), headers, body);
        self.rest.open(with_token(request, token)).await
    }

    /// Starts a gRPC call with one message.
    async fn grpc(
        &self,
        token: &str,
        method: &str,
        headers: &[(&str, &str)],
        message: &[u8],
    ) -> Response<Incoming> {
        let request = http::grpc_request(&format!("{}/{method}", self.base), headers, message);
        self.grpc.open(with_token(request, token)).await
    }

    async fn register(&self, token: &str, id: &str, service: &str) -> Reply {
        let instance = json!({ "service": service, "url": "http://127.0.0.1:1", "ttlMs": 600_000 });
        self.call(token, &format!("PUT /v1/instances/{id}"), &instance.to_string()).await
    }

    /// Returns the value of a series, or 0 if it does not exist.
    async fn metric(&self, series: &str) -> u64 {
        http::metric(&self.call(ROOT, "GET /metrics", "").await.text(), series.trim_end()).unwrap_or(0)
    }
}

fn with_token(mut request: http::Request, token: &str) -> http::Request {
    if !token.is_empty() {
        request.headers_mut().append("authorization", format!("Bearer {token}").parse().expect("valid"));
    }
    request
}

/// Reads a response to its end. Trailers are added to its headers.
async fn read(response: Response<Incoming>) -> Reply {
    timeout(TEST_TIMEOUT, Reply::read(response)).await.expect("the response should end").expect("a body")
}

fn text(reply: &Reply) -> String {
    reply.text()
}

#[track_caller]
fn assert_denied(reply: &Reply, naming: &str) {
    let problem = reply.json();
    assert_eq!((reply.status, &problem["code"]), (403, &json!("PERMISSION_DENIED")), "{reply:?}");
    assert!(problem["detail"].as_str().is_some_and(|detail| detail.contains(naming)), "{reply:?}");
}
