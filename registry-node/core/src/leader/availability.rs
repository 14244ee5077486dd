//! What the leader knows about missing copies and routes without an instance.

use flux_records::Placement;
use registry_deploys::barriers::UnservedRoutes;

use super::{Coordinator, Inner};
use crate::consensus::Error;

/// The maximum number of services in a list of unserved routes.
const LISTED_MAX: usize = 5_000;

impl Inner {
    pub(super) async fn unserved_routes(&self) -> Result<Vec<UnservedRoutes>, Error> {
        let routed = self.read(|term, catalog, _| term.tracker.unserved_routes(catalog)).await?;
        Ok(routed.into_iter().filter(|routes| routes.count > 0).take(LISTED_MAX).collect())
    }
}

impl Coordinator {
    /// Describes all placements and routed services if this node is the leader, without asking a quorum.
    pub fn own_availability(&self) -> Option<(Vec<Placement>, Vec<UnservedRoutes>)> {
        let found = self.0.look(self.0.consensus.confirmed_term()?, |term, catalog| {
            let placements = term.engine.placements((catalog, &term.tracker), None, "");
            (placements.collect(), term.tracker.unserved_routes(catalog))
        });
        found.ok()
    }
}
