//! Client settings and their validation.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::metrics::Metrics;
use crate::nodes::credentials::{Secret, Sources, TokenSource};
use crate::nodes::failover::Dispatcher;
use crate::nodes::leader_hint::Node;
use crate::nodes::network::Network;
use crate::nodes::transport::Connections;
use crate::{Error, Transport};

/// The default of [`Builder::call_timeout`].
const CALL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// The length to which that default may grow while a node is slow.
pub const SLOW_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Caps the call timeout, because adding `Duration::MAX` to an `Instant` would overflow.
pub(super) const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// The registry accepts 256 bytes. The rest is reserved for the suffix that makes the client id unique.
const NAME_BYTES_MAX: usize = 200;

/// Configures a [`Client`]. Created by [`Client::builder`].
#[doc(alias = "ClientBuilder")]
#[derive(Debug)]
pub struct Builder {
    endpoints: Vec<String>,
    call_timeout: Duration,
    /// The length to which a timeout may grow while a node is slow.
    pub(crate) slow_call_timeout: Duration,
    name: String,
    transport: Transport,
    metrics: Option<prometheus::Registry>,
    pub(crate) credentials: Sources,
    /// Whether the environment supplies the credentials that are not set.
    reads_env: bool,
    /// Whether a missing CA bundle fails only the calls, instead of [`Builder::build`].
    pub(crate) may_lack_ca: bool,
    /// For a caller that makes one write at a time. See [`Dispatcher::write`].
    pub(crate) numbers_writes: bool,
    pub(crate) network: Option<Arc<dyn Network>>,
}

impl Builder {
    pub(super) fn new(endpoints: Vec<String>) -> Builder {
        Builder {
            endpoints,
            call_timeout: CALL_TIMEOUT_DEFAULT,
            slow_call_timeout: SLOW_CALL_TIMEOUT,
            name: "flux".to_owned(),
            transport: Transport::Auto,
            metrics: None,
            credentials: Sources::default(),
            reads_env: false,
            may_lack_ca: false,
            numbers_writes: false,
            network: None,
        }
    }

    /// Sets the total timeout of one call, including retries on other nodes. Values above one day are reduced to one day.
    ///
    /// By default a call gets 5 s, and up to 30 s once a node has shown that it is alive but slow. A timeout that you set
    /// never grows.
    pub fn call_timeout(mut self, timeout: Duration) -> Builder {
        self.call_timeout = timeout.min(CALL_TIMEOUT_MAX);
        self.slow_call_timeout = self.call_timeout;
        self
    }

    /// Sets the client's name, 1 to 200 bytes. The registry records it as the actor of writes and as the name of
    /// watchers. The default is `flux`.
    pub fn name(mut self, name: impl Into<String>) -> Builder {
        self.name = name.into();
        self
    }

    /// Sets the protocol. The default is [`Transport::Auto`].
    pub fn transport(mut self, transport: Transport) -> Builder {
        self.transport = transport;
        self
    }

    /// Registers the client's [metrics](crate#metrics) with `registry`. By default they are not exposed.
    ///
    /// A Prometheus registry can hold the metrics of only one client, so clone that client instead of building a
    /// second.
    pub fn metrics(mut self, registry: &prometheus::Registry) -> Builder {
        self.metrics = Some(registry.clone());
        self
    }

    /// Sets the token that the client sends with every request. It replaces an earlier token or token file.
    ///
    /// The token is sent to the configured endpoints as they are given, so use `https://` beyond this machine. It is sent
    /// to a discovered node over TLS, or in plain text if that node is advertised as `http://` and no configured endpoint
    /// uses TLS. If all configured endpoints are on loopback, it never leaves this machine in plain text.
    pub fn token(mut self, token: impl Into<String>) -> Builder {
        self.credentials.token = Some(TokenSource::Value(Secret(token.into())));
        self
    }

    /// Like [`Builder::token`], with the token in a [file](crate::TokenFile). The client notices a new token within
    /// 2 s, and reads the file again before it reports a denial.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Builder {
        self.credentials.token = Some(TokenSource::File(path.into()));
        self
    }

    /// Sets the PEM file with the CA certificates that verify the nodes. The default is the system's CA bundle. New
    /// connections use the file's new contents when it changes.
    ///
    /// With a CA file or a client certificate, an endpoint without a scheme uses TLS.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Builder {
        self.credentials.ca_file = Some(path.into());
        self
    }

    /// Sets the PEM files with the certificate and private key for nodes that require a client certificate. New
    /// connections use the files' new contents when they change.
    pub fn client_certificate(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Builder {
        self.credentials.certificate = Some((cert.into(), key.into()));
        self
    }

    /// Takes the credentials that are not set on this builder from the variables `REGISTRY_TOKEN`, `REGISTRY_TOKEN_FILE`,
    /// `REGISTRY_CA_FILE`, `REGISTRY_CERT_FILE` and `REGISTRY_KEY_FILE`. See [`Client::from_env`].
    pub fn credentials_from_env(mut self) -> Builder {
        self.reads_env = true;
        self
    }

    /// Creates the client. Connections are opened on first use.
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if there is no endpoint, an endpoint is malformed, the
    /// name is empty or too long, a token or a file is invalid, or the metrics are already registered.
    pub fn build(mut self) -> Result<Client, Error> {
        if self.reads_env {
            self.credentials.complete_from_env()?;
        }
        let scheme = if self.credentials.has_tls_files() { "https" } else { "http" };
        let nodes: Vec<Node> = self
            .endpoints
            .iter()
            .flat_map(|endpoints| endpoints.split(','))
            .filter(|endpoint| !endpoint.trim().is_empty())
            .map(|endpoint| Node::parse_with_default(endpoint, scheme))
            .collect::<Result<_, _>>()?;
        if nodes.is_empty() {
            return Err(Error::invalid("no endpoints: specify at least one, such as http://127.0.0.1:8081"));
        }
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX {
            return Err(Error::invalid(format!("the client name must be 1 to {NAME_BYTES_MAX} bytes long")));
        }
        let lacks_ca = self.may_lack_ca && flux_tls::system_bundle().is_err();
        let credentials = Arc::new(self.credentials.load(nodes.iter().any(Node::is_tls) && !lacks_ca)?);
        let metrics = Metrics::new();
        if let Some(registry) = &self.metrics {
            metrics.expose(registry)?;
        }
        let connections = Connections::new(self.transport, credentials, metrics, self.network);
        let mut dispatcher = Dispatcher::new(nodes, connections, self.name, self.call_timeout);
        dispatcher.limit_max = self.slow_call_timeout;
        dispatcher.numbers_writes = self.numbers_writes;
        Ok(Client::new(dispatcher, "".into()))
    }
}
