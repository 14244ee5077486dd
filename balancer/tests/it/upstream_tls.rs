//! TLS and mutual TLS to `https` instances.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use flux_tls::rustls::ServerConfig;
use flux_tls::rustls::sign::SingleCertAndKey;
use flux_tls::{Identity, KeyFiles, issue};
use futures_util::{SinkExt, StreamExt};
use http::Method;
use serde_json::{Value, json};
use testkit::pki::{Pki, server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::tungstenite::Message;
use tokio_util::task::AbortOnDropHandle;

use crate::backend::Backend;
use crate::balancer::{Balancer, command, eventually};
use crate::client::{self, Client};
use crate::http2;
use crate::registry::Registry;
use crate::tls_backend::{TlsBackend, replace};

/// Starts a balancer with one worker, so that it has one connection pool.
async fn start(registry: &Registry, settings: &str) -> Balancer {
    Balancer::spawn(&[], &config(registry, settings)).await
}

fn config(registry: &Registry, settings: &str) -> String {
    format!("port: 0\nhost: 127.0.0.1\nworkers: 1\nserviceRegistryURL: {}\n{settings}", registry.url())
}

fn identity_keys(files: &KeyFiles) -> String {
    format!("certFile: {:?}, keyFile: {:?}", files.cert, files.key)
}

/// Returns what the backend knows about the connection of a request for `path`.
async fn connection(lb: &Balancer, path: &str) -> Value {
    client::get(lb.http, path).await.unwrap().json()
}

async fn wait_for_reason(lb: &Balancer, id: &str, state: &str, reason: &str) {
    eventually(&format!("{id} is {state}: {reason}"), async || {
        lb.endpoint(id, "state").await == state
            && lb.endpoint(id, "why").await.as_str().unwrap().contains(reason)
    })
    .await;
}

/// A server that sends `response` to every request but a health check, and closes without `close_notify` if `closes`. It
/// presents `identity` even if that has expired.
async fn raw_server(
    identity: &KeyFiles,
    response: &'static str,
    closes: bool,
) -> (String, AbortOnDropHandle<()>) {
    let config = ServerConfig::builder_with_provider(Arc::new(flux_tls::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(Identity::load(identity).unwrap().key)));
    let (acceptor, listener) =
        (TlsAcceptor::from(Arc::new(config)), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let url = format!("https://{}", listener.local_addr().unwrap());
    let task = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handshake = acceptor.accept(stream);
            tokio::spawn(async move {
                let (mut stream, mut request) = (handshake.await.ok()?, [0; 4096]);
                while stream.read(&mut request).await.ok()? > 0 {
                    let is_check = request.starts_with(b"GET /health ");
                    let response =
                        if is_check { "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n" } else { response };
                    stream.write_all(response.as_bytes()).await.ok()?;
                    if closes {
                        break;
                    }
                }
                Some(())
            });
        }
    });
    (url, AbortOnDropHandle::new(task))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_protocol_works_over_mutual_tls() {
    let (pki, registry) = (Pki::new(), Registry::start().await);
    let (backend, shadow) = (
        TlsBackend::start(pki.server("main", Some(&pki))).await,
        TlsBackend::start(pki.server("shadow", Some(&pki))).await,
    );
    for (id, metadata) in [
        ("grpc", json!({"protocol": "grpc"})),
        ("h2", json!({"protocol": "h2c"})),
        ("tcp", json!({"health-check": "tcp"})),
        ("web", json!({})),
    ] {
        registry.register_as(id, &backend.url(), &json!({"service": id, "metadata": metadata}));
    }
    registry.register_as("shadow", &shadow.url(), &json!({"service": "shadow"}));
    let settings = format!(
        "upstreamTls: {{ caFile: {:?}, {} }}
routes:
  - {{ match: {{ path: /h2 }}, service: h2, rewrite: {{ stripPrefix: true }} }}
  - {{ match: {{ path: /grpc.health.v1.Health }}, service: grpc }}
  - {{ match: {{ path: /tcp }}, service: tcp }}
  - {{ match: {{ path: /copied }}, service: web, mirror: {{ service: shadow }} }}
  - {{ service: web }}
",
        pki.ca(),
        identity_keys(&pki.issue_for("lb", &[]))
    );
    let lb = start(&registry, &settings).await;
    for id in ["grpc", "h2", "shadow", "tcp", "web"] {
        wait_for_reason(&lb, id, "up", "probe passed").await;
    }

    for (path, alpn, scheme) in [("/tls", "http/1.1", Value::Null), ("/h2/tls", "h2", "https".into())] {
        let first = connection(&lb, path).await;
        assert_eq!(
            (&first["alpn"], &first["scheme"], &first["client"]),
            (&alpn.into(), &scheme, &"CN=lb".into())
        );
        assert_eq!(connection(&lb, path).await["peer"], first["peer"], "{path} reuses its connection");
    }

    // These bodies are larger than the socket buffers.
    let body: &str = "x".repeat(6 << 20).leak();
    for path in ["/upload", "/h2/upload"] {
        assert_eq!(
            client::post(lb.http, path, body).await.unwrap().json()["body_bytes"],
            body.len(),
            "{path}"
        );
    }
    assert_eq!(client::get(lb.http, "/big").await.unwrap().body.len(), 8 << 20);
    let mut sender = http2::connect(lb.http).await;
    assert_eq!(
        http2::send(&mut sender, Method::POST, "/upload", body).await.json()["body_bytes"],
        body.len()
    );

    let channel =
        tonic::transport::Endpoint::from_shared(format!("http://{}", lb.http)).unwrap().connect().await;
    let mut health = tonic_health::pb::health_client::HealthClient::new(channel.unwrap());
    let response = health.check(tonic_health::pb::HealthCheckRequest::default()).await.unwrap();
    assert_eq!(
        response.into_inner().status(),
        tonic_health::pb::health_check_response::ServingStatus::Serving
    );

    let (mut socket, _) = tokio_tungstenite::connect_async(format!("ws://{}/ws", lb.http)).await.unwrap();
    for text in ["hello".to_owned(), "y".repeat(1 << 20)] {
        socket.send(Message::text(text.clone())).await.unwrap();
        assert!(socket.next().await.unwrap().unwrap() == Message::text(text));
    }

    assert_eq!(client::post(lb.http, "/copied", "body").await.unwrap().status, 200);
    eventually("the mirror responds", async || {
        lb.metric("balancer_mirrored_total{result=\"answered\"}").await == 1.0
    })
    .await;
    assert_eq!(shadow.requests(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_verification_is_the_endpoints_reason_and_no_request_is_sent() {
    let (pki, foreign_pki, registry) = (Pki::new(), Pki::new(), Registry::start().await);
    let foreign = TlsBackend::start(foreign_pki.server("foreign", None)).await;
    let misnamed = TlsBackend::start(server(pki.issue_for("misnamed", &["other.test"]), None, &[])).await;
    let mutual = TlsBackend::start(pki.server("mutual", Some(&pki))).await;
    let without_alpn = TlsBackend::start(server(pki.issue_for("old", &["127.0.0.1"]), None, &[])).await;
    let plain = Backend::start("plain");
    let expired = pki.issue(&issue::Request {
        hosts: vec!["127.0.0.1".into()],
        lifetime: Duration::from_secs(60),
        issued_at: SystemTime::now() - Duration::from_secs(600),
        ..issue::Request::new("expired")
    });
    let (expired, _server) = raw_server(&expired, "", true).await;
    let health_port = json!({"health-check-port": without_alpn.address.port().to_string()});
    let cases = [
        ("foreign", foreign.url(), json!({}), "not signed by a trusted CA"),
        ("foreign-tcp", foreign.url(), json!({"health-check": "tcp"}), "not signed by a trusted CA"),
        ("foreign-port", foreign.url(), health_port, "not signed by a trusted CA"),
        // This override changes only the Host header of the check.
        (
            "misnamed",
            misnamed.url(),
            json!({"health-check-host": "other.test"}),
            "valid for other.test, not for 127.0.0.1",
        ),
        ("expired", expired, json!({}), "expired at"),
        ("mutual", mutual.url(), json!({}), "requires a client certificate"),
        ("mutual-tcp", mutual.url(), json!({"health-check": "tcp"}), "requires a client certificate"),
        ("mutual-grpc", mutual.url(), json!({"protocol": "grpc"}), "requires a client certificate"),
        ("no-h2", without_alpn.url(), json!({"protocol": "h2c"}), "does not offer HTTP/2"),
        ("plain", format!("https://{}", plain.address), json!({}), "TLS"),
        (
            "scheme",
            without_alpn.url(),
            json!({"health-check-scheme": "http"}),
            "together with health-check-port",
        ),
    ];
    let mut settings = format!("upstreamTls: {{ caFile: {:?} }}\nroutes:\n", pki.ca());
    for (id, url, metadata, _) in &cases {
        registry.register_as(id, url, &json!({"service": id, "metadata": metadata}));
        settings += &format!("  - {{ match: {{ path: /{id} }}, service: {id} }}\n");
    }
    let lb = start(&registry, &settings).await;
    for (id, _, _, reason) in &cases {
        wait_for_reason(&lb, id, "failing", reason).await;
    }
    // A failing endpoint is still the last resort of its route.
    for id in ["foreign", "misnamed", "expired", "mutual", "no-h2", "plain"] {
        let response = client::get(lb.http, &format!("/{id}")).await.unwrap();
        assert!(response.status == 502 && !response.text().contains("other.test"), "{id}: {response:?}");
    }
    let backends = [&foreign, &misnamed, &mutual, &without_alpn];
    assert_eq!((backends.map(TlsBackend::requests), plain.requests()), ([0; 4], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn services_at_one_address_keep_their_own_settings() {
    let (pki, other_pki, registry) = (Pki::new(), Pki::new(), Registry::start().await);
    let names = ["a.internal", "b.example", "c.internal"];
    let backend = TlsBackend::start(server(pki.issue_for("shared", &names), Some(&pki), &[])).await;
    let health = Backend::at("health", "127.0.0.1:0".parse().unwrap());
    let plain_check =
        json!({"health-check-port": health.address.port().to_string(), "health-check-scheme": "http"});
    for (id, metadata) in [("a", plain_check), ("b", json!({})), ("c", json!({}))] {
        registry.register_as(id, &backend.url(), &json!({"service": id, "metadata": metadata}));
    }
    let settings = format!(
        "upstreamTls:
  {{ caFile: {:?}, {}, serverName: '{{service}}.internal',
    services: {{ b: {{ {}, serverName: b.example }}, c: {{ caFile: {:?} }} }} }}
routes: [{{ match: {{ path: /a }}, service: a }}, {{ match: {{ path: /b }}, service: b }}, {{ service: c }}]
",
        pki.ca(),
        identity_keys(&pki.issue_for("default", &[])),
        identity_keys(&pki.issue_for("for-b", &[])),
        other_pki.ca()
    );
    let lb = start(&registry, &settings).await;
    lb.wait_for_rotation(&["a", "b"]).await;
    for _ in 0..2 {
        for (path, name, client) in
            [("/a/tls", "a.internal", "CN=default"), ("/b/tls", "b.example", "CN=for-b")]
        {
            let seen = connection(&lb, path).await;
            assert_eq!((&seen["sni"], &seen["client"]), (&name.into(), &client.into()));
        }
        assert_eq!(client::get(lb.http, "/c/tls").await.unwrap().status, 502);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_files_replace_pooled_connections_without_a_restart() {
    let (pki, other_pki, registry) = (Pki::new(), Pki::new(), Registry::start().await);
    let backend = TlsBackend::start(pki.server("backend", Some(&pki))).await;
    registry.register("a", &backend.url());
    let (trusted, identity) = (pki.dir().join("trusted.pem"), pki.dir().join("identity.pem"));
    let install = |name: &str, days: u64| {
        let lifetime = Duration::from_secs(days * 86_400);
        let files = pki.issue(&issue::Request { lifetime, ..issue::Request::new(name) });
        replace(
            &identity,
            [std::fs::read(&files.cert).unwrap(), std::fs::read(&files.key).unwrap()].concat(),
        );
        Identity::load(&files).unwrap().info.not_after.duration_since(UNIX_EPOCH).unwrap().as_secs()
    };
    std::fs::copy(pki.ca(), &trusted).unwrap();
    let first_expiry = install("first", 1);
    let settings =
        format!("upstreamTls: {{ caFile: {trusted:?}, certFile: {identity:?}, keyFile: {identity:?} }}");
    let lb = start(&registry, &settings).await;
    lb.wait_for_rotation(&["a"]).await;
    let series = "balancer_tls_certificate_expiry_timestamp_seconds";
    let has_expiry = async |seconds| {
        lb.metrics().await.contains(&format!("{series}{{certificate={identity:?}}} {seconds}"))
    };
    eventually("the expiry is exported", async || has_expiry(first_expiry).await).await;
    assert!(lb.metrics().await.contains(&format!("{series}{{certificate={trusted:?}}}")));

    // The polling keeps the pooled connection busy, and every request must succeed.
    assert_eq!(connection(&lb, "/tls").await["client"], "CN=first");
    let second_expiry = install("second", 2);
    eventually("the new certificate is used", async || {
        connection(&lb, "/tls").await["client"] == "CN=second"
    })
    .await;
    eventually("the new expiry is exported", async || has_expiry(second_expiry).await).await;

    replace(&trusted, "half of a file");
    eventually("the failure is counted", async || {
        lb.metric("balancer_tls_reloads_total{result=\"failed\"}").await == 1.0
    })
    .await;
    assert_eq!(connection(&lb, "/tls").await["client"], "CN=second");

    replace(&trusted, std::fs::read(other_pki.ca()).unwrap());
    eventually("the old CA is no longer trusted", async || {
        client::get(lb.http, "/tls").await.unwrap().status == 502
    })
    .await;
    wait_for_reason(&lb, "a", "failing", "not signed by a trusted CA").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_system_bundle_is_the_default_and_may_be_missing() {
    let (pki, registry, plain) = (Pki::new(), Registry::start().await, Backend::start("plain"));
    let backend = TlsBackend::start(pki.server("backend", None)).await;
    registry.register("plain", &plain.url());
    registry.register("secure", &backend.url());
    let (dir, bundle) = (tempfile::tempdir().unwrap(), pki.dir().join("system.pem"));
    let mut command = command(dir.path());
    command.env("SSL_CERT_FILE", &bundle);
    let lb = Balancer::spawn_as(command, dir, &[], &config(&registry, "")).await;
    lb.wait_for_rotation(&["plain"]).await;
    wait_for_reason(&lb, "secure", "unusable", "upstreamTls.caFile").await;
    replace(&bundle, std::fs::read(pki.ca()).unwrap());
    lb.wait_for_rotation(&["plain", "secure"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_a_response_is_found_as_without_tls() {
    let (pki, registry) = (Pki::new(), Registry::start().await);
    let (identity, mut servers) = (pki.issue_for("raw", &["127.0.0.1"]), Vec::new());
    let mut settings = format!("upstreamTls: {{ caFile: {:?} }}\nroutes:\n", pki.ca());
    for (id, response, closes) in [
        ("closed", "HTTP/1.1 200 OK\r\n\r\nwhole", true),
        (
            "extra",
            "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nokHTTP/1.1 418 Extra\r\ncontent-length: 0\r\n\r\n",
            false,
        ),
        ("short", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\npart", true),
    ] {
        let (url, server) = raw_server(&identity, response, closes).await;
        registry.register_as(id, &url, &json!({"service": id}));
        settings += &format!("  - {{ match: {{ path: /{id} }}, service: {id} }}\n");
        servers.push(server);
    }
    let lb = start(&registry, &settings).await;
    lb.wait_for_rotation(&["closed", "extra", "short"]).await;
    assert_eq!(client::get(lb.http, "/closed").await.unwrap().text(), "whole");
    assert!(client::get(lb.http, "/short").await.is_err());
    let mut client = Client::connect(lb.http).await.unwrap();
    for _ in 0..3 {
        assert_eq!(client.get("/extra").await.unwrap().text(), "ok");
    }
}
