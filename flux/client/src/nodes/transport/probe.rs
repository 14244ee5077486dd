//! Finds out which protocol reaches a node.
//!
//! A probe cannot tell a slow node from a dead connection, or from a proxy that drops HTTP/2. It therefore keeps waiting,
//! and starts one more request on another connection. A node that is reachable only over REST is probed over gRPC in the
//! background until gRPC works again.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep, timeout};

use super::{Connections, Detection, Failure, NOT_A_REGISTRY, connector, other_server};
use crate::error::Code;
use crate::nodes::latency::{rounded, until};
use crate::nodes::leader_hint::Node;
use crate::{Error, Transport};

/// The timeout of a probe. It doubles after each timeout, up to [`DOUBLINGS_MAX`] times.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const DOUBLINGS_MAX: u32 = 2;

/// The timeout that a probe tells the node. It is the longest that a probe of a slow node can take.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(50);

/// How long the gRPC probe of a new connection runs alone before a REST probe starts.
const GRPC_HEAD_START: Duration = Duration::from_millis(250);

/// How long any other probe runs alone before a second connection is tried.
const HEAD_START: Duration = Duration::from_secs(1);

/// How much later than REST a response over gRPC may arrive, and still be preferred.
const GRPC_GRACE: Duration = Duration::from_millis(750);

/// How often gRPC is probed on a node that is reachable only over REST, and the timeout of such a probe.
const BACKGROUND_INTERVAL: Duration = Duration::from_secs(2);
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// `Ok` if the registry responded. An error response from the registry gives `Ok(None)`.
type ProbeResult = Result<Option<wire::MembersResponse>, Failure>;

impl Connections {
    /// Probes `node`, and caches its protocol.
    pub(super) async fn detect(self: &Arc<Self>, node: &Node) -> Result<Detection, Failure> {
        let limit = PROBE_TIMEOUT * (1 << self.with_link(node, |link| link.timeouts).min(DOUBLINGS_MAX));
        let (grpc, rest) = match self.choice {
            Transport::Auto => self.probe_both(node, limit).await,
            Transport::Grpc => (Some(self.probe_twice(node, Transport::Grpc, limit).await), None),
            Transport::Rest => (None, Some(self.probe_twice(node, Transport::Rest, limit).await)),
        };
        let (transport, members, grpc_failure) = match (grpc, rest) {
            (Some(Ok(members)), _) => (Transport::Grpc, members, None),
            (grpc, Some(Ok(members))) => (Transport::Rest, members, grpc.and_then(Result::err)),
            (grpc, rest) => {
                let (grpc, rest) = (grpc.and_then(Result::err), rest.and_then(Result::err));
                return Err(Failure::no_response(self.give_up(node, grpc, rest).await));
            }
        };
        self.with_link(node, |link| (link.transport, link.timeouts) = (Some(transport), 0));
        if let Some(grpc) = grpc_failure {
            crate::log::warn!(node = %node.rest, why = %grpc.error, "gRPC is unreachable, falling back to REST");
            if !self.with_link(node, |link| std::mem::replace(&mut link.awaits_grpc, true)) {
                tokio::spawn(probe_until_grpc_works(Arc::downgrade(self), node.clone()));
            }
        }
        Ok(Detection { transport, members })
    }

    /// Drops the connections to a node that no probe has reached, and returns the reason.
    async fn give_up(&self, node: &Node, grpc: Option<Failure>, rest: Option<Failure>) -> Error {
        self.grpc.forget(node);
        self.rest.forget(node);
        let timed_out = grpc.iter().chain(&rest).any(|failure| failure.error.code() == Code::Timeout);
        self.with_link(node, |link| {
            link.timeouts = if timed_out { link.timeouts.saturating_add(1) } else { 0 }
        });
        if let Some(Failure { error, .. }) = &rest
            && error.is_access_error()
        {
            return error.clone().annotate(&node.rest);
        }
        // After a timeout, a diagnosis would only add another.
        if !timed_out
            && let limit = BACKGROUND_TIMEOUT * 2 + self.latencies.of(node).allowance()
            && let Ok(Some(error)) =
                timeout(limit, Box::pin(connector::diagnose(&self.credentials, &node.rest))).await
        {
            return error;
        }
        unreachable(node, grpc, rest)
    }

    /// Probes gRPC, and also REST if gRPC fails or is slow.
    async fn probe_both(&self, node: &Node, limit: Duration) -> (Option<ProbeResult>, Option<ProbeResult>) {
        let (began, latency) = (Instant::now(), self.latencies.of(node));
        let head_start = if self.grpc.has_connection(node) { HEAD_START } else { GRPC_HEAD_START };
        let mut grpc = self.probe(node, Transport::Grpc, limit);
        let rest = self.probe(node, Transport::Rest, limit);
        let first = match until(|| latency.heard_at(began) + latency.timeout(head_start), &mut grpc).await {
            Some(result) => Either::Left((result, rest)),
            None => select(grpc, rest).await,
        };
        match first {
            Either::Left((Ok(members), _)) => (Some(Ok(members)), None),
            Either::Left((failed, rest)) => (Some(failed), Some(rest.await)),
            Either::Right((rest, grpc)) => {
                // An error over REST may name the mistake, so callers must get it before their deadline.
                let grace = if rest.is_ok() { GRPC_GRACE } else { limit / 5 + latency.allowance() };
                let late = |_| Err(Failure::timed_out(rounded(began.elapsed())));
                (Some(timeout(grace, grpc).await.unwrap_or_else(late)), Some(rest))
            }
        }
    }

    /// Probes one protocol, on a second connection too if the first is slow.
    async fn probe_twice(&self, node: &Node, transport: Transport, limit: Duration) -> ProbeResult {
        let (began, latency) = (Instant::now(), self.latencies.of(node));
        let mut first = self.probe(node, transport, limit);
        if let Some(result) =
            until(|| latency.heard_at(began) + latency.timeout(HEAD_START), &mut first).await
        {
            return result;
        }
        let connection = self.grpc.forget(node);
        self.rest.forget(node);
        match select(first, self.probe(node, transport, limit)).await {
            Either::Left((Ok(members), _)) => {
                connection.into_iter().for_each(|connection| self.grpc.keep(node, connection));
                Ok(members)
            }
            Either::Right((Ok(members), _)) => Ok(members),
            Either::Left((Err(_), other)) | Either::Right((Err(_), other)) => other.await,
        }
    }

    /// Asks for the members. A slow node gets more time than `limit`.
    fn probe<'a>(
        &'a self,
        node: &'a Node,
        transport: Transport,
        limit: Duration,
    ) -> BoxFuture<'a, ProbeResult> {
        Box::pin(async move {
            let (began, latency) = (Instant::now(), self.latencies.of(node));
            let (bearer, request) = (self.credentials.bearer(), wire::MembersRequest {});
            let response = self.send(node, transport, &bearer, &request, PROBE_TIMEOUT_MAX);
            match until(|| began + limit + latency.allowance(), response).await {
                Some(Ok(reply)) => Ok(Some(reply.message.of::<wire::MembersRequest>())),
                Some(Err(failure)) if failure.reached => Ok(None),
                Some(Err(failure)) => Err(failure),
                None => Err(Failure::timed_out(limit + latency.allowance())),
            }
        })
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

/// Probes gRPC on a REST-only node until it works, the cached protocol changes, or the client is dropped.
async fn probe_until_grpc_works(connections: Weak<Connections>, node: Node) {
    for failures in 0u64.. {
        // The existing connection may only be slow, or it may be the only one that is dead.
        if failures >= 2 {
            sleep(BACKGROUND_INTERVAL.mul_f64(0.75 + fastrand::f64() / 2.0)).await;
        }
        let Some(connections) = connections.upgrade() else { return };
        let goes_on = connections.with_link(&node, |link| {
            link.awaits_grpc = link.transport == Some(Transport::Rest);
            link.awaits_grpc
        });
        if !goes_on {
            return;
        }
        if connections.probe(&node, Transport::Grpc, BACKGROUND_TIMEOUT).await.is_ok() {
            crate::log::info!(node = %node.grpc, "gRPC is reachable again");
            return connections.with_link(&node, |link| {
                (link.transport, link.awaits_grpc) = (Some(Transport::Grpc), false)
            });
        }
        // A black-holed connection can hang indefinitely.
        connections.grpc.forget(&node);
    }
}
