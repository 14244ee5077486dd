//! Commits a random id for each leadership, and records the rollbacks that peers reveal.

use std::time::Duration;

use registry_catalog::{Command, Outcome, Proposal, lineage::LineageCommand};
use serde_json::json;
use tokio::time::{Instant, sleep};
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

/// The least time between two leaderships that begin for that reason. A starved process oversleeps again and again, and would
/// otherwise push every earlier leadership out of the catalog.
const CLOCK_STEP_PAUSE: Duration = Duration::from_secs(60);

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

/// Decides when a step of the wall clock begins a leadership.
#[derive(Default)]
struct ClockSteps {
    is_pending: bool,
    last: Option<Instant>,
}

impl ClockSteps {
    /// `slept` is the length of the last tick by the wall clock.
    fn is_due(&mut self, slept: Duration, now: Instant) -> bool {
        self.is_pending |= slept > CLOCK_STEP;
        let is_due = self.is_pending && self.last.is_none_or(|last| now >= last + CLOCK_STEP_PAUSE);
        if is_due {
            *self = ClockSteps { is_pending: false, last: Some(now) };
        }
        is_due
    }
}

impl Inner {
    /// Never returns.
    pub(super) async fn keep_lineage(&self) {
        let (mut begun, mut steps) = (None, ClockSteps::default());
        loop {
            let before = real_time();
            self.consensus.tick(TICK).await;
            let slept = before.zip(real_time()).map(|(before, after)| before.abs_diff(after));
            if steps.is_due(slept.unwrap_or_default(), Instant::now()) {
                begun = None;
            }
            let term = self.consensus.confirmed_term();
            if term.is_none() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_steps_begin_one_leadership_a_minute() {
        let (mut steps, start) = (ClockSteps::default(), Instant::now());
        for (at, slept, expected) in
            [(0, 1, false), (3, 3, true), (6, 3, false), (63, 1, true), (200, 1, false)]
        {
            let now = start + Duration::from_secs(at);
            assert_eq!(steps.is_due(Duration::from_secs(slept), now), expected, "at {at} s");
        }
    }
}
