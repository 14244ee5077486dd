//! What the leader knows about hosts, the states of services, missing copies and routes without an instance.

use std::collections::BTreeSet;

use flux_records::Placement;
use registry_catalog::{Catalog, ServiceName};
use registry_deploys::{
    barriers::{Shortage, UnservedRoutes, placement_shortages},
    host_states::{ExpectedHost, Hearing, HostReport},
    service_states::{Knowledge, ServiceState},
};
use tokio::time::Instant;

use super::{Coordinator, DeployResponse, Inner, Term};
use crate::{access, consensus::Error};

/// The maximum number of entries in a list of unserved routes or of losses.
const LISTED_MAX: usize = 5_000;

/// A page of states ends once it has this many services and problems together.
const PAGE_ENTRIES_MAX: usize = 1_000;

impl Term {
    fn knowledge<'a>(&'a self, catalog: &'a Catalog) -> Knowledge<'a> {
        let Term { tracker, engine, traffic, .. } = self;
        Knowledge {
            catalog,
            tracker,
            engine,
            traffic,
            now: Instant::now().into_std(),
            now_ms: access::now_ms(),
        }
    }
}

impl Inner {
    pub(super) async fn states(
        &self,
        service: Option<&ServiceName>,
        after: &str,
    ) -> Result<DeployResponse, Error> {
        self.read(|term, catalog, _| {
            let (mut all, mut page, mut entries) =
                (term.knowledge(catalog).states(service, after), Vec::new(), 0);
            while entries < PAGE_ENTRIES_MAX
                && let Some(mut state) = all.next()
            {
                // The output is large, and only the view of one service shows it.
                if service.is_none() {
                    state.omit_output();
                }
                entries += 1 + state.problems.len();
                page.push(state);
            }
            DeployResponse::States { page, more: all.next().is_some() }
        })
        .await
    }

    pub(super) async fn unserved_routes(&self) -> Result<Vec<UnservedRoutes>, Error> {
        let routed = self.read(|term, catalog, _| term.tracker.unserved_routes(catalog)).await?;
        Ok(routed.into_iter().filter(|routes| routes.count > 0).take(LISTED_MAX).collect())
    }

    pub(super) async fn losses(
        &self,
        service: Option<&ServiceName>,
        hosts: &BTreeSet<String>,
    ) -> Result<Vec<Shortage>, Error> {
        self.read(|term, catalog, _| {
            let placements = Vec::from_iter(term.engine.placements((catalog, &term.tracker), service, ""));
            let mut shortages = term.tracker.shortages(catalog, service, hosts);
            shortages.extend(placement_shortages(&term.tracker, catalog, &placements, hosts));
            shortages.into_iter().filter(|it| it.is_loss).take(LISTED_MAX).collect()
        })
        .await
    }
}

impl Coordinator {
    /// Describes `hosts` if this node is the leader, without asking a quorum.
    pub fn own_host_states(&self, hosts: &[ExpectedHost]) -> Option<Vec<HostReport>> {
        let nodes = &self.0.consensus.silences();
        let found =
            self.0.look(self.0.consensus.confirmed_term()?, |Term { tracker, engine, .. }, catalog| {
                let now = Instant::now().into_std();
                Hearing { catalog, tracker, engine, nodes, now, now_ms: access::now_ms() }.describe(hosts)
            });
        found.ok()
    }

    /// Describes all placements, routed services and states if this node is the leader, without asking a quorum.
    pub fn own_availability(&self) -> Option<(Vec<Placement>, Vec<UnservedRoutes>, Vec<ServiceState>)> {
        let found = self.0.look(self.0.consensus.confirmed_term()?, |term, catalog| {
            let placements = term.engine.placements((catalog, &term.tracker), None, "");
            let states = term.knowledge(catalog).states(None, "");
            (placements.collect(), term.tracker.unserved_routes(catalog), states.collect())
        });
        found.ok()
    }
}
