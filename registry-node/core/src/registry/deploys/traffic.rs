//! The traffic that the balancers have counted, on any node.
//!
//! The leader does not know the caller, so this node removes the services that the caller may not read.

use registry_catalog::Role;
use registry_deploys::traffic::{TrafficFilter, TrafficList};
use tokio::time::Instant;

use crate::{
    access::Need,
    leader::{Call, Response},
    registry::{Answer, Error, Registry, unexpected},
};

impl Registry {
    /// Describes the traffic of one service, or of all that the caller may read.
    pub async fn traffic(&self, filter: TrafficFilter) -> Result<Answer<TrafficList>, Error> {
        let core = self.authorize("list_traffic", Need::read(filter.service.as_ref()))?;
        match core.ask_leader(Call::Traffic(filter), Instant::now(), &mut false).await? {
            (revision, Response::Traffic(list)) => Ok(core.answer_at(revision, self.readable_traffic(list))),
            _ => Err(unexpected()),
        }
    }

    /// Describes the readable services for a metrics scrape. Returns `None` unless this node is the leader.
    pub fn own_traffic(&self) -> Option<TrafficList> {
        let core = self.authorize("metrics", Need::Monitor).ok()?;
        core.deploys.coordinator.own_traffic().map(|list| self.readable_traffic(list))
    }

    fn readable_traffic(&self, mut list: TrafficList) -> TrafficList {
        list.services.retain(|traffic| self.identity().allows(Role::Read, &traffic.service));
        list
    }
}
