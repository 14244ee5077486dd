//! A certificate authority, and a TLS client that presents whatever certificate it is given.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use flux_tls::issue::{Authority, CA_LIFETIME, Overwrite, Request as Order};
use flux_tls::rustls::{ClientConfig, sign::SingleCertAndKey};
use flux_tls::{CertificateInfo, H2, HTTP1, Identity, KeyFiles, Roots, Server, ServerSettings};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::http::{self, Reply};
use crate::ports::host;
use crate::wait::TIMEOUT;

/// A CA in a temporary directory.
pub struct Pki {
    dir: TempDir,
    authority: Authority,
}

impl Pki {
    /// Creates the CA.
    #[expect(clippy::new_without_default, reason = "it writes files")]
    pub fn new() -> Pki {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Pki { authority: Authority::create(dir.path(), CA_LIFETIME).expect("a CA"), dir }
    }

    /// Returns the directory of the CA and its certificates.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of the CA's certificate.
    pub fn ca(&self) -> PathBuf {
        self.dir().join("ca.pem")
    }

    /// Writes a certificate to this CA's directory, replacing one of the same name.
    pub fn issue(&self, order: &Order) -> KeyFiles {
        self.issue_into(self.dir(), order)
    }

    /// Issues a certificate for `hosts`, or for a client if there are none.
    pub fn issue_for(&self, name: &str, hosts: &[&str]) -> KeyFiles {
        self.issue(&Order {
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            ..Order::new(name)
        })
    }

    /// Like [`Pki::issue`], but writes to `dir`.
    pub fn issue_into(&self, dir: &Path, order: &Order) -> KeyFiles {
        self.authority.issue(order).expect("a valid request").write(dir, Overwrite::Replace).expect("written")
    }

    /// Issues the certificate of node `id`, and returns the flags for mutual TLS.
    pub fn flags(&self, id: u64) -> Vec<String> {
        let KeyFiles { cert, key } = self.issue(&node(id));
        let flags = [("--tls-cert", cert), ("--tls-key", key), ("--tls-ca", self.ca())];
        flags.iter().map(|(flag, path)| format!("{flag}={}", path.display())).collect()
    }

    /// Returns a server for 127.0.0.1 that offers both HTTP versions, and requires a certificate from `client_ca` if set.
    pub fn server(&self, name: &str, client_ca: Option<&Pki>) -> Server {
        server(self.issue_for(name, &["127.0.0.1"]), client_ca, &[H2, HTTP1])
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

/// Returns a server that presents `identity` and offers the protocols `alpn`.
pub fn server(identity: KeyFiles, client_ca: Option<&Pki>, alpn: &[&'static [u8]]) -> Server {
    let settings = ServerSettings { identity, client_ca: client_ca.map(Pki::ca), alpn: alpn.to_vec() };
    Server::load(settings).expect("usable files")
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
    /// Sends a GET request with the protocol `alpn`.
    pub async fn get(&self, url: &str, alpn: &[u8]) -> anyhow::Result<Reply> {
        self.send(http::request("GET", url, &[("host", &host().to_string())], ""), alpn).await
    }

    /// Makes a gRPC call with one message. Returns the status code and its message.
    pub async fn grpc(&self, base: &str, path: &str, message: &[u8]) -> anyhow::Result<(i32, String)> {
        let reply = self.send(http::grpc_request(&format!("{base}/{path}"), &[], message), H2).await?;
        let why = percent_encoding::percent_decode_str(reply.header("grpc-message")).decode_utf8_lossy();
        Ok((reply.header("grpc-status").parse()?, why.into_owned()))
    }

    /// Returns the certificate that the server presents.
    pub async fn certificate(&self, url: &str) -> CertificateInfo {
        let stream = self.connect(&url.parse().expect("a URL"), HTTP1).await.expect("a handshake");
        let chain = stream.get_ref().1.peer_certificates().expect("a chain");
        CertificateInfo::parse(&chain[0]).expect("a certificate")
    }

    async fn connect(&self, uri: &hyper::Uri, alpn: &[u8]) -> anyhow::Result<TlsStream<TcpStream>> {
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

    async fn send(&self, request: http::Request, alpn: &[u8]) -> anyhow::Result<Reply> {
        let stream = self.connect(request.uri(), alpn).await?;
        let exchange = Box::pin(async move {
            let response = if alpn == H2 {
                http::http2_over(stream).await?.send_request(request).await?
            } else {
                http::http1_over(stream).await?.send_request(request).await?
            };
            Reply::read(response).await
        });
        tokio::time::timeout(TIMEOUT, exchange).await.expect("a response or an error in time")
    }
}
