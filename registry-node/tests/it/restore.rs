//! Restores that are interrupted or repeated. The node runs in the test's process, so that the test can lose its
//! responses.

mod keys;
mod rules;
mod sizes;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::extract::Request;
use axum::middleware::{self, Next};
use flux::Client;
use flux::tables::{RowWrite, Table};
use registry_core::{
    access::Access,
    config::Config,
    consensus::test_support::SingleNode,
    lease::LeaseKeeper,
    registry::{Gate, Registry},
};
use tempfile::TempDir;
use tokio::net::TcpListener;

use super::ctl::ctl;
use super::node::Cluster;

/// What happens to the calls of one gRPC method.
#[derive(Clone, Copy)]
enum Fault {
    None,
    /// The first call that adds an instance takes effect, but gets an error.
    LoseRestoreResponse,
    /// The first change of the settings takes effect, and the others fail until the next restore.
    FailSecondSettings,
}

/// Starts a node, and returns its URL.
async fn serve(fault: Fault) -> (String, TempDir) {
    let SingleNode { config, consensus, watchable, metrics, dir, .. } =
        SingleNode::start(Config::default()).await;
    let (keeper, _) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics.clone());
    let limits = Arc::new(config.limits);
    let registry = Registry::new(consensus, watchable.clone(), keeper, limits.clone());
    let gate = Gate::start(registry, Access::disabled(metrics.clone()));
    let seen = Arc::new(AtomicUsize::new(0));
    let inject = move |request: Request, next: Next| {
        let (seen, watchable) = (seen.clone(), watchable.clone());
        async move {
            let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
            let is_first = || seen.fetch_add(1, Ordering::Relaxed) == 0;
            let lost = || tonic::Status::unavailable("connection lost").into_http();
            match (fault, method.as_str()) {
                (Fault::FailSecondSettings, "Restore") => seen.store(0, Ordering::Relaxed),
                (Fault::FailSecondSettings, "UpdateSettings") if !is_first() => return lost(),
                _ => {}
            }
            let response = next.run(request).await;
            match (fault, method.as_str()) {
                (Fault::LoseRestoreResponse, "Restore") if watchable.revision() > 0 && is_first() => lost(),
                _ => response,
            }
        }
    };
    let router = registry_node::router(gate, metrics, limits).layer(middleware::from_fn(inject));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, dir)
}

/// Saves a backup of a cluster with one instance and whatever `fill` adds, and returns its path.
async fn backup(dir: &TempDir, fill: impl AsyncFnOnce(&str)) -> String {
    let cluster = Cluster::start(1, &[]).await;
    let (node, file) = (&cluster.nodes[0].rest, dir.path().join("backup").display().to_string());
    ctl(node, &["register", "web", "--id", "a", "--url", "http://10.0.0.7:80", "--ttl", "1h"])
        .await
        .expect(0, "");
    fill(node).await;
    ctl(node, &["snapshot", "save", "--force", &file]).await.expect(0, "");
    file
}

async fn set_min_drain(node: &str) {
    ctl(node, &["service", "set", "web", "--min-ready", "1", "--min-drain", "70s"]).await.expect(0, "");
}

async fn put_row(node: &str, value: &str) {
    let client = Client::connect([node]).expect("a client");
    client.write_rows(Table::Certificates, vec![RowWrite::put("test", value)]).await.expect("a write");
}

#[tokio::test]
async fn resumed_restore_has_all_settings_of_a_service() {
    let (node, dir) = serve(Fault::FailSecondSettings).await;
    let file = backup(&dir, set_min_drain).await;
    ctl(&node, &["snapshot", "restore", &file]).await;
    ctl(&node, &["snapshot", "restore", "--keep", &file]).await.expect(0, "");
    assert_eq!(ctl(&node, &["service", "get", "web", "-o", "json"]).await.json()["min_drain_ms"], 70_000);
}

#[tokio::test]
async fn first_batch_is_repeated_after_a_lost_response() {
    let (node, dir) = serve(Fault::LoseRestoreResponse).await;
    let file = backup(&dir, async |_| ()).await;
    ctl(&node, &["snapshot", "restore", &file]).await.expect(0, "");
    ctl(&node, &["snapshot", "restore", &file]).await.expect(6, "the cluster holds 1 instances");
}

#[tokio::test]
async fn rows_are_kept_or_replaced() {
    let (node, dir) = serve(Fault::None).await;
    let file = backup(&dir, async |node| put_row(node, "saved").await).await;
    let client = Client::connect([&node]).expect("a client");
    let value = async || {
        let mut rows = client.read_table(Table::Certificates, "").await.expect("a read").rows;
        rows.remove("test").flatten().expect("the row").value
    };
    ctl(&node, &["snapshot", "restore", &file]).await.expect(0, "needs the acme.sealKeyFile");
    assert_eq!(value().await, b"saved");
    put_row(&node, "newer").await;
    ctl(&node, &["snapshot", "restore", "--keep", &file]).await.expect(0, "has another record");
    assert_eq!(value().await, b"newer");
    let replaced = ctl(&node, &["snapshot", "restore", "--replace", "--yes", "-o", "json", &file]).await;
    assert_eq!(replaced.expect(0, "").json()["kinds"]["certificate"]["restored"], 1);
    assert_eq!(value().await, b"saved");
}
