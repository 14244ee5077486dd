//! TCP listeners and TLS passthrough.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use testkit::pki::{self, Pki};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore};

use crate::balancer::{Balancer, eventually};
use crate::client::{Client, TIMEOUT};
use crate::registry::Registry;
use crate::scripted::ScriptedBackend;
use crate::tls_backend::TlsBackend;
use crate::{listeners, pauses, site};

/// Registers a server of the service `db` that sends `id` in a line, echoes its input, and ends with `bye`.
async fn server(registry: &Registry, id: &'static str, tags: &[&str]) -> ScriptedBackend {
    let server = ScriptedBackend::start(move |mut connection| async move {
        connection.send(format!("{id}\n")).await;
        let (mut from, mut to) = connection.stream.get_mut().split();
        let _ = tokio::io::copy(&mut from, &mut to).await;
        connection.send("bye").await;
    })
    .await;
    tag(registry, id, &server, tags);
    server
}

fn tag(registry: &Registry, id: &str, server: &ScriptedBackend, tags: &[&str]) {
    registry.register_as(id, &server.url, &json!({"service": "db", "tags": tags}));
}

async fn balancer(registry: &Registry, settings: &str, up: &[&str]) -> Balancer {
    let lb = site::balancer_in(tempfile::tempdir().unwrap(), registry, settings).await;
    for id in up {
        site::wait_until_up(&lb, id).await;
    }
    lb
}

/// Connects without sending anything, and returns the server's first line. It is empty if the connection is closed.
async fn greeted(address: SocketAddr) -> (BufReader<TcpStream>, String) {
    let (mut stream, mut line) = (BufReader::new(TcpStream::connect(address).await.unwrap()), String::new());
    tokio::time::timeout(TIMEOUT, stream.read_line(&mut line)).await.unwrap().unwrap();
    (stream, line.trim_end().to_owned())
}

async fn rest(stream: &mut (impl AsyncReadExt + Unpin)) -> Vec<u8> {
    let mut bytes = Vec::new();
    tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut bytes)).await.unwrap().unwrap();
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn server_may_speak_first_and_respond_after_a_half_close() {
    let registry = Registry::start().await;
    let _server = server(&registry, "one", &[]).await;
    let settings =
        "listeners: [{ address: '127.0.0.1:0', tcp: { service: db } }, { address: '127.0.0.1:0' }]";
    let lb = balancer(&registry, settings, &["one"]).await;
    let mut rng = fastrand::Rng::with_seed(1);
    for len in [5, 3 << 20] {
        let (mut stream, greeting) = greeted(lb.http).await;
        assert_eq!(greeting, "one");
        let mut data = vec![0; len];
        rng.fill(&mut data);
        let (mut from, mut to) = stream.get_mut().split();
        let send = async { to.write_all(&data).await.and(to.shutdown().await).unwrap() };
        let ((), echoed) = tokio::join!(send, rest(&mut from));
        assert!(echoed == [&data[..], b"bye"].concat(), "{len} bytes came back as {}", echoed.len());
    }
    let line = site::logged(&lb, "protocol", "TCP").await;
    assert_eq!(
        json!([line["route"], line["endpoint"], line["bytes_in"], line["bytes_out"], line["reason"]]),
        json!(["tcp://127.0.0.1:0", "one", 5, 12, null])
    );
    eventually("the bytes are counted", async || {
        lb.metric("balancer_tcp_received_bytes_total").await == f64::from(5 + (3 << 20))
    })
    .await;
    // Without routes, HTTP requests go to all services but those of TCP listeners.
    assert_eq!(
        crate::client::get(lb.listeners[1], "/").await.unwrap().text(),
        "No healthy backend available"
    );
    assert_eq!(site::admin(&lb, "/v1/explain?method=TCP&host=:0").await["picked"], "one");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_go_to_the_least_used_instance_and_only_connects_are_retried() {
    let registry = Registry::start().await;
    let (one, _two) = (server(&registry, "one", &[]).await, server(&registry, "two", &[]).await);
    let lb =
        balancer(&registry, "listeners: [{ address: '127.0.0.1:0', tcp: { service: db } }]", &["one", "two"])
            .await;
    let mut open = vec![greeted(lb.http).await, greeted(lb.http).await];
    open.retain(|(_, name)| name == "one");
    for _ in 0..3 {
        eventually("two is idle", async || lb.endpoint("two", "in_flight").await == 0).await;
        assert_eq!(greeted(lb.http).await.1, "two");
    }
    drop(one);
    assert_eq!(rest(&mut open[0].0).await, b"");
    drop(open);
    for _ in 0..4 {
        assert_eq!(greeted(lb.http).await.1, "two");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_closes_the_connections_of_the_former_primary() {
    let registry = Registry::start().await;
    let (one, two) =
        (server(&registry, "one", &["primary"]).await, server(&registry, "two", &["replica"]).await);
    let settings = "listeners:
- { address: '127.0.0.1:0', tcp: { service: db, tag: primary } }
- { address: '127.0.0.1:0', tcp: { service: db, tag: primary, onRemoval: drain } }";
    let lb = balancer(&registry, settings, &["one", "two"]).await;
    let (mut closing, mut lasting) = (greeted(lb.listeners[0]).await, greeted(lb.listeners[1]).await);
    assert_eq!([&closing.1, &lasting.1], ["one", "one"]);
    tag(&registry, "two", &two, &["primary"]);
    tag(&registry, "one", &one, &["replica"]);
    assert_eq!(rest(&mut closing.0).await, b"");
    assert_eq!(site::logged(&lb, "reason", "removed").await["endpoint"], "one");
    assert_eq!(greeted(lb.http).await.1, "two");
    lasting.0.shutdown().await.unwrap();
    assert_eq!(rest(&mut lasting.0).await, b"bye");
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_without_a_tag_outlasts_its_registration_unless_the_listener_closes_it() {
    let registry = Registry::start().await;
    let _one = server(&registry, "one", &[]).await;
    let settings = "reconnectAfter: 1h
listeners:
- { address: '127.0.0.1:0', tcp: { service: db, onRemoval: close } }
- { address: '127.0.0.1:0', tcp: { service: db } }";
    let lb = balancer(&registry, settings, &["one"]).await;
    let (mut closing, mut lasting) = (greeted(lb.listeners[0]).await, greeted(lb.listeners[1]).await);
    registry.deregister("one");
    assert_eq!(rest(&mut closing.0).await, b"");
    lasting.0.shutdown().await.unwrap();
    assert_eq!(rest(&mut lasting.0).await, b"bye");
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_holds_up_a_drain_and_a_pause_until_it_is_ended() {
    let registry = Registry::start().await;
    let (one, settings) = (
        server(&registry, "one", &[]).await,
        "listeners: [{ address: '127.0.0.1:0', tcp: { service: db } }]",
    );
    let lb = balancer(&registry, settings, &["one"]).await;
    let open = greeted(lb.http).await;
    assert_eq!(
        pauses::set(&registry, "db", pauses::paused(60_000)).await.as_deref(),
        Some("PENDING: 1 request in flight")
    );
    let held = tokio::spawn(greeted(lb.http));
    pauses::wait_for_held(&lb, 1).await;
    drop(open);
    eventually("the pause holds", async || pauses::problem(&registry, "db").is_none()).await;
    pauses::set(&registry, "db", None).await;
    let _open = held.await.unwrap();

    registry.register_as("one", &one.url, &json!({"service": "db", "status": "DRAINING"}));
    let is_obstacle = async || {
        registry.deploys().roster().obstacles.get("one").is_some_and(|why| why.contains("1 request"))
    };
    eventually("the connection is an obstacle", is_obstacle).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timeouts_lists_and_networks_apply() {
    let registry = Registry::start().await;
    let one = server(&registry, "one", &[]).await;
    registry.register_as("far", "http://127.0.0.2:1", &json!({"service": "far"}));
    let settings = "reconnectAfter: 100ms
upstreamNetworks: [127.0.0.1]
policies: { local: { allow: 127.0.0.1 } }
listeners:
- { address: '127.0.0.1:0', tcp: { service: db, policy: local } }
- { address: '127.0.0.1:0', tcp: { service: db, idleTimeout: 100ms } }
- { address: '127.0.0.1:0', tcp: { service: far } }";
    let lb = balancer(&registry, settings, &["one"]).await;
    let stranger = TcpSocket::new_v4().unwrap();
    stranger.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    assert_eq!(rest(&mut stranger.connect(lb.http).await.unwrap()).await, b"");
    assert_eq!(rest(&mut greeted(lb.listeners[1]).await.0).await, b"");
    assert_eq!(
        (&*greeted(lb.listeners[2]).await.1, lb.endpoint("far", "state").await),
        ("", json!("unusable"))
    );
    let (mut open, greeting) = greeted(lb.http).await;
    registry.register_as("one", &one.url, &json!({"service": "db", "status": "DRAINING"}));
    assert_eq!(greeting, "one");
    assert!(tokio::time::timeout(TIMEOUT, open.read_u8()).await.unwrap().is_err());
    for (reason, status) in [("denied", 403), ("idle", 200), ("no_endpoint", 503), ("drained", 200)] {
        assert_eq!(site::logged(&lb, "reason", reason).await["status"], status);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn passthrough_shares_a_port_with_https() {
    let (dir, pki) = (tempfile::tempdir().unwrap(), Pki::new());
    let own = listeners::certificate(dir.path(), "shop.example");
    let vault = TlsBackend::start(pki::server(
        pki.issue_for("vault", &["a.vault.example"]),
        None,
        &[flux_tls::HTTP1],
    ))
    .await;
    let settings = "routes: [{ service: web }]
listeners:
- address: 127.0.0.1:0
  tls: { certificates: [{ cert: shop.example.pem, key: shop.example.key }] }
  passthrough: [{ sni: '*.Vault.example', service: vault }]";
    let (registry, _backend, lb) = site::start_in(dir, settings).await;
    registry.register_as("vault", &vault.url(), &json!({"service": "vault"}));
    site::wait_until_up(&lb, "vault").await;
    let ca = std::fs::read_to_string(pki.ca()).unwrap();
    for (name, trusted, instance, scheme) in
        [("a.vault.example", &ca, "tls", ""), ("shop.example", &own, "b0", "https")]
    {
        let stream = listeners::connect(lb.http, name, trusted).await.unwrap();
        let response = Client::over(stream).await.unwrap().get("/").await.unwrap();
        assert_eq!([response.header("x-instance"), response.echoed("x-forwarded-proto")], [instance, scheme]);
    }
    let line = site::logged(&lb, "protocol", "TLS").await;
    assert_eq!([&line["host"], &line["route"]], ["a.vault.example", "tls://*.vault.example:0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn fragmented_hello_follows_the_proxy_header_and_is_replayed_unchanged() {
    let registry = Registry::start().await;
    let _server = server(&registry, "one", &[]).await;
    let settings = "headerTimeout: 2s
listeners:
- { address: '127.0.0.1:0', proxyProtocol: true, passthrough: [{ sni: db.example, service: db, sendProxyProtocol: true }] }";
    let lb = balancer(&registry, settings, &["one"]).await;
    let hello = |name: &'static str| {
        let builder = ClientConfig::builder_with_provider(Arc::new(flux_tls::provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = Arc::new(builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth());
        let mut bytes = Vec::new();
        ClientConnection::new(config, name.try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
        bytes[5..]
            .chunks(50)
            .flat_map(|part| [&[22, 3, 1, 0, part.len() as u8], part].concat())
            .collect::<Vec<u8>>()
    };
    let connect = async |bytes: &[u8]| {
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 443\r\n").await.unwrap();
        for packet in bytes.chunks(37) {
            stream.write_all(packet).await.unwrap();
            tokio::task::yield_now().await;
        }
        stream
    };
    let (mut stalled, sent) = (connect(&hello("db.example")[..60]).await, hello("db.example"));
    let mut stream = connect(&sent).await;
    stream.shutdown().await.unwrap();
    let received = rest(&mut stream).await;
    let header = ppp::v2::Header::try_from(&received[4..]).unwrap();
    let ppp::v2::Addresses::IPv4(addresses) = header.addresses else { panic!("{header:?}") };
    assert_eq!((addresses.source_address.octets(), addresses.source_port), ([192, 0, 2, 7], 4000));
    assert_eq!(received[4 + header.len()..], [&sent[..], b"bye"].concat());
    let is_counted = async || lb.metric("balancer_tcp_received_bytes_total").await == sent.len() as f64;
    eventually("the ClientHello is counted", is_counted).await;
    assert_eq!(rest(&mut connect(&hello("other.example")).await).await, b"");
    assert_eq!(rest(&mut stalled).await, b"");
    site::logged(&lb, "why", "handshake timed out").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn passed_through_host_is_refused_on_a_connection_for_another_name() {
    let dir = tempfile::tempdir().unwrap();
    let own = listeners::certificate(dir.path(), "*.shop.example");
    let settings = "listeners:
- address: 127.0.0.1:0
  tls: { certificates: [{ cert: '*.shop.example.pem', key: '*.shop.example.key' }] }
  passthrough: [{ sni: vault.shop.example, service: vault }]
- address: 127.0.0.2:0
  tls: { certificates: [{ cert: '*.shop.example.pem', key: '*.shop.example.key' }] }";
    let report = site::check(dir.path(), settings).unwrap();
    let (_registry, _backend, lb) = site::start_in(dir, settings).await;
    for (listener, host, status) in
        [(0, "a.shop.example", 200), (0, "Vault.shop.example.:443", 421), (1, "vault.shop.example", 200)]
    {
        let connect =
            async || listeners::connect(lb.listeners[listener], "www.shop.example", &own).await.unwrap();
        let request = || testkit::http::request("GET", &format!("https://{host}/"), &[("host", host)], "");
        let http1 = Client::over(connect().await).await.unwrap().send(request()).await.unwrap();
        let http2 = crate::http2::over(connect().await).await.send_request(request()).await.unwrap();
        assert_eq!([http1.status, http2.status().as_u16()], [status; 2], "{host}");
        assert_eq!(http1.header("connection") == "close", status == 421);
    }
    assert!(report.contains("vault.shop.example overlaps the certificate for *.shop.example"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn hello_of_tls_1_0_is_passed_through() {
    let registry = Registry::start().await;
    let _server = server(&registry, "one", &[]).await;
    let settings = "listeners: [{ address: '127.0.0.1:0', passthrough: [{ sni: db.example, service: db }] }]";
    let lb = balancer(&registry, settings, &["one"]).await;
    let vector = |start: &[u8], body: &[u8]| [start, &(body.len() as u16).to_be_bytes(), body].concat();
    let name = vector(&[0, 0], &vector(&[], &vector(&[0], b"db.example")));
    let fixed = [&[3, 1][..], &[7; 32], &[0, 0, 2, 0, 0x2f, 1, 0]].concat();
    for names in [1, 2] {
        let hello = vector(&[22, 3, 1], &vector(&[1, 0], &vector(&fixed, &name.repeat(names))));
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        stream.write_all(&hello).await.unwrap();
        stream.shutdown().await.unwrap();
        let expected = if names == 1 { [b"one\n", &hello[..], b"bye"].concat() } else { Vec::new() };
        assert_eq!(rest(&mut stream).await, expected);
    }
}

#[test]
fn check_shows_and_validates_the_listeners() {
    let dir = tempfile::tempdir().unwrap();
    let listener = |keys: &str| format!("listeners: [{{ address: '127.0.0.1:0', {keys} }}]");
    let report = site::check(dir.path(), &listener("tcp: { service: db, tag: primary }")).unwrap();
    assert!(report.contains("listen    tcp://127.0.0.1:0"), "{report}");
    assert!(
        report.contains(
            "tcp://127.0.0.1:0 -> db with tag primary, least_connections, idle 1day, closed on removal"
        ),
        "{report}"
    );
    let sso = "policies: { sso: { forwardAuth: { service: a, path: / } } }\n".to_owned();
    site::assert_refused(
        dir.path(),
        &[
            (&listener("tcp: { service: a }, passthrough: [{ sni: a, service: a }]"), "cannot be combined"),
            (&listener("tcp: { service: a, sni: a }"), "use passthrough"),
            (&listener("passthrough: [{ service: a }]"), "needs sni"),
            (&listener("passthrough: [{ sni: a, service: a }, { sni: A, service: b }]"), "has a twice"),
            (&listener("tcp: { service: a, policy: absent }"), "unknown policy \"absent\""),
            (&(sso + &listener("tcp: { service: a, policy: sso }")), "needs HTTP"),
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_is_passed_on_and_a_half_closed_connection_lasts() {
    let registry = Registry::start().await;
    let (sender, mut accepted) = tokio::sync::mpsc::channel(4);
    let server = ScriptedBackend::start(move |mut connection| {
        let sender = sender.clone();
        async move {
            // Health checks send nothing.
            if connection.stream.read_u8().await.is_ok() {
                sender.send(connection.stream.into_inner()).await.unwrap();
            }
        }
    })
    .await;
    tag(&registry, "one", &server, &[]);
    let settings = "bodyIdleTimeout: 50ms\nlisteners: [{ address: '127.0.0.1:0', tcp: { service: db } }]";
    let lb = balancer(&registry, settings, &["one"]).await;
    let mut connect = async || {
        let mut client = TcpStream::connect(lb.http).await.unwrap();
        client.write_u8(1).await.unwrap();
        [client, accepted.recv().await.unwrap()]
    };
    for first_side in [0, 1] {
        let mut ends = connect().await;
        ends.rotate_left(first_side);
        let [mut closing, mut other] = ends;
        closing.shutdown().await.unwrap();
        assert_eq!(rest(&mut other).await, b"");
        tokio::time::sleep(Duration::from_millis(300)).await;
        other.write_all(b"late").await.unwrap();
        drop(other);
        assert_eq!(rest(&mut closing).await, b"late");

        let mut ends = connect().await;
        ends.rotate_left(first_side);
        let [resetting, mut other] = ends;
        socket2::SockRef::from(&resetting).set_linger(Some(Duration::ZERO)).unwrap();
        drop(resetting);
        assert_eq!(other.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
}
