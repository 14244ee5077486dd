//! Passes the counts in participants' reports to the leader's [`TrafficLog`](registry_deploys::traffic::TrafficLog).

use registry_deploys::traffic::{Batch, TrafficFilter, TrafficList};
use tokio::time::Instant;

use super::{Coordinator, Inner};
use crate::consensus::Error;

impl Inner {
    /// Records a batch of `participant`. A participant of one service counts only for that service.
    pub(super) fn record_traffic(&self, term: u64, participant: &str, mut batch: Batch) -> Result<(), Error> {
        self.look(term, |term, catalog| {
            let Some(entry) = catalog.roster().get(participant) else { return };
            batch.samples.retain(|sample| entry.service.as_ref().is_none_or(|own| *own == sample.service));
            term.traffic.record(participant, batch, Instant::now().into_std());
        })
    }
}

impl Coordinator {
    /// Describes the traffic of all services if this node is the leader, without asking a quorum.
    pub fn own_traffic(&self) -> Option<TrafficList> {
        let (term, now) = (self.0.consensus.confirmed_term()?, Instant::now().into_std());
        self.0.look(term, |term, catalog| term.traffic.list(catalog, &TrafficFilter::default(), now)).ok()
    }
}
