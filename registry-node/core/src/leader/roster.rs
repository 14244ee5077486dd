//! Proposes the changes to the roster that the tracker asks for.

use futures_util::future::join_all;
use registry_catalog::{Command, Proposal};
use serde_json::json;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Inner;
use crate::consensus;

/// The maximum number of changes per second.
const CHANGES_MAX: usize = 64;

impl Inner {
    pub(super) async fn keep_roster(&self) {
        let Some(term) = self.consensus.confirmed_term() else { return };
        let changes = self.look(term, |term, _| term.tracker.roster_changes(Instant::now().into_std()));
        let changes = changes.into_iter().flatten().take(CHANGES_MAX);
        join_all(changes.map(|(command, why)| self.change_roster(command, why))).await;
    }

    async fn change_roster(&self, command: Command, why: &'static str) {
        let (operation, id) = match &command {
            Command::Leave { id } => ("leave", id.clone()),
            Command::SetPhase { id, .. } => ("set_phase", id.clone()),
            _ => unreachable!("the command does not change an entry of the roster"),
        };
        let proposal = Proposal::new(command, consensus::provenance("registry".into(), why.into()));
        if let Err(error) = self.consensus.propose_here(proposal).await {
            return warn!(participant = id, operation, %error, "failed to change the roster, will retry");
        }
        info!(participant = id, operation, why, "changed the roster");
        if let Some(audit) = self.audit.get() {
            let line =
                || json!({ "operation": operation, "identity": "registry", "participant": id, "why": why });
            audit.change(line).finish_as("ok");
        }
    }
}
