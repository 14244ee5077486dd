//! TLS, a client certificate and a token towards the registry.

use testkit::pki::Pki;

use crate::backend::Backend;
use crate::balancer::{Balancer, command, eventually};
use crate::client;
use crate::registry::Registry;
use crate::tls_backend::replace;

#[tokio::test(flavor = "multi_thread")]
async fn balancer_uses_a_secured_registry_and_follows_rotated_files() {
    tokio::join!(Box::pin(rotate_files("grpc")), Box::pin(rotate_files("rest")));
}

async fn rotate_files(transport: &str) {
    let (pki, other_pki, backend) = (Pki::new(), Pki::new(), Backend::start("a"));
    let registry = Registry::with_tls(pki.server("node", Some(&pki))).await.over(transport);
    registry.require_token("first-token");
    registry.register("a", &backend.url());
    let (dir, identity) = (tempfile::tempdir().unwrap(), pki.issue_for("lb", &[]));
    let (token_file, ca_file) = (dir.path().join("token"), dir.path().join("ca.pem"));
    replace(&token_file, "wrong-token\n");
    std::fs::copy(other_pki.ca(), &ca_file).unwrap();
    let mut command = command(dir.path());
    command.env("REGISTRY_CERT_FILE", &identity.cert).arg("--key-file").arg(&identity.key);
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nregistryCaFile: ca.pem\nregistryTokenFile: token\n",
        registry.url()
    );
    let lb = Balancer::spawn_as(command, dir, &[], &config).await;
    let not_ready = async |cause: &str| {
        eventually(cause, async || client::get(lb.admin, "/readyz").await.unwrap().text().contains(cause))
            .await;
    };
    not_ready("not signed by a trusted CA").await;
    replace(&ca_file, std::fs::read(pki.ca()).unwrap());
    not_ready("unknown token").await;
    replace(&token_file, "first-token\r\n");
    lb.wait_for_rotation(&["a"]).await;

    registry.require_token("second-token");
    replace(&token_file, "second-token");
    // A request with the first token may still be waiting for the first of these changes.
    let second = Backend::start("b");
    registry.register("b", &second.url());
    lb.wait_for_rotation(&["a", "b"]).await;
    registry.deregister("a");
    lb.wait_for_rotation(&["b"]).await;

    lb.wait_for_transport(transport).await;
    let metrics = lb.metrics().await;
    assert!(
        metrics.contains(&format!("expiry_timestamp_seconds{{certificate={:?}}}", identity.cert)),
        "{metrics}"
    );
    assert!(!(metrics + &lb.log()).contains("-token"));
}

#[test]
fn help_does_not_show_the_token() {
    let dir = tempfile::tempdir().unwrap();
    let help = command(dir.path()).env("REGISTRY_TOKEN", "hunter2").arg("--help").output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    assert!(help.contains("REGISTRY_TOKEN") && !help.contains("hunter2"), "{help}");
}
