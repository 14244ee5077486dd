//! The states of services, the routes without an instance, and their metrics, for the services that the caller may read.

use std::{collections::BTreeSet, time::Duration};

use registry_catalog::{Role, ServiceName, tables::Table};
use registry_deploys::{
    barriers::{Shortage, UnservedRoutes},
    service_states::ServiceState,
};
use tokio::time::Instant;

use crate::{
    access::Need,
    leader::{Call, DeployCall, DeployResponse, JSON_CALLS_LEVEL, Response},
    metrics::availability,
    registry::{Answer, Error, Registry, unexpected},
};

impl Registry {
    /// Lists a page of the states of the readable services after the name `after`. Also returns the name to go on from, which
    /// is empty at the end.
    pub async fn service_states(
        &self,
        service: Option<ServiceName>,
        mut after: String,
    ) -> Result<Answer<(Vec<ServiceState>, String)>, Error> {
        let core = self.authorize("list_service_states", Need::read(service.as_ref()))?;
        self.require_level(JSON_CALLS_LEVEL, "the states of services").await?;
        let last_name = |page: &[ServiceState]| page.last().map(|state| state.service.to_string());
        loop {
            let call = DeployCall::States { service: service.clone(), after };
            let (revision, DeployResponse::States { mut page, more }) =
                core.ask_engine(call, Duration::ZERO, &mut false).await?
            else {
                return Err(unexpected());
            };
            after = last_name(&page).unwrap_or_default();
            // The name that is returned must be one that the caller may read.
            page.retain(|state| self.identity().allows(Role::Read, &state.service));
            for state in page.iter_mut().filter(|state| !self.identity().allows(Role::Logs, &state.service)) {
                state.omit_output();
            }
            if !more || !page.is_empty() {
                let next = last_name(&page).filter(|_| more).unwrap_or_default();
                return Ok(core.answer_at(revision, (page, next)));
            }
        }
    }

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
        let (mut placements, mut routed, mut states) = core.deploys.coordinator.own_availability()?;
        placements.retain(|placement| self.may_read_row(Table::Placements, &placement.service));
        routed.retain(|routes| self.identity().allows(Role::Read, &routes.service));
        states.retain(|state| self.identity().allows(Role::Read, &state.service));
        Some(availability::gather(&placements, &routed, &states))
    }
}
