//! Views of the whole cluster for operators, on any node: where traffic goes, recent barriers and the state of each node.
//!
//! The leader does not know the caller, so this node removes the services that the caller may not read.

use registry_catalog::{InstanceId, Role, ServiceName};
use registry_deploys::barriers::{BarrierFilter, BarrierList, Rotation, RotationList};
use serde_json::json;
use tokio::time::Instant;
use tracing::info;

use crate::{
    access::Need,
    leader::{Call, NodeReport, Response},
    registry::{Answer, Caller, Core, Error, Member, Registry, unexpected},
};

impl Registry {
    /// Returns the state of an instance at each participant.
    pub async fn rotation(&self, id: InstanceId) -> Result<Answer<Vec<Rotation>>, Error> {
        let core = self.authorize("get_rotation", Need::read(None))?;
        let (revision, Response::Rotation(service, states)) = core.view(Call::Rotation(id)).await? else {
            return Err(unexpected());
        };
        self.require("get_rotation", Need::read(Some(&service)))?;
        Ok(core.answer_at(revision, states))
    }

    /// Summarises the states of the instances of one service, or of all that the caller may read.
    pub async fn list_rotation(&self, service: Option<ServiceName>) -> Result<Answer<RotationList>, Error> {
        let core = self.authorize("list_rotation", Need::read(service.as_ref()))?;
        let (revision, Response::Rotations(mut list)) = core.view(Call::ListRotation(service)).await? else {
            return Err(unexpected());
        };
        for summaries in [&mut list.versions, &mut list.instances] {
            summaries.retain(|summary| self.identity().allows(Role::Read, &summary.service));
        }
        Ok(core.answer_at(revision, list))
    }

    /// Lists up to `limit` barriers. A settings barrier names no service, so it needs `read` for all of them.
    pub async fn barriers(&self, filter: BarrierFilter, limit: usize) -> Result<Answer<BarrierList>, Error> {
        let core = self.authorize("list_barriers", Need::read(filter.service.as_ref()))?;
        let (revision, Response::Barriers(mut list)) = core.view(Call::ListBarriers(filter)).await? else {
            return Err(unexpected());
        };
        list.barriers.retain(|barrier| match &barrier.instance {
            Some((_, service)) => self.identity().allows(Role::Read, service),
            None => self.identity().allows_all(Role::Read),
        });
        list.more |= list.barriers.len() > limit;
        list.barriers.truncate(limit);
        Ok(core.answer_at(revision, list))
    }

    /// Returns each member with its own report, or with the reason why there is none. It needs no leader.
    pub async fn nodes(&self) -> Result<Answer<Vec<(Member, Result<NodeReport, String>)>>, Error> {
        let core = self.authorize("list_nodes", Need::Monitor)?;
        let nodes = core.deploys.coordinator.nodes().await;
        Ok(core.answer(nodes))
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter. A follower forwards the call.
    pub async fn move_leader(&self, to: Option<u64>, caller: Caller) -> Result<Answer<()>, Error> {
        let core = self.authorize("move_leader", Need::Admin)?;
        let Caller { by, why, .. } = caller;
        let audit = self.audit("move_leader", || json!({ "to": to, "by": by, "why": why }));
        info!(to, by, why, "transferring leadership on request");
        let moved = core.deploys.coordinator.move_leader(to).await.map_err(Error::from);
        audit.finish(&moved);
        moved.map(|()| core.answer(()))
    }
}

impl Core {
    /// Sends a read to the leader, and returns the leader's revision and response.
    async fn view(&self, call: Call) -> Result<(u64, Response), Error> {
        self.ask_leader(call, Instant::now(), &mut false).await
    }
}
