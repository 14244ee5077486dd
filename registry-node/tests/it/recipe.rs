//! The manual's recipe for testing an application against a real node. It uses none of this project's test helpers.

use std::{net::TcpListener, time::Duration};

use flux::{Client, Instance};
use tokio::{process::Command, time::timeout};

#[tokio::test]
async fn finds_a_registered_service() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let mut node = Command::new(env!("CARGO_BIN_EXE_registry-node"));
    node.arg("--dir").arg(dir.path()).args(["--ballast-mib", "0"]).kill_on_drop(true);
    // Find three free ports. Outgoing connections take none on the first address, which macOS lacks.
    let bind = || TcpListener::bind("127.0.0.2:0").or_else(|_| TcpListener::bind("127.0.0.1:0"));
    let [rest, grpc, peer] =
        [bind()?, bind()?, bind()?].map(|port| port.local_addr().map(|at| at.to_string()));
    let rest = rest?;
    let _node = node.args(["--rest", &rest, "--grpc", &grpc?, "--peer", &peer?]).spawn()?;

    // Serve a stand-in for `pay`. It registers as soon as the node has started.
    let client = Client::connect([rest])?;
    let server = client.serve(Instance::new("pay", "127.0.0.1", 0), axum::Router::new());
    tokio::spawn(server.shutdown_on(std::future::pending()).into_future());
    let pay = client.discover("pay");
    timeout(Duration::from_secs(30), async {
        while pay.instances().is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await?;

    // Pass `client` or `pay` to the code under test.
    assert_eq!(pay.pick().await?.service, "pay");
    Ok(())
}
