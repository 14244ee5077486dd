//! What the leader knows about hosts, missing copies and routes without an instance.

use std::collections::BTreeSet;

use flux_records::Placement;
use registry_catalog::ServiceName;
use registry_deploys::{
    barriers::{Shortage, UnservedRoutes, placement_shortages},
    host_states::{ExpectedHost, Hearing, HostReport},
};
use tokio::time::Instant;

use super::{Coordinator, Inner, Term};
use crate::{access, consensus::Error};

/// The maximum number of entries in a list of unserved routes or of losses.
const LISTED_MAX: usize = 5_000;

impl Inner {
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
            shortages.extend(placement_shortages(catalog, &placements, hosts));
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

    /// Describes all placements and routed services if this node is the leader, without asking a quorum.
    pub fn own_availability(&self) -> Option<(Vec<Placement>, Vec<UnservedRoutes>)> {
        let found = self.0.look(self.0.consensus.confirmed_term()?, |term, catalog| {
            let placements = term.engine.placements((catalog, &term.tracker), None, "");
            (placements.collect(), term.tracker.unserved_routes(catalog))
        });
        found.ok()
    }
}
