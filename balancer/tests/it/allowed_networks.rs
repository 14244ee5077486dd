//! `upstreamNetworks`. The forbidden addresses are loopback listeners of these tests.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};

use serde_json::json;

use crate::backend::{Backend, unique_address};
use crate::balancer::{Balancer, eventually};
use crate::client;
use crate::name_server::NameServer;
use crate::registry::Registry;

#[tokio::test(flavor = "multi_thread")]
async fn no_connection_is_made_to_an_address_outside_the_list() {
    let (registry, names, backend) =
        (Registry::start().await, NameServer::start().await, Backend::start("b"));
    let (good, port) = (backend.address.ip(), backend.address.port());
    let bad = unique_address().ip();
    let forbidden = [port, 0].map(|port| TcpListener::bind(SocketAddr::new(bad, port)).unwrap());
    let health_port = forbidden[1].local_addr().unwrap().port().to_string();
    for (name, addresses) in
        [("bad.test", &[bad][..]), ("mixed.test", &[bad, good]), ("moving.test", &[good])]
    {
        names.set(name, addresses, 1);
    }
    let mapped = |ip: IpAddr| format!("[::ffff:{ip}]");
    let cases = [
        ("literal", bad.to_string(), json!({}), "unusable"),
        ("mapped", mapped(bad), json!({}), "unusable"),
        ("name", "bad.test".into(), json!({}), "failing"),
        ("name-h2", "bad.test".into(), json!({"protocol": "grpc"}), "failing"),
        ("name-port", "bad.test".into(), json!({"health-check-port": health_port}), "failing"),
        ("mixed", "mixed.test".into(), json!({}), "up"),
        ("moving", "moving.test".into(), json!({}), "up"),
        ("override", good.to_string(), json!({"health-check-host": format!("{bad}:{port}")}), "up"),
    ];
    let mut config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\nnameServers: '{}'\nupstreamNetworks: [{good}]\nroutes:
  - {{ name: copied, match: {{ path: /copied }}, service: override, mirror: {{ service: name }} }}\n",
        registry.url(),
        names.address
    );
    for (id, host, metadata, _) in &cases {
        registry.register_as(
            id,
            &format!("http://{host}:{port}"),
            &json!({"service": id, "metadata": metadata}),
        );
        config += &format!("  - {{ match: {{ path: /{id} }}, service: {id} }}\n");
    }
    let lb = Balancer::spawn(&[], &config).await;
    let reason = format!("the address {bad} is outside upstreamNetworks");
    let expect = async |id: &str, state: &str| {
        eventually(&format!("{id} is {state}"), async || {
            lb.endpoint(id, "state").await == state
                && (state == "up" || lb.endpoint(id, "why").await.as_str().unwrap().contains(&reason))
        })
        .await;
        let response = client::get(lb.http, &format!("/{id}")).await.unwrap();
        let status = [("up", 200), ("failing", 502), ("unusable", 503)]
            .iter()
            .find(|(name, _)| *name == state)
            .unwrap()
            .1;
        assert_eq!(response.status, status, "{id}: {}", response.text());
    };
    for (id, _, _, state) in &cases {
        expect(id, state).await;
    }
    assert_eq!(client::get(lb.http, "/copied").await.unwrap().status, 200);
    eventually("the mirror fails", async || {
        lb.metric("balancer_mirrored_total{result=\"failed\"}").await == 1.0
    })
    .await;
    names.set("moving.test", &[bad], 1);
    expect("moving", "failing").await;

    for listener in forbidden {
        listener.set_nonblocking(true).unwrap();
        assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    }
}
