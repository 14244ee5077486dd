//! Asks a client's addresses which cluster they belong to, and tells its [`Home`]. The first node that responds may be the
//! stranger, and a client that is content with it would never meet the others.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use proto::registry::v1 as wire;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::nodes::home::{Home, Membership, Visit};
use crate::nodes::latency::until;
use crate::nodes::leader_hint::Node;
use crate::nodes::transport::Connections;

/// How long a survey waits for an address, unless a node is slow. A silent address can delay a first call by this much.
const RESPONSE_WAIT: Duration = Duration::from_secs(1);

/// One survey.
pub(crate) struct Survey {
    pub(crate) connections: Arc<Connections>,
    pub(crate) home: Arc<Home>,
    /// The length to which the timeout of the client's calls may grow. A silent address gets a third of it at most.
    pub(crate) call_timeout: Duration,
}

/// The survey in which a new client chooses its home. No request is sent before it has ended.
#[derive(Debug, Default)]
pub(crate) struct FirstSurvey {
    ended: OnceLock<CancellationToken>,
}

impl FirstSurvey {
    pub(crate) fn has_ended(&self) -> bool {
        self.ended.get().is_some_and(CancellationToken::is_cancelled)
    }

    /// Waits for the end of the survey. The first caller starts it, with the node that it has reached and its response.
    pub(crate) async fn wait(&self, survey: Survey, node: &Node, response: Option<Membership>) {
        let start = || {
            let ended = CancellationToken::new();
            let guard = ended.clone().drop_guard();
            if survey.home.configured().len() > 1 && survey.home.cluster().is_none() {
                let node = node.clone();
                // A task of its own can outlast the timeout of the caller's attempt.
                tokio::spawn(async move {
                    survey.choose_home(&node, response).await;
                    drop(guard);
                });
            }
            ended
        };
        self.ended.get_or_init(start).cancelled().await;
    }
}

impl Survey {
    async fn choose_home(&self, first: &Node, mut response: Option<Membership>) {
        if response.is_none() {
            response = self.ask(first, None).await;
        }
        let mut responses = Vec::from_iter(response);
        let mut pending = FuturesUnordered::new();
        for node in self.home.configured() {
            if node != first {
                pending.push(self.ask(node, None));
            }
        }
        while !self.home.can_choose(&responses)
            && let Some(response) = pending.next().await
        {
            responses.extend(response);
        }
        self.home.choose(first, &responses);
        self.compare(&responses).await;
    }

    /// Asks the strangers, and the configured addresses that `own`, a response of the home, does not list. Forgets the
    /// strangers that have stopped or that are no longer among the `known` nodes.
    pub(crate) async fn review(&self, own: Option<Membership>, known: &[Node]) {
        let mut pending = Vec::new();
        for node in known {
            let is_unlisted = own.as_ref().is_some_and(|own| own.address != *node && !own.lists(node));
            if self.home.is_stranger(node) || (is_unlisted && self.home.configured().contains(node)) {
                pending.push(self.ask(node, None));
            }
        }
        let others = join_all(pending).await;
        let responses: Vec<Membership> = own.into_iter().chain(others.into_iter().flatten()).collect();
        for (node, _) in self.home.strangers() {
            if !known.contains(&node) || self.connections.cached(&node).is_none() {
                self.home.forget(&node);
            }
        }
        self.compare(&responses).await;
    }

    /// Tells the home about the `responses`, and about any cluster among them that was recovered from another.
    async fn compare(&self, responses: &[Membership]) {
        if self.home.cluster().is_none() {
            return;
        }
        for response in responses {
            if self.home.differs_from(&response.cluster_id) {
                // This comes first, because the lost nodes of a recovered cluster may have most of the addresses.
                let own = responses.iter().find(|other| !self.home.differs_from(&other.cluster_id));
                if let Some(Membership { address, .. }) = own {
                    self.ask(address, Some(self.home.visit_as(address, &response.cluster_id))).await;
                }
                self.ask(&response.address, Some(self.home.visit(&response.address))).await;
            }
            self.home.note(response);
        }
    }

    /// Asks `node` for its members. Without a `visit`, a node of any cluster responds, and the home learns nothing.
    async fn ask(&self, node: &Node, visit: Option<Visit>) -> Option<Membership> {
        let mut bearer = self.connections.credentials.bearer();
        if let Some(visit) = visit {
            bearer = bearer.visiting(visit);
        }
        let call = Box::pin(async {
            let transport = self.connections.transport_for(node).await?.transport;
            self.connections.call(node, transport, &bearer, &wire::MembersRequest {}, self.call_timeout).await
        });
        let began = Instant::now();
        let wait = || (RESPONSE_WAIT + self.connections.latencies.allowance() / 2).min(self.call_timeout / 3);
        let Some(reply) = until(|| began + wait(), call).await else {
            self.connections.invalidate(node);
            return None;
        };
        Membership::new(node, &reply.ok()?.message.of::<wire::MembersRequest>())
    }
}
