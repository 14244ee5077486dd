//! Listeners: TLS, the PROXY protocol and multiple addresses.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use http::Method;
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ALL_VERSIONS, ClientConfig, RootCertStore, SupportedProtocolVersion};

use crate::backend::Backend;
use crate::balancer::{Balancer, command, eventually};
use crate::client::{self, Client};
use crate::registry::Registry;

/// Writes `NAME.pem` and `NAME.key` for the host `name`; returns the certificate.
pub fn certificate(dir: &Path, name: &str) -> String {
    let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
    // Replace each file atomically, so that the balancer never reads a partial file.
    for (file, text) in
        [(format!("{name}.key"), made.signing_key.serialize_pem()), (format!("{name}.pem"), made.cert.pem())]
    {
        std::fs::write(dir.join("fresh"), text).unwrap();
        std::fs::rename(dir.join("fresh"), dir.join(file)).unwrap();
    }
    made.cert.pem()
}

/// Connects with the server name `name`, trusting only `certificate`.
pub async fn connect(
    address: SocketAddr,
    name: &str,
    certificate: &str,
) -> std::io::Result<TlsStream<TcpStream>> {
    connect_with(ALL_VERSIONS, &[], address, name, certificate).await
}

/// Like [`connect`], offering the TLS `versions` and the ALPN `protocols`.
async fn connect_with(
    versions: &[&'static SupportedProtocolVersion],
    protocols: &[&[u8]],
    address: SocketAddr,
    name: &str,
    certificate: &str,
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()).unwrap();
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(versions)
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = TcpStream::connect(address).await?;
    connector.connect(ServerName::try_from(name.to_owned()).unwrap(), stream).await
}

/// Starts one backend, and a balancer in `dir` with `listeners`.
async fn system(dir: tempfile::TempDir, listeners: &str) -> (Registry, Backend, Balancer) {
    let registry = Registry::start().await;
    let backend = Backend::start("b0");
    registry.register("b0", &backend.url());
    let config = format!("serviceRegistryURL: {}\nlisteners:\n{listeners}", registry.url());
    let lb = Balancer::spawn_in(dir, &[], &config).await;
    lb.wait_for_rotation(&["b0"]).await;
    (registry, backend, lb)
}

const TLS: &str = "\
- address: 127.0.0.1:0
  tls:
    certificates:
    - {cert: a.example.pem, key: a.example.key}
    - {cert: b.example.pem, key: b.example.key}
- address: 127.0.0.1:0
";

#[tokio::test(flavor = "multi_thread")]
async fn tls_serves_each_host_with_its_own_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = (certificate(dir.path(), "a.example"), certificate(dir.path(), "b.example"));
    let (_registry, _backend, lb) = system(dir, TLS).await;
    for (name, own) in [("a.example", &a), ("b.example", &b)] {
        let stream = connect(lb.http, name, own).await.expect("the host's own certificate should be served");
        let mut client = Client::over(stream).await.unwrap();
        let body = "x".repeat(300_000);
        for _ in 0..3 {
            let answer =
                client.send(client::request(Method::POST, "/", &[("host", name)], &body)).await.unwrap();
            assert_eq!((answer.status, answer.echoed("x-forwarded-proto").as_str()), (200, "https"));
            assert_eq!(answer.json()["body_bytes"].as_u64().unwrap_or(300_000), 300_000);
        }
        assert!(client.get("/big").await.unwrap().body.len() > 100_000);
    }
    connect(lb.http, "b.example", &a).await.expect_err("it must not get the certificate of a.example");
    let plain = client::get(lb.listeners[1], "/").await.unwrap();
    assert_eq!(plain.echoed("x-forwarded-proto"), "http");
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_negotiates_http2_and_enforces_the_minimum_version() {
    let dir = tempfile::tempdir().unwrap();
    let a = certificate(dir.path(), "a.example");
    certificate(dir.path(), "b.example");
    let newest = "\
- address: 127.0.0.1:0
  tls: {minVersion: '1.3', certificates: [{cert: a.example.pem, key: a.example.key}]}
";
    let (_registry, _backend, lb) = system(dir, &format!("{TLS}{newest}")).await;
    let offers: [(&[&[u8]], &[u8]); 3] =
        [(&[b"http/1.1", b"h2"], b"h2"), (&[b"h2"], b"h2"), (&[b"http/1.1"], b"http/1.1")];
    for (protocols, agreed) in offers {
        let stream = connect_with(ALL_VERSIONS, protocols, lb.http, "a.example", &a).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(agreed));
        let answer = match agreed {
            b"h2" => crate::http2::get(&mut crate::http2::over(stream).await, "/").await,
            _ => {
                let mut client = Client::over(stream).await.unwrap();
                client.get("/").await.unwrap()
            }
        };
        assert_eq!((answer.status, answer.echoed("x-forwarded-proto").as_str()), (200, "https"));
    }
    for (listener, version, is_served) in [(0, &TLS12, true), (2, &TLS12, false), (2, &TLS13, true)] {
        let agreed = connect_with(&[version], &[], lb.listeners[listener], "a.example", &a).await;
        assert_eq!(agreed.is_ok(), is_served, "{version:?} at {listener}: {:?}", agreed.err());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_serves_http_1_0_and_half_closed_clients() {
    let dir = tempfile::tempdir().unwrap();
    let a = certificate(dir.path(), "a.example");
    certificate(dir.path(), "b.example");
    let (_registry, _backend, lb) = system(dir, TLS).await;
    for sends_close_notify in [true, false] {
        let mut stream = connect_with(ALL_VERSIONS, &[b"http/1.0"], lb.http, "a.example", &a).await.unwrap();
        stream.write_all(b"GET /slow?ms=500 HTTP/1.0\r\n\r\n").await.unwrap();
        stream.flush().await.unwrap();
        match sends_close_notify {
            true => stream.shutdown().await.unwrap(),
            false => stream.get_mut().0.shutdown().await.unwrap(),
        }
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 200 ") && response.ends_with("b0"), "{response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_carries_upgraded_connections() {
    let dir = tempfile::tempdir().unwrap();
    let a = certificate(dir.path(), "a.example");
    certificate(dir.path(), "b.example");
    let (_registry, _backend, lb) = system(dir, TLS).await;
    let stream = connect(lb.http, "a.example", &a).await.unwrap();
    let (mut socket, _) =
        tokio_tungstenite::client_async("ws://a.example/ws", stream).await.expect("an upgrade");
    for _ in 0..3 {
        use futures_util::{SinkExt, StreamExt};
        socket.send("hello".into()).await.unwrap();
        assert!(socket.next().await.unwrap().unwrap().to_text().unwrap().contains("hello"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_is_reloaded_without_dropping_connections() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    let old = certificate(&path, "a.example");
    certificate(&path, "b.example");
    let (_registry, _backend, lb) = system(dir, TLS).await;
    let mut client = Client::over(connect(lb.http, "a.example", &old).await.unwrap()).await.unwrap();
    assert_eq!(client.get("/").await.unwrap().status, 200);

    std::fs::write(path.join("a.example.pem"), "not a certificate").unwrap();
    eventually("the invalid certificate is logged", async || {
        lb.log().contains("a.example.pem: contains no certificate")
    })
    .await;
    connect(lb.http, "a.example", &old).await.expect("the previous certificate should stay in use");

    let new = certificate(&path, "a.example");
    eventually("the new certificate is served", async || connect(lb.http, "a.example", &new).await.is_ok())
        .await;
    assert_eq!(client.get("/").await.unwrap().status, 200, "the existing connection should still work");
    let counted = |metrics: &str, result: &str| {
        let count = metrics.split(&format!(r#"balancer_tls_reloads_total{{result="{result}"}} "#)).nth(1);
        count.is_some_and(|count| !count.starts_with("0\n"))
    };
    eventually("the failed and the successful reload are counted", async || {
        let metrics = lb.metrics().await;
        counted(&metrics, "failed") && counted(&metrics, "done")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_or_missing_tls_handshake_closes_the_connection() {
    let dir = tempfile::tempdir().unwrap();
    let a = certificate(dir.path(), "a.example");
    certificate(dir.path(), "b.example");
    let (_registry, backend, lb) = system(dir, &format!("{TLS}accessLog: stdout\nheaderTimeout: 3s\n")).await;
    client::raw(lb.http, b"GET / HTTP/1.1\r\nhost: a.example\r\n\r\n").await;
    // Send nothing for longer than `headerTimeout`.
    client::raw(lb.http, b"").await;
    assert_eq!(backend.requests(), 0);
    let counted = r#"balancer_refused_total{reason="handshake"} 2"#;
    eventually("both handshake failures are counted", async || lb.metrics().await.contains(counted)).await;
    eventually("both handshake failures are logged", async || {
        let lines: Vec<serde_json::Value> =
            lb.output().iter().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let is_handshake_failure = |line: &&serde_json::Value| {
            line["reason"] == "handshake" && line["client"] == "127.0.0.1" && line["status"].is_null()
        };
        let whys = lines.iter().filter(is_handshake_failure).filter_map(|line| line["why"].as_str());
        whys.collect::<Vec<_>>().contains(&"handshake timed out")
            && lines.iter().filter(is_handshake_failure).count() == 2
    })
    .await;
    // Requests over TLS are validated as strictly as plaintext ones.
    let mut stream = connect(lb.http, "a.example", &a).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a.example\r\nhost: b.example\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("the connection should end with close_notify");
    assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
}

/// The clients have not sent a TLS handshake or PROXY header, and their timeout is one minute.
#[tokio::test(flavor = "multi_thread")]
async fn sigterm_does_not_wait_for_pending_handshakes() {
    let dir = tempfile::tempdir().unwrap();
    certificate(dir.path(), "a.example");
    certificate(dir.path(), "b.example");
    let registry = Registry::start().await;
    let config = format!(
        "serviceRegistryURL: {}\nheaderTimeout: 1m\ndrainGrace: 1m\nlisteners:\n{TLS}- {{address: '127.0.0.1:0', proxyProtocol: true}}\n",
        registry.url()
    );
    let mut lb = Balancer::spawn_in(dir, &[], &config).await;
    let _silent = [
        TcpStream::connect(lb.listeners[0]).await.unwrap(),
        TcpStream::connect(lb.listeners[2]).await.unwrap(),
    ];
    eventually("both connections are accepted", async || {
        lb.metrics().await.contains("balancer_downstream_connections 2\n")
    })
    .await;
    lb.signal(Signal::SIGTERM);
    assert_eq!(lb.exited().await.code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn reload_can_enable_tls_on_an_existing_listener() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    let a = certificate(&path, "a.example");
    let (registry, _backend, lb) = system(dir, "- address: 127.0.0.1:0\n").await;
    let mut plain = Client::connect(lb.http).await.unwrap();
    assert_eq!(plain.get("/").await.unwrap().status, 200);
    let tls = "- address: 127.0.0.1:0\n  tls: {certificates: [{cert: a.example.pem, key: a.example.key}]}\n";
    let config = format!("serviceRegistryURL: {}\nlisteners:\n{tls}", registry.url());
    std::fs::write(path.join("config.yaml"), config).unwrap();
    eventually("the listener serves TLS", async || connect(lb.http, "a.example", &a).await.is_ok()).await;
    let mut secure = Client::over(connect(lb.http, "a.example", &a).await.unwrap()).await.unwrap();
    assert_eq!(secure.get("/").await.unwrap().echoed("x-forwarded-proto"), "https");
    assert_eq!(plain.get("/").await.unwrap().status, 200, "the existing connection should still work");
    // The certificate files are now watched too.
    let new = certificate(&path, "a.example");
    eventually("the new certificate is served", async || connect(lb.http, "a.example", &new).await.is_ok())
        .await;
}

#[test]
fn check_reads_the_certificates() {
    let dir = tempfile::tempdir().unwrap();
    certificate(dir.path(), "a.example");
    std::fs::write(dir.path().join("c.yaml"), format!("listeners:\n{TLS}")).unwrap();
    let run = || {
        let out = command(dir.path()).args(["check", "c.yaml"]).output().unwrap();
        (out.status.code(), String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned())
    };
    let (code, text) = run();
    assert_eq!(code, Some(78), "{text}");
    assert!(text.contains("cannot set up TLS on 127.0.0.1:0: b.example.pem: cannot read"), "{text}");
    certificate(dir.path(), "b.example");
    let (code, text) = run();
    assert!(code == Some(0) && text.contains("https://127.0.0.1:0 http://127.0.0.1:0"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_protocol_header_sets_the_client_address() {
    let listeners = "\
- {address: '127.0.0.1:0', proxyProtocol: true}
- {address: '127.0.0.1:0', proxyProtocol: true, proxyProtocolFrom: [192.0.2.1]}
headerTimeout: 3s
";
    let (_registry, backend, lb) = system(tempfile::tempdir().unwrap(), listeners).await;
    let mut header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c".to_vec();
    header.extend([203, 0, 113, 9, 10, 0, 0, 1, 1, 0, 0, 80]);
    let get = b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let answer = client::raw(lb.http, &[&header[..], get].concat()).await;
    assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains("203.0.113.9"), "{answer}");
    let unix = [&header[..13], b"\x31\0\xd8", &[0; 216]].concat();
    for (header, client) in
        [(&b"PROXY TCP4 203.0.113.8 10.0.0.1 1 80\r\n"[..], "203.0.113.8"), (&unix, "127.0.0.1")]
    {
        let answer = client::raw(lb.http, &[header, get].concat()).await;
        assert!(answer.contains(&format!(r#"["x-forwarded-for","{client}"]"#)), "{answer}");
    }
    let seen = backend.requests();
    assert_eq!(client::raw(lb.http, get).await, "", "without a header");
    assert_eq!(client::raw(lb.http, &header[..20]).await, "", "with a truncated header");
    assert_eq!(
        client::raw(lb.listeners[1], &[&header[..], get].concat()).await,
        "",
        "from an untrusted address"
    );
    assert_eq!(backend.requests(), seen);
}
