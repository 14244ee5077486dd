//! The adapters' listeners: before the node has started, with TLS, and in the configuration.

use std::process::Command;

use flux_tls::HTTP1;
use testkit::http::{Client, request};
use tokio::net::TcpStream;

use super::{Adapters, call};
use crate::{node::until, pki::Pki};

#[tokio::test]
async fn starting_node_gives_errors_instead_of_empty_lists() {
    let mut adapters = Adapters::prepare(2, &[]);
    let node = adapters.nodes[0].clone();
    adapters.cluster.nodes[0].spawn();
    until("the ports are open", async || TcpStream::connect(node.dns).await.is_ok()).await;
    let statuses = async || {
        let consul = call(&node.consul, "GET /v1/catalog/services?stale", &[], "").await;
        let eureka = call(&node.eureka, "GET /eureka/apps", &[], "").await;
        let prometheus = call(&node.rest, "GET /v1/discovery/prometheus", &[], "").await;
        [consul.status, eureka.status, prometheus.status]
    };
    assert_eq!(statuses().await, [500, 503, 503]);
    for (base, status) in [(&node.consul, 500), (&node.eureka, 503), (&node.rest, 503)] {
        let reply = Client::new(true).send(request("HEAD", &format!("{base}/readyz"), &[], "")).await;
        assert_eq!((reply.status, reply.body.len()), (status, 0), "HEAD over HTTP/2 to {base}");
    }

    adapters.cluster.nodes[1].spawn();
    until("the adapters answer", async || statuses().await == [200; 3]).await;
    let metrics = adapters.native("GET /metrics", "").await;
    let metrics = String::from_utf8_lossy(&metrics.body);
    for protocol in ["consul", "eureka"] {
        assert!(metrics.contains(&format!(r#"protocol="{protocol}",result="ok"}}"#)), "{metrics}");
    }
    assert_eq!(adapters.cluster.nodes[0].stop().await, Some(0));
}

#[tokio::test]
async fn http_adapters_use_the_tls_settings_of_the_client_ports() {
    let pki = Pki::new();
    let flags = pki.flags(1);
    let mut adapters = Adapters::prepare(1, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    adapters.cluster.nodes[0].spawn();
    let (node, client) = (&adapters.nodes[0], pki.client(None));
    for (base, path) in [(&node.consul, "/v1/catalog/services"), (&node.eureka, "/eureka/apps")] {
        let url = format!("{base}{path}");
        until(&url, async || client.get(&url, HTTP1).await.is_ok_and(|reply| reply.status == 200)).await;
        assert_eq!(call(base, &format!("GET {path}"), &[], "").await.json()["code"], "TLS_REQUIRED");
    }
}

#[test]
fn check_validates_the_keys_and_refuses_open_ports() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("root.token"), super::ROOT).expect("written");
    for (text, code, expected) in [
        ("dnsDomain: .SD.example.\ndatacenter: East", 0, "is valid"),
        ("dnsDomain: a..b", 78, "dnsDomain: invalid value"),
        ("datacenter: a.b", 78, "datacenter: invalid value"),
        ("consul: 8500", 78, "expected an IP address and a port"),
        ("eureka: :8761", 78, "eureka 0.0.0.0:8761 would let every machine"),
        ("consul: :8500", 78, "consul 0.0.0.0:8500 would let every machine"),
        ("consul: :8500\ndns: :8600\nopenTo: [10.0.0.0/8]", 0, "is valid"),
        ("consul: :8500\nrootTokenFile: root.token", 0, "0.0.0.0:8500 accepts tokens in plain text"),
        ("dns: :8600", 78, "dns 0.0.0.0:8600 would let every machine"),
        ("dns: localhost:8600\nrootTokenFile: root.token", 0, "resolves no service"),
    ] {
        let file = dir.path().join("node.yaml");
        std::fs::write(&file, text).expect("written");
        let output = Command::new(env!("CARGO_BIN_EXE_registry-node")).arg("check").arg(&file).output();
        let output = output.expect("the binary runs");
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && printed.contains(expected), "{text}: {printed}");
    }
}
