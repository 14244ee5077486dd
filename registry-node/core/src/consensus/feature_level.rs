//! Feature levels, which keep a cluster of mixed versions from replicating anything that a member does not support.
//!
//! Each node includes its supported level in the requests and responses of the corruption check, once a second. When
//! every member supports a higher level than the cluster's, the leader raises the cluster's level permanently. Peers
//! then reject an older binary: it cannot join, and it halts if it is a member. A node also checks its own level,
//! because no peer may be reachable.

use registry_catalog::{Catalog, Command, Proposal};
use tokio::time::Instant;
use tonic::Status;
use tracing::{info, warn};

use super::{
    Consensus, provenance,
    types::{EncodedProposal, LeaderState},
};

impl Consensus {
    /// Raises the cluster's level to `understood`, the level that all members support, if that is higher and this node
    /// is the leader. A failure is retried after the next corruption check.
    pub(super) async fn raise_level(&self, understood: u32, deadline: Instant) {
        let leads = matches!(self.leader_state(), LeaderState::Here { .. });
        if !leads || understood <= self.0.watchable.read(Catalog::feature_level) {
            return;
        }
        let cause = provenance("registry".into(), "all members support this feature level".into());
        let command = Command::SetFeatureLevel { level: understood };
        match self.propose(EncodedProposal::new(Proposal { command, cause, origin: None }), deadline).await {
            Ok(_) => info!(feature_level = understood, "raised the cluster's feature level"),
            Err(error) => {
                warn!(%error, feature_level = understood, "failed to raise the cluster's feature level, will retry")
            }
        }
    }

    /// Halts this node if the binary does not support the cluster's level in the applied state.
    pub(super) async fn halt_if_outdated(&self) {
        if let Err(refused) = self.admit(self.0.id, self.0.feature_level) {
            self.halt(refused.message().to_owned()).await;
        }
    }

    /// Rejects node `from` if its supported level is below the cluster's.
    pub(super) fn admit(&self, from: u64, understood: u32) -> Result<(), Status> {
        let level = self.0.watchable.read(Catalog::feature_level);
        if understood >= level {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "the cluster has reached feature level {level}, but node {from} supports only {understood}: start it with a \
             newer binary"
        )))
    }
}
