//! Client settings and their validation.

use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::failover::Dispatcher;
use crate::leader_hint::Node;
use crate::metrics::Metrics;
use crate::{Error, Transport};

/// The default of [`Builder::call_timeout`].
const CALL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// Caps the call timeout, because adding `Duration::MAX` to an `Instant` would overflow.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(86_400);

/// The registry accepts 256 bytes. The rest is reserved for the suffix that makes the client id unique.
const NAME_BYTES_MAX: usize = 200;

/// Configures a [`Client`]. Created by [`Client::builder`].
#[doc(alias = "ClientBuilder")]
#[derive(Debug)]
pub struct Builder {
    endpoints: Vec<String>,
    call_timeout: Duration,
    name: String,
    transport: Transport,
    metrics: Option<prometheus::Registry>,
}

impl Builder {
    pub(super) fn new(endpoints: Vec<String>) -> Builder {
        Builder {
            endpoints,
            call_timeout: CALL_TIMEOUT_DEFAULT,
            name: "flux".to_owned(),
            transport: Transport::Auto,
            metrics: None,
        }
    }

    /// Sets the total timeout of one call, including retries on other nodes. The default is 5 s. Values above one day
    /// are reduced to one day.
    pub fn call_timeout(mut self, timeout: Duration) -> Builder {
        self.call_timeout = timeout.min(CALL_TIMEOUT_MAX);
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

    /// Creates the client. Connections are opened on first use.
    ///
    /// # Errors
    ///
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if there is no endpoint, an endpoint is malformed, the
    /// name is empty or too long, or the metrics are already registered.
    pub fn build(self) -> Result<Client, Error> {
        let nodes: Vec<Node> = self
            .endpoints
            .iter()
            .flat_map(|endpoints| endpoints.split(','))
            .filter(|endpoint| !endpoint.trim().is_empty())
            .map(Node::parse)
            .collect::<Result<_, _>>()?;
        if nodes.is_empty() {
            return Err(Error::invalid("no endpoints: specify at least one, such as http://127.0.0.1:8081"));
        }
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX {
            return Err(Error::invalid(format!("the client name must be 1 to {NAME_BYTES_MAX} bytes long")));
        }
        let metrics = Metrics::new();
        if let Some(registry) = &self.metrics {
            metrics.expose(registry)?;
        }
        let dispatcher = Dispatcher::new(nodes, self.transport, self.name, self.call_timeout, metrics);
        Ok(Client { dispatcher: Arc::new(dispatcher), why: "".into() })
    }
}
