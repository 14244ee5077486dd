//! Selects the protocol for each node: gRPC if it works, otherwise REST.
//!
//! The protocol is detected with a read-only probe before any other call, so a write is never lost on a protocol that
//! does not work. A proxy may reset or drop HTTP/2 traffic while it forwards HTTP/1.1. A node that is reachable only
//! over REST is probed over gRPC in the background until gRPC works again.

pub(crate) mod call;
pub(crate) mod connector;
pub(crate) mod grpc;
pub(crate) mod grpc_channel;
mod other_server;
pub(crate) mod rest;
pub(crate) mod rest_request;

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use proto::registry::v1 as wire;
use tokio::time::{Instant, timeout};

use self::call::{Reply, Request};
use crate::credentials::{Bearer, Credentials};
use crate::error::Code;
use crate::leader_hint::Node;
use crate::metrics::Metrics;
use crate::{Error, Transport};

/// The TCP connect timeout. On a working network, connecting takes only a few round trips.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout of a protocol probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that is serving a watch or a response body sends data every second. It counts as dead after this long without
/// any.
pub(crate) const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the gRPC probe runs alone before a REST probe starts in parallel.
const GRPC_HEAD_START: Duration = Duration::from_millis(250);

/// How often gRPC is probed on a node that is reachable only over REST.
const GRPC_PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum response size. It fits a whole catalog, and limits what a misbehaving server can make the client buffer.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The start of the message for a response from a proxy or from another kind of server.
const NOT_A_REGISTRY: &str = "not a registry";

/// A streamed response body.
pub(crate) type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, Error>> + Send>>;

/// A failed attempt on one node.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// Whether the registry itself responded. If not, the node's protocol must be detected again.
    pub(crate) reached: bool,
    /// Whether the server has no such method or route.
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
    cache: Mutex<TransportCache>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) metrics: Metrics,
}

#[derive(Debug, Default)]
struct TransportCache {
    /// The detected protocol of each node. Never [`Transport::Auto`].
    detected: HashMap<Node, Transport>,
    /// Nodes that have a background gRPC probe running.
    probed: HashSet<Node>,
}

/// The protocol to use for a node, and the member list if a probe returned one.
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

    /// The failure of an optional call on a node that is too old to have it.
    fn unsupported() -> Failure {
        let error =
            Error::new(Code::Unimplemented, "the registry is too old for this call: upgrade all its nodes");
        Failure { error, reached: true, unknown_call: true, leader: None }
    }

    fn timed_out(waited: Duration) -> Failure {
        Failure::no_response(Error::new(Code::Timeout, format!("no response within {waited:?}")))
    }
}

impl Connections {
    pub(crate) fn new(
        choice: Transport,
        credentials: Arc<Credentials>,
        metrics: Metrics,
    ) -> Arc<Connections> {
        Arc::new(Connections {
            choice,
            grpc: grpc::Grpc::new(credentials.tls.clone()),
            rest: rest::Rest::new(credentials.tls.clone()),
            cache: Mutex::default(),
            credentials,
            metrics,
        })
    }

    /// Returns separate connections with the same settings.
    pub(crate) fn separate(&self) -> Arc<Connections> {
        Connections::new(self.choice, Arc::clone(&self.credentials), self.metrics.clone())
    }

    pub(crate) fn grpc(&self) -> &grpc::Grpc {
        &self.grpc
    }

    pub(crate) fn rest(&self) -> &rest::Rest {
        &self.rest
    }

    /// Returns the protocol that reaches `node`, probing if it is not cached. Fails if neither protocol works.
    pub(crate) async fn transport_for(self: &Arc<Self>, node: &Node) -> Result<Detection, Failure> {
        if let Some(transport) = self.cached(node) {
            return Ok(Detection { transport, members: None });
        }
        // Probe in a separate task. Otherwise a client whose timeout is shorter than the probe would never connect.
        let (connections, node) = (Arc::clone(self), node.clone());
        let detection = tokio::spawn(async move { connections.detect(&node).await });
        let gone = |_| Err(Failure::no_response(Error::new(Code::Unavailable, "the runtime has shut down")));
        detection.await.unwrap_or_else(gone)
    }

    /// Makes one attempt on `node` over `transport`, within `limit`.
    pub(crate) async fn call(
        &self,
        node: &Node,
        transport: Transport,
        bearer: &Bearer,
        call: &dyn Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let policy = call.policy();
        let timer = self.metrics.call(policy.label, transport);
        let attempt = async {
            match transport {
                Transport::Rest => self.rest.call(node, bearer, call).await,
                _ => self.grpc.call(node, bearer, call, limit).await,
            }
        };
        let result = timeout(limit, attempt).await.unwrap_or_else(|_| Err(Failure::timed_out(limit)));
        let result = result.map_err(|failure| {
            if policy.is_optional && failure.unknown_call { Failure::unsupported() } else { failure }
        });
        timer.done(result.is_ok());
        if result.as_ref().is_err_and(|failure| !failure.reached) {
            self.invalidate(node);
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

    /// Drops the gRPC connection and the cached protocol of `node`, so that the next call probes again.
    pub(crate) fn invalidate(&self, node: &Node) {
        self.grpc.forget(node);
        self.lock().detected.remove(node);
    }

    async fn detect(self: &Arc<Self>, node: &Node) -> Result<Detection, Failure> {
        let started = Instant::now();
        let (grpc, rest) = match self.choice {
            Transport::Auto => self.probe_both(node).await,
            Transport::Grpc => (Some(self.probe_grpc(node).await), None),
            Transport::Rest => (None, Some(self.probe_rest(node).await)),
        };
        let (transport, members) = match (grpc, rest) {
            (Some(Ok(members)), _) => (Transport::Grpc, members),
            (grpc, Some(Ok(members))) => {
                if let Some(Err(grpc)) = grpc {
                    crate::log::warn!(node = %node.rest, why = %grpc.error, "gRPC is unreachable, falling back to REST");
                    self.start_background_probe(node);
                }
                (Transport::Rest, members)
            }
            (grpc, rest) => {
                self.grpc.forget(node);
                if let Some(Err(Failure { error, .. })) = &rest
                    && error.is_access_error()
                {
                    return Err(Failure::no_response(error.clone().annotate(&node.rest)));
                }
                // A rejected certificate fails quickly. After a timeout, a diagnosis would only add another.
                if started.elapsed() < PROBE_TIMEOUT
                    && let Some(tls) = &self.credentials.tls
                    && let Some(error) = Box::pin(connector::diagnose(tls, &node.rest)).await
                {
                    return Err(Failure::no_response(error));
                }
                let (grpc, rest) = (grpc.and_then(Result::err), rest.and_then(Result::err));
                return Err(Failure::no_response(unreachable(node, grpc, rest)));
            }
        };
        self.lock().detected.insert(node.clone(), transport);
        Ok(Detection { transport, members })
    }

    /// Probes gRPC, and also REST if gRPC fails or is slow.
    async fn probe_both(&self, node: &Node) -> (Option<ProbeResult>, Option<ProbeResult>) {
        let mut grpc = Box::pin(self.probe_grpc(node));
        match timeout(GRPC_HEAD_START, &mut grpc).await {
            Ok(Ok(members)) => (Some(Ok(members)), None),
            Ok(Err(failure)) => (Some(Err(failure)), Some(self.probe_rest(node).await)),
            Err(_) => {
                let (grpc, rest) = tokio::join!(grpc, self.probe_rest(node));
                (Some(grpc), Some(rest))
            }
        }
    }

    async fn probe_grpc(&self, node: &Node) -> ProbeResult {
        run_probe(self.grpc.call(node, &self.credentials.bearer(), &wire::MembersRequest {}, PROBE_TIMEOUT))
            .await
    }

    async fn probe_rest(&self, node: &Node) -> ProbeResult {
        run_probe(self.rest.call(node, &self.credentials.bearer(), &wire::MembersRequest {})).await
    }

    /// Starts a background gRPC probe of `node`, unless one is running.
    fn start_background_probe(self: &Arc<Self>, node: &Node) {
        if self.lock().probed.insert(node.clone()) {
            tokio::spawn(probe_until_grpc_works(Arc::downgrade(self), node.clone()));
        }
    }

    pub(crate) fn cached(&self, node: &Node) -> Option<Transport> {
        self.lock().detected.get(node).copied()
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, TransportCache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// `Ok` if the registry responded. An error response from the registry gives `Ok(None)`.
type ProbeResult = Result<Option<wire::MembersResponse>, Failure>;

async fn run_probe(attempt: impl Future<Output = Result<Reply, Failure>>) -> ProbeResult {
    match timeout(PROBE_TIMEOUT, attempt).await {
        Ok(Ok(reply)) => Ok(Some(reply.message.of::<wire::MembersRequest>())),
        Ok(Err(failure)) if failure.reached => Ok(None),
        Ok(Err(failure)) => Err(failure),
        Err(_) => Err(Failure::timed_out(PROBE_TIMEOUT)),
    }
}

/// Combines the probe errors. Only reads were sent, so the call had no effect.
fn unreachable(node: &Node, grpc: Option<Failure>, rest: Option<Failure>) -> Error {
    let lacks_api = grpc.as_ref().is_some_and(|failure| failure.unknown_call);
    let [grpc, rest] = [grpc, rest].map(|failure| failure.map(|failure| failure.error.to_string()));
    let why = match (grpc, rest) {
        // What another kind of server makes of gRPC would only distract from this.
        (_, Some(rest)) if rest.starts_with(NOT_A_REGISTRY) && node.grpc == node.rest => rest,
        _ if lacks_api => format!(
            "{NOT_A_REGISTRY}: it serves gRPC, but not the client API (this looks like a node's peer port; {})",
            other_server::USE_CLIENT_PORT
        ),
        (Some(grpc), Some(rest)) if grpc != rest => format!("{grpc} (over REST: {rest})"),
        (grpc, rest) => grpc.or(rest).unwrap_or_default(),
    };
    Error::new(Code::Unavailable, why)
}

/// Probes gRPC on a REST-only node until it works, the cache entry changes, or the client is dropped.
async fn probe_until_grpc_works(connections: Weak<Connections>, node: Node) {
    loop {
        tokio::time::sleep(GRPC_PROBE_INTERVAL.mul_f64(0.75 + fastrand::f64() / 2.0)).await;
        let Some(connections) = connections.upgrade() else { return };
        if connections.cached(&node) != Some(Transport::Rest) {
            connections.lock().probed.remove(&node);
            return;
        }
        // A black-holed connection can hang indefinitely, so each probe opens a new one.
        connections.grpc.forget(&node);
        if connections.probe_grpc(&node).await.is_ok() {
            crate::log::info!(node = %node.grpc, "gRPC is reachable again");
            let mut cache = connections.lock();
            cache.probed.remove(&node);
            cache.detected.insert(node, Transport::Grpc);
            return;
        }
    }
}
