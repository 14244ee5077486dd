//! Routes without an instance, and the metrics of those and of placements, for the services that the caller may read.

use std::collections::BTreeSet;

use registry_catalog::{Role, ServiceName, tables::Table};
use registry_deploys::barriers::{Shortage, UnservedRoutes};
use tokio::time::Instant;

use crate::{
    access::Need,
    leader::{Call, Response},
    metrics::availability,
    registry::{Answer, Error, Registry, unexpected},
};

impl Registry {
    /// Lists the services that have a route whose requests no instance can take.
    pub async fn unserved_routes(&self) -> Result<Answer<Vec<UnservedRoutes>>, Error> {
        let core = self.authorize("list_unserved_routes", Need::read(None))?;
        let (revision, Response::UnservedRoutes(mut list)) =
            core.ask_leader(Call::UnservedRoutes, Instant::now(), &mut false).await?
        else {
            return Err(unexpected());
        };
        list.retain(|routes| self.identity().allows(Role::Read, &routes.service));
        Ok(core.answer_at(revision, list))
    }

    /// Lists what one service, or each, would lose without the instances and workers at the addresses `hosts`.
    pub async fn losses(
        &self,
        service: Option<ServiceName>,
        hosts: BTreeSet<String>,
    ) -> Result<Answer<Vec<Shortage>>, Error> {
        let core = self.authorize("list_losses", Need::read(service.as_ref()))?;
        let (revision, Response::Losses(mut list)) =
            core.ask_leader(Call::Losses { service, hosts }, Instant::now(), &mut false).await?
        else {
            return Err(unexpected());
        };
        list.retain(|loss| self.identity().allows(Role::Read, &loss.service));
        Ok(core.answer_at(revision, list))
    }

    /// Returns `None` unless this node is the leader.
    pub fn availability_metrics(&self) -> Option<availability::Gauges> {
        let core = self.authorize("metrics", Need::Monitor).ok()?;
        let (mut placements, mut routed) = core.deploys.coordinator.own_availability()?;
        placements.retain(|placement| self.may_read_row(Table::Placements, &placement.service));
        routed.retain(|routes| self.identity().allows(Role::Read, &routes.service));
        Some(availability::gather(&placements, &routed))
    }
}
