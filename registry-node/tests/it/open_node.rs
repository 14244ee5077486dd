//! What a node that was started by hand shows to other machines and other users.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use super::names::isolate;
use super::node::Cluster;

const NODE: &str = "10.0.0.1";
const INSIDE: &str = "10.0.0.2";
const OUTSIDE: &str = "10.0.1.2";

/// Returns the status of a request that `source` sends, which is 000 without a response.
fn status(source: &str, port: u16, path: &str, flags: &[&str]) -> String {
    let mut curl = Command::new("curl");
    curl.args([
        "-s",
        "-m",
        "10",
        "--noproxy",
        "*",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "--interface",
        source,
    ]);
    let output =
        curl.args(flags).arg(format!("http://{NODE}:{port}{path}")).output().expect("curl is installed");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test]
async fn node_without_tokens_serves_only_the_networks_of_open_to() {
    if !isolate() {
        return;
    }
    for address in [NODE, INSIDE, OUTSIDE] {
        assert!(
            Command::new("ip")
                .args(["address", "add", address, "dev", "lo"])
                .status()
                .expect("it runs")
                .success()
        );
    }
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = tokio::process::Command::new(env!("CARGO_BIN_EXE_registry-node"));
    node.current_dir(&dir).args(["--ballast-mib", "0", "--advertise", NODE]).kill_on_drop(true);
    node.args([
        "--rest", ":8081", "--grpc", ":9091", "--peer", ":7091", "--consul", ":8500", "--eureka", ":8761",
    ]);
    assert_eq!(node.output().await.expect("it runs").status.code(), Some(78));
    let _node = node.args(["--open-to", "10.0.0.0/24"]).spawn().expect("it runs");
    super::node::until("the node is ready", async || status(INSIDE, 8081, "/readyz", &[]) == "200").await;

    for (port, path) in [
        (8081, "/v1/keys"),
        (8081, "/metrics"),
        (8081, "/api/v1/services"),
        (9091, "/v1/instances"),
        (8500, "/v1/catalog/services"),
        (8761, "/eureka/apps"),
    ] {
        let statuses = [INSIDE, "127.0.0.1", OUTSIDE].map(|source| status(source, port, path, &[]));
        assert!(
            statuses[..2] == ["200", "200"] && ["401", "403"].contains(&&*statuses[2]),
            "{path}: {statuses:?}"
        );
    }
    let peers = [INSIDE, OUTSIDE].map(|source| status(source, 7091, "/", &["--http2-prior-knowledge"]));
    assert_eq!(peers, ["200", "000"]);
}

#[tokio::test]
async fn other_users_cannot_enter_the_data_directory() {
    let mode = |path: &Path| fs::metadata(path).expect("it exists").permissions().mode() & 0o777;
    let mut cluster = Cluster::start(1, &[]).await;
    let dir = cluster.nodes[0].dir();
    assert_eq!(mode(&dir), 0o700);

    // A directory that also has other files, such as a user's working directory, keeps its mode.
    for (other_file, expected) in [(None, 0o700), (Some("notes.txt"), 0o755)] {
        cluster.nodes[0].kill();
        other_file.iter().for_each(|name| fs::write(dir.join(name), "").expect("writable"));
        for path in [&dir, &dir.join("sled")] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).expect("it is ours");
        }
        cluster.nodes[0].spawn();
        cluster.wait_ready().await;
        assert_eq!((mode(&dir), mode(&dir.join("sled"))), (expected, 0o700));
    }
}
