//! Keeps a dispatcher's requests away from the nodes of other clusters. [`Home`](crate::nodes::home::Home) decides which those are.

use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::time::Instant;

use super::Dispatcher;
use crate::nodes::credentials::Bearer;
use crate::nodes::home::Membership;
use crate::nodes::leader_hint::Node;
use crate::nodes::survey::Survey;
use crate::nodes::transport::Failure;
use crate::nodes::transport::call::{Reply, Request};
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

    /// Fails if `node` belongs to another cluster. It sends only a read, so the failure has had no effect.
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

    pub(super) fn survey(&self) -> Survey {
        Survey {
            connections: Arc::clone(&self.connections),
            home: Arc::clone(&self.home),
            call_timeout: self.limit.max(self.limit_max),
        }
    }

    /// Refreshes the member list, and asks the other addresses for their cluster. On failure, the previous list stays.
    pub(crate) async fn review_members(&self) -> Result<(), Error> {
        let answer = self.call(wire::MembersRequest {}).await;
        let mut own = None;
        if let Ok(answer) = &answer {
            self.learn(&answer.value);
            own = self.nodes().last_responder().and_then(|node| Membership::new(node, &answer.value));
        }
        let known = self.nodes().order(Instant::now());
        self.survey().review(own, &known).await;
        answer.map(drop)
    }
}
