//! What may be replicated while the members run programs of several versions: nothing that one of them would not
//! understand.
//!
//! Each node says what it understands with what the audit asks the others every second, and with what it answers. Once
//! every member understands more than the cluster's level, the leader raises it, for good. From then on a program that
//! understands less is refused by whomever it asks: it cannot join, and as a member it takes no part. It refuses itself,
//! too: there may be no peer, or none that answers.

use registry_catalog::{Catalog, Command, Proposal};
use tokio::time::Instant;
use tonic::Status;
use tracing::{info, warn};

use super::{
    Consensus, provenance,
    types::{EncodedProposal, LeaderState},
};

impl Consensus {
    /// Raises the cluster's level to what all its members understand, if that is more and this node leads. What fails is
    /// tried again after the next audit.
    pub(super) async fn raise_level(&self, understood: u32, deadline: Instant) {
        let leads = matches!(self.leader_state(), LeaderState::Here { .. });
        if !leads || understood <= self.0.watchable.read(Catalog::feature_level) {
            return;
        }
        let cause = provenance("registry".into(), "every member understands it".into());
        let command = Command::SetFeatureLevel { level: understood };
        match self.propose(EncodedProposal::new(Proposal { command, cause, origin: None }), deadline).await {
            Ok(_) => info!(feature_level = understood, "raised the cluster's feature level"),
            Err(error) => {
                warn!(%error, feature_level = understood, "the cluster's feature level is not raised yet")
            }
        }
    }

    /// Takes no part any more if this program understands less than the cluster's level, as far as it has applied.
    pub(super) async fn halt_if_outdated(&self) {
        if let Err(refused) = self.admit(self.0.id, self.0.feature_level) {
            self.halt(refused.message().to_owned()).await;
        }
    }

    /// Refuses the node `from` if it understands less than the cluster's level.
    pub(super) fn admit(&self, from: u64, understood: u32) -> Result<(), Status> {
        let level = self.0.watchable.read(Catalog::feature_level);
        if understood >= level {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "the cluster has reached feature level {level}, and node {from} understands {understood}: start it with a \
             newer program"
        )))
    }
}
