//! A certificate authority for tests, and a TLS client that presents whatever certificate it is given.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use flux_tls::issue::{Authority, CA_LIFETIME, Overwrite, Request as Order};
use flux_tls::rustls::{ClientConfig, sign::SingleCertAndKey};
use flux_tls::{CertificateInfo, H2, HTTP1, Identity, KeyFiles, Roots};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::node::{TEST_TIMEOUT, host};
use super::wire::Reply;

/// A CA in a temporary directory.
pub struct Pki {
    dir: TempDir,
    authority: Authority,
}

impl Pki {
    pub fn new() -> Pki {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Pki { authority: Authority::create(dir.path(), CA_LIFETIME).expect("a CA"), dir }
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn ca(&self) -> PathBuf {
        self.dir().join("ca.pem")
    }

    /// Writes a certificate to this CA's directory, replacing one of the same name.
    pub fn issue(&self, order: &Order) -> KeyFiles {
        self.issue_into(self.dir(), order)
    }

    pub fn issue_into(&self, dir: &Path, order: &Order) -> KeyFiles {
        self.authority.issue(order).expect("a valid request").write(dir, Overwrite::Replace).expect("written")
    }

    /// Issues the certificate of node `id`, and returns the flags for mutual TLS.
    pub fn flags(&self, id: u64) -> Vec<String> {
        let KeyFiles { cert, key } = self.issue(&node(id));
        let flags = [("--tls-cert", cert), ("--tls-key", key), ("--tls-ca", self.ca())];
        flags.iter().map(|(flag, path)| format!("{flag}={}", path.display())).collect()
    }

    /// Returns a client that trusts this CA.
    pub fn client(&self, identity: Option<&KeyFiles>) -> TlsClient {
        let builder = ClientConfig::builder_with_provider(Arc::new(flux_tls::provider()))
            .with_safe_default_protocol_versions()
            .expect("the default versions")
            .with_root_certificates(Roots::load(Some(&self.ca())).expect("a CA").store);
        TlsClient(match identity.map(|files| Identity::load(files).expect("a certificate")) {
            Some(identity) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity.key)))
            }
            None => builder.with_no_client_auth(),
        })
    }
}

/// Returns the order for the certificate of node `id`.
pub fn node(id: u64) -> Order {
    Order { hosts: vec![host().to_string()], node_id: Some(id), ..Order::new(format!("node-{id}")) }
}

/// Moves the validity of `order` into the past.
pub fn expired(order: Order) -> Order {
    let lifetime = Duration::from_secs(60);
    Order { issued_at: SystemTime::now() - 2 * lifetime, lifetime, ..order }
}

/// Makes each request on a new connection. The scheme of a URL is ignored.
pub struct TlsClient(ClientConfig);

impl TlsClient {
    pub async fn get(&self, url: &str, alpn: &[u8]) -> anyhow::Result<Reply> {
        let request = Request::get(url).header("host", host().to_string());
        self.send(request.body(Full::default())?, alpn).await
    }

    /// Makes a gRPC call with one message. Returns the status code and its message.
    pub async fn grpc(&self, base: &str, path: &str, message: &[u8]) -> anyhow::Result<(i32, String)> {
        let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        let request = Request::post(format!("{base}/{path}")).header("content-type", "application/grpc");
        let reply = self.send(request.header("te", "trailers").body(Full::new(frame.into()))?, H2).await?;
        let why = percent_encoding::percent_decode_str(reply.header("grpc-message")).decode_utf8_lossy();
        Ok((reply.header("grpc-status").parse()?, why.into_owned()))
    }

    /// Returns the certificate that the server presents.
    pub async fn certificate(&self, url: &str) -> CertificateInfo {
        let stream = self.connect(&url.parse().expect("a URL"), HTTP1).await.expect("a handshake");
        let chain = stream.get_ref().1.peer_certificates().expect("a chain");
        CertificateInfo::parse(&chain[0]).expect("a certificate")
    }

    async fn connect(&self, uri: &http::Uri, alpn: &[u8]) -> anyhow::Result<TlsStream<TcpStream>> {
        let mut config = self.0.clone();
        (config.alpn_protocols, config.resumption) =
            (vec![alpn.to_vec()], flux_tls::rustls::client::Resumption::disabled());
        let tcp = TcpStream::connect(uri.authority().expect("an address").as_str()).await?;
        tcp.set_nodelay(true)?;
        let name = flux_tls::server_name(uri.host().expect("a host"))?;
        let stream = Box::pin(TlsConnector::from(Arc::new(config)).connect(name, tcp)).await?;
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(alpn));
        Ok(stream)
    }

    async fn send(&self, request: Request<Full<Bytes>>, alpn: &[u8]) -> anyhow::Result<Reply> {
        let io = TokioIo::new(self.connect(request.uri(), alpn).await?);
        let exchange = Box::pin(async move {
            let response = if alpn == H2 {
                let (mut sender, connection) = http2::handshake(TokioExecutor::new(), io).await?;
                tokio::spawn(connection);
                sender.send_request(request).await?
            } else {
                let (mut sender, connection) = http1::handshake(io).await?;
                tokio::spawn(connection);
                sender.send_request(request).await?
            };
            let (head, body) = response.into_parts();
            let (mut headers, body) = (head.headers, body.collect().await?);
            headers.extend(body.trailers().cloned().unwrap_or_default());
            anyhow::Ok(Reply { status: head.status.as_u16(), headers, body: body.to_bytes() })
        });
        tokio::time::timeout(TEST_TIMEOUT, exchange).await.expect("a response or an error in time")
    }
}
