//! Selects the protocol for each node: gRPC if it works, otherwise REST.
//!
//! `probe` detects the protocol with a read before any other call, so a write is never lost on a protocol that does not
//! work. A node that has not responded is probed again, but keeps its connection, because it may only be slow.

pub(crate) mod call;
pub(crate) mod connector;
pub(crate) mod grpc;
pub(crate) mod grpc_channel;
mod other_server;
mod probe;
pub(crate) mod rest;
pub(crate) mod rest_request;
pub(crate) mod watch_message;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use proto::registry::v1 as wire;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::call::{Reply, Request};
use crate::error::Code;
use crate::metrics::Metrics;
use crate::nodes::credentials::{Bearer, Credentials};
use crate::nodes::latency::Latencies;
use crate::nodes::leader_hint::Node;
use crate::nodes::network::Network;
use crate::{Error, Transport};

/// The maximum response size. It fits a whole catalog, and limits what a misbehaving server can make the client buffer.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The start of the message for a response from a proxy or from another kind of server.
const NOT_A_REGISTRY: &str = "not a registry";

/// The failure of a detection stands for this long, multiplied by the number of such failures in a row. A client's tasks
/// would otherwise each keep connecting to the nodes that are down, which costs a host much CPU time in an outage.
const UNREACHABLE_STEP: Duration = Duration::from_millis(20);
const UNREACHABLE_MAX: Duration = Duration::from_secs(1);

/// A streamed response body.
pub(crate) type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, Error>> + Send>>;

/// A failed attempt on one node.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// Whether the registry itself responded. If not, the node's protocol must be detected again.
    pub(crate) reached: bool,
    /// Whether a gRPC server has no such method.
    pub(crate) unknown_call: bool,
    /// The leader named in the error response.
    pub(crate) leader: Option<Node>,
}

/// The connections to all nodes, and the protocol that works for each.
#[derive(Debug)]
pub(crate) struct Connections {
    choice: Transport,
    grpc: grpc::Grpc,
    rest: rest::Rest,
    network: Option<Arc<dyn Network>>,
    links: Mutex<HashMap<Node, Link>>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) metrics: Metrics,
}

/// What is known about reaching one node.
#[derive(Debug, Default)]
struct Link {
    /// The detected protocol. Never [`Transport::Auto`].
    transport: Option<Transport>,
    /// The result of the last detection. The channel is open while that detection runs, or its failure stands.
    detection: Option<watch::Receiver<Option<Result<Detection, Failure>>>>,
    /// The number of consecutive detections that have timed out.
    timeouts: u32,
    /// The number of consecutive detections that have failed without a timeout or an access error.
    failures: u32,
    /// Whether gRPC is being probed in the background.
    awaits_grpc: bool,
}

/// The protocol to use for a node, and the member list if a probe returned one.
#[derive(Clone, Debug)]
pub(crate) struct Detection {
    /// Never [`Transport::Auto`].
    pub(crate) transport: Transport,
    pub(crate) members: Option<wire::MembersResponse>,
}

impl Failure {
    /// A failure without a response from the registry. `error` reports whether the request may have arrived.
    pub(crate) fn no_response(error: Error) -> Failure {
        Failure { error, reached: false, unknown_call: false, leader: None }
    }

    /// A failure that the registry reported, without a leader hint.
    pub(crate) fn response(error: Error) -> Failure {
        Failure { error, reached: true, unknown_call: false, leader: None }
    }

    pub(crate) fn timed_out(waited: Duration) -> Failure {
        Failure::no_response(Error::new(Code::Timeout, format!("no response within {waited:?}")))
    }
}

impl Connections {
    pub(crate) fn new(
        choice: Transport,
        credentials: Arc<Credentials>,
        metrics: Metrics,
        network: Option<Arc<dyn Network>>,
    ) -> Arc<Connections> {
        let dialer = connector::Dialer {
            tls: credentials.tls.clone(),
            network: network.clone(),
            tunnel: credentials.tunnel.clone(),
        };
        let latencies = Arc::<Latencies>::default();
        Arc::new(Connections {
            choice,
            grpc: grpc::Grpc::new(dialer.clone(), Arc::clone(&latencies)),
            rest: rest::Rest::new(dialer, Arc::clone(&latencies)),
            network,
            links: Mutex::default(),
            latencies,
            credentials,
            metrics,
        })
    }

    /// Returns separate connections with the same settings.
    pub(crate) fn separate(&self) -> Arc<Connections> {
        Connections::new(
            self.choice,
            Arc::clone(&self.credentials),
            self.metrics.clone(),
            self.network.clone(),
        )
    }

    pub(crate) fn grpc(&self) -> &grpc::Grpc {
        &self.grpc
    }

    pub(crate) fn rest(&self) -> &rest::Rest {
        &self.rest
    }

    /// Returns the protocol that reaches `node`, probing if it is not cached. Fails if neither protocol works.
    ///
    /// All callers share one probe. It runs in a task of its own, so it can outlast their timeouts.
    pub(crate) async fn transport_for(self: &Arc<Self>, node: &Node) -> Result<Detection, Failure> {
        if let Some(transport) = self.cached(node) {
            return Ok(Detection { transport, members: None });
        }
        let (sender, mut result) = self.with_link(node, |link| {
            if let Some(running) = link.detection.as_ref().filter(|result| result.has_changed().is_ok()) {
                return (None, running.clone());
            }
            let (sender, result) = watch::channel(None);
            (Some(sender), link.detection.insert(result).clone())
        });
        if let Some(sender) = sender {
            let (connections, node) = (Arc::clone(self), node.clone());
            tokio::spawn(async move {
                let result = connections.detect(&node).await;
                let is_unavailable = result.as_ref().is_err_and(|it| it.error.code() == Code::Unavailable);
                let failures = connections.with_link(&node, |link| {
                    link.failures = if is_unavailable && link.timeouts == 0 {
                        link.failures.saturating_add(1)
                    } else {
                        0
                    };
                    link.failures
                });
                drop(connections);
                sender.send_replace(Some(result));
                if failures > 0 {
                    sleep(UNREACHABLE_MAX.min(UNREACHABLE_STEP * failures)).await;
                }
            });
        }
        let gone = || Err(Failure::no_response(Error::new(Code::Unavailable, "the runtime has shut down")));
        let result = result.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        result.unwrap_or_else(gone)
    }

    /// Makes one attempt on `node` over `transport`. The node is told the timeout `limit`, which the caller must enforce.
    pub(crate) async fn call(
        &self,
        node: &Node,
        transport: Transport,
        bearer: &Bearer,
        call: &dyn Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        match self.send(node, transport, bearer, call, limit).await {
            Err(failure) if !failure.reached => {
                self.invalidate(node);
                Err(failure)
            }
            // A late response saves the next call from waiting for a probe. After one over REST, gRPC may work too.
            result if transport == Transport::Grpc || self.choice == Transport::Rest => {
                self.with_link(node, |link| link.transport = Some(transport));
                result
            }
            result => result,
        }
    }

    /// Sends a request, and measures the time of its response.
    async fn send(
        &self,
        node: &Node,
        transport: Transport,
        bearer: &Bearer,
        call: &dyn Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let began = Instant::now();
        let result = match transport {
            Transport::Rest => self.rest.call(node, bearer, call).await,
            _ => self.grpc.call(node, bearer, call, limit).await,
        };
        // A node that cannot serve has spent its time waiting, for example for a leader.
        if !result.as_ref().is_err_and(|failure| !failure.reached || failure.error.is_retryable()) {
            self.latencies.of(node).record(began.elapsed(), call.policy().wait());
        }
        result
    }

    /// Opens a backup stream on `node`.
    pub(crate) async fn backup(
        &self,
        node: &Node,
        transport: Transport,
        bearer: &Bearer,
    ) -> Result<ByteStream, Failure> {
        match transport {
            Transport::Rest => self.rest.backup(node, bearer).await,
            _ => self.grpc.backup(node, bearer).await,
        }
    }

    /// Makes the next call to `node` wait for a probe. That probe replaces the connection if it is dead.
    pub(crate) fn invalidate(&self, node: &Node) {
        self.with_link(node, |link| link.transport = None);
    }

    pub(crate) fn cached(&self, node: &Node) -> Option<Transport> {
        self.with_link(node, |link| link.transport)
    }

    fn with_link<T>(&self, node: &Node, work: impl FnOnce(&mut Link) -> T) -> T {
        work(self.links.lock().unwrap_or_else(PoisonError::into_inner).entry(node.clone()).or_default())
    }
}
