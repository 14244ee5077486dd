//! Backup and restore of the catalog.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use registry_catalog::{Catalog, Command, Outcome, Proposal, Provenance, Spec};
use tokio::time::Instant;

use super::{Answer, Consistency, Registry, error::Error};
use crate::consensus::{self, EncodedProposal};

/// Records of one restore call, and how many of them are proposed at once: they share log entries.
const RESTORE_MAX: usize = 1_024;
const RESTORE_AT_ONCE: usize = 256;

/// The catalog at one revision.
#[derive(Debug, Clone)]
pub struct Backup {
    /// All of it; writes go on beside.
    pub catalog: Arc<Catalog>,
    /// It holds what the log says up to here.
    pub index: u64,
}

/// What becomes of instances that are registered when others are restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreMode {
    /// There must be none.
    IntoEmpty,
    /// They stay.
    Keep,
    /// They give way to those of the same id.
    Replace,
}

/// What became of the records of one call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Restored {
    /// Registered.
    pub restored: u32,
    /// Something was registered under their id, and stayed.
    pub kept: u32,
}

impl Registry {
    /// The whole catalog now, as linearizable reads see it.
    pub async fn backup(&self) -> Result<Answer<Backup>, Error> {
        self.fresh(Consistency::Linearizable, 0).await?;
        let (catalog, index) = self.watchable.catalog_and_index();
        Ok(self.answer_at(catalog.revision(), Backup { catalog, index }))
    }

    /// Registers records, which are valid, as they were, with the provenance they had, many at once. An error says that nothing
    /// happened only if nothing did; the same call can be repeated in the modes that allow for what is there.
    pub async fn restore(
        &self,
        records: Vec<(Spec, Provenance)>,
        mode: RestoreMode,
    ) -> Result<Answer<Restored>, Error> {
        if records.len() > RESTORE_MAX {
            let why = format!(
                "are {} in one call, at most {RESTORE_MAX} are taken: send several calls",
                records.len()
            );
            return Err(Error::Invalid { field: "instances".into(), why });
        }
        if mode == RestoreMode::IntoEmpty {
            self.fresh(Consistency::Linearizable, 0).await?;
            let there = self.watchable.read(Catalog::len);
            if there > 0 {
                return Err(consensus::Error::Refused {
                    why: format!("the cluster holds {there} instances"),
                }
                .into());
            }
        }
        let expected = (mode != RestoreMode::Replace).then_some(0);
        let deadline = Instant::now() + self.limits.call_timeout;
        let register = async |(spec, cause)| {
            let (spec, cause) = (Arc::new(spec), Arc::new(cause));
            let command = Command::Register { spec, expected };
            self.consensus
                .propose(EncodedProposal::new(Proposal { command, cause, origin: None }), deadline)
                .await
        };
        let outcomes = stream::iter(records).map(register).buffer_unordered(RESTORE_AT_ONCE);
        Ok(self.answer(sum_outcomes(outcomes.collect::<Vec<_>>().await)?))
    }
}

/// What became of a call's records together. A failure that leaves open whether one was restored outweighs all others.
fn sum_outcomes(outcomes: impl IntoIterator<Item = consensus::Outcome>) -> Result<Restored, Error> {
    let (mut restored, mut failed) = (Restored::default(), None);
    for outcome in outcomes {
        match outcome.map(|effect| effect.outcome) {
            Ok(Outcome::Registered(_)) => restored.restored += 1,
            Ok(_) => restored.kept += 1,
            Err(error) if failed.as_ref().is_none_or(Error::had_no_effect) => failed = Some(error.into()),
            Err(_) => {}
        }
    }
    match failed {
        None => Ok(restored),
        Some(error) if restored.restored == 0 => Err(error),
        Some(error) => {
            let why = format!("{} records were restored, others were not: {error}", restored.restored);
            Err(consensus::Error::Unknown { why }.into())
        }
    }
}

#[cfg(test)]
mod tests;
