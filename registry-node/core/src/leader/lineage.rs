//! Commits a random id for each leadership, and records the rollbacks that peers reveal.

use std::time::Duration;

use registry_catalog::{Command, LEVEL_8, Outcome, Proposal, lineage::LineageCommand};
use serde_json::json;
use tokio::time::sleep;
use tracing::{debug, error};

use super::{Inner, TICK};
use crate::{
    cause::registry_cause,
    consensus::Error,
    sim_context::{random_uuid, real_time},
};

/// A leader whose wall clock moves this far between two ticks begins a new leadership. A virtual machine that is restored
/// with its memory continues its term, and only the clock reveals that.
const CLOCK_STEP: Duration = Duration::from_secs(2);

/// The pause after a failed proposal, as on a full disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns the command that records a rollback. See [`LineageCommand::RecordRollback`].
pub(crate) fn rollback_command(leadership: Option<u64>, witness: &str) -> Command {
    let now_us = real_time().unwrap_or_default().as_micros() as u64;
    Command::Lineage(LineageCommand::RecordRollback { leadership, witness: witness.to_owned(), now_us })
}

/// Logs the rollback if `outcome` has recorded it.
pub(crate) fn log_rollback(outcome: &Outcome, witness: &str) {
    if *outcome == (Outcome::Lineage { changed: true }) {
        error!(witness, "the registry was rolled back and has lost writes: run `registryctl doctor`");
    }
}

impl Inner {
    /// Never returns.
    pub(super) async fn keep_lineage(&self) {
        let (mut begun, mut clock) = (None, real_time());
        loop {
            sleep(TICK).await;
            let before = std::mem::replace(&mut clock, real_time());
            if before.zip(clock).is_some_and(|(before, now)| before.abs_diff(now) > CLOCK_STEP) {
                begun = None;
            }
            let term = self.consensus.confirmed_term();
            if term.is_none() || self.watchable.read(|catalog| catalog.feature_level() < LEVEL_8) {
                continue;
            }
            let due = async {
                if begun != term {
                    let random = random_uuid().as_u64_pair().1;
                    self.propose_lineage(
                        Command::Lineage(LineageCommand::Begin { random }),
                        "a new leadership",
                    )
                    .await?;
                    begun = term;
                }
                self.record_diverged_peers().await
            };
            if let Err(error) = due.await {
                debug!(%error, "failed to commit a leadership or a rollback, will retry");
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn record_diverged_peers(&self) -> Result<(), Error> {
        for (id, position) in self.consensus.diverged_peers() {
            let (leadership, witness) = (Some(position.leadership), format!("node {id}"));
            if !self.watchable.read(|catalog| catalog.lineage().is_new_evidence(leadership)) {
                continue;
            }
            let command = rollback_command(leadership, &witness);
            log_rollback(
                &self.propose_lineage(command, "a node has writes that the leader lacks").await?,
                &witness,
            );
            let line =
                || json!({ "operation": "record_rollback", "identity": "registry", "witness": witness });
            if let Some(audit) = self.audit.get() {
                audit.change(line).finish_as("ok");
            }
        }
        Ok(())
    }

    async fn propose_lineage(&self, command: Command, why: &str) -> Result<Outcome, Error> {
        Ok(self.consensus.propose_here(Proposal::new(command, registry_cause(why).now())).await?.outcome)
    }
}
