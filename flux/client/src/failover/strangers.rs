//! Keeps a dispatcher's requests away from the nodes of other clusters. [`Home`](crate::home::Home) decides which those are.

use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::time::Instant;

use super::Dispatcher;
use crate::credentials::Bearer;
use crate::leader_hint::Node;
use crate::transport::Failure;
use crate::transport::call::{Reply, Request};
use crate::{Code, Error, Transport};

/// The timeout for asking a node which cluster it belongs to.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl Dispatcher {
    /// Returns the bearer for one request to `node`.
    pub(crate) fn visiting(&self, node: &Node, bearer: &Bearer) -> Bearer {
        bearer.visiting(self.home.visit(node))
    }

    /// Makes one attempt, which fails if `node` belongs to another cluster.
    pub(super) async fn call_at_home(
        &self,
        node: &Node,
        transport: Transport,
        bearer: &Bearer,
        call: &dyn Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let reply = self.connections.call(node, transport, &self.visiting(node, bearer), call, limit).await?;
        self.home.admit(node, &reply.header.cluster_id).map_err(Failure::response)?;
        Ok(reply)
    }

    /// Fails if `node` belongs to another cluster. It sends only a read, because a node of an earlier release would serve
    /// any request.
    pub(super) async fn check_cluster(&self, node: &Node, transport: Transport) -> Result<(), Failure> {
        let (bearer, request) = (self.credentials().bearer(), wire::MembersRequest {});
        let asked = self.call_at_home(node, transport, &bearer, &request, self.lengthen(CHECK_TIMEOUT));
        match self
            .within(CHECK_TIMEOUT, asked)
            .await
            .unwrap_or_else(|| Err(Failure::timed_out(CHECK_TIMEOUT)))
        {
            Err(failure) if self.home.is_stranger(node) || !failure.reached => {
                let error = Error::new(Code::Unavailable, failure.error.to_string());
                Err(Failure { error, ..failure })
            }
            _ => Ok(()),
        }
    }

    /// Asks the configured addresses that are not among the `members` for their cluster. The first node to respond may have
    /// been the stranger, and the client would otherwise never meet the majority.
    pub(super) async fn survey(&self, members: &wire::MembersResponse) {
        let mut others = self.nodes().order_configured(Instant::now());
        for member in members.members.iter().filter_map(Node::from_member) {
            let address = self.nodes().direct_address_of(&member);
            others.retain(|node| address.as_ref() != Ok(node));
        }
        for node in others {
            if let Ok(transport) = self.transport_for(&node).await {
                let _ = self.check_cluster(&node, transport).await; // the home has taken note
            }
        }
    }

    /// Forgets the strangers that have stopped or that are no longer among the known nodes.
    pub(super) async fn review_strangers(&self) {
        for (node, _) in self.home.strangers() {
            let is_known = self.nodes().order(Instant::now()).contains(&node);
            if !is_known || self.transport_for(&node).await.is_err_and(|failure| !failure.reached) {
                self.home.forget(&node);
            }
        }
    }
}
