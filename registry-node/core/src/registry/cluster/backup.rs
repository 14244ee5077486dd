//! Backup and restore of the catalog.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use registry_catalog::{Catalog, Command, Outcome, Proposal, Provenance, Record, Spec, Status};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    access::Need,
    consensus::{self, EncodedProposal},
    registry::{Answer, Consistency, Core, Error, Registry},
};

/// The maximum records in one restore call, and the number proposed concurrently so that they share log entries.
const RESTORE_MAX: usize = 1_024;
const RESTORE_AT_ONCE: usize = 256;

/// The catalog at one revision.
#[derive(Debug, Clone)]
pub struct Backup {
    /// An immutable copy of the catalog. Holding it does not block writes.
    pub catalog: Arc<Catalog>,
    /// The index of the last log entry applied to `catalog`.
    pub index: u64,
}

impl Backup {
    /// Returns the records to save, sorted by id. They include the instances that expired in maintenance, so that those
    /// stay in maintenance after a restore.
    pub fn records(&self) -> Vec<Arc<Record>> {
        let mut records = self.catalog.list(None);
        let registered = records.len();
        records.extend(self.catalog.expired_in_maintenance().cloned());
        if records.len() > registered {
            records.sort_by(|one, other| one.spec.id.cmp(&other.spec.id));
        }
        records
    }
}

/// How a restore treats instances that are already registered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreMode {
    /// The restore fails if any instance is registered.
    IntoEmpty,
    /// Registered instances are kept.
    Keep,
    /// Restored instances replace registered instances with the same ID.
    Replace,
}

impl RestoreMode {
    fn name(self) -> &'static str {
        match self {
            RestoreMode::IntoEmpty => "into_empty",
            RestoreMode::Keep => "keep",
            RestoreMode::Replace => "replace",
        }
    }
}

/// The result of one restore call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Restored {
    /// The number of records registered.
    pub restored: u32,
    /// The number of records skipped because their ID was already registered.
    pub kept: u32,
}

impl Registry {
    /// Returns the whole catalog with a linearizable read.
    pub async fn backup(&self) -> Result<Answer<Backup>, Error> {
        let core = self.authorize("backup", Need::Admin)?;
        let entry = self.audit("backup", || json!({}));
        let fresh = core.fresh(Consistency::Linearizable, 0).await;
        entry.finish(&fresh);
        fresh?;
        let (catalog, index) = core.watchable.catalog_and_index();
        Ok(core.answer_at(catalog.revision(), Backup { catalog, index }))
    }

    /// Registers validated records concurrently. Each keeps its actor, reason and time, and gets the caller's identity.
    /// An error reports no effect only if no record was restored. The call can be repeated in the `Keep` and `Replace`
    /// modes.
    pub async fn restore(
        &self,
        mut records: Vec<(Spec, Provenance)>,
        mode: RestoreMode,
    ) -> Result<Answer<Restored>, Error> {
        let core = self.authorize("restore", Need::Admin)?;
        let entry = self.audit("restore", || {
            let ids: Vec<&str> = records.iter().take(RESTORE_MAX).map(|(spec, _)| spec.id.as_str()).collect();
            json!({ "instances": ids, "mode": mode.name() })
        });
        let identity = self.recorded_identity();
        for (_, cause) in &mut records {
            cause.identity = identity.into();
        }
        let restored = core.restore(records, mode).await;
        entry.finish(&restored);
        restored
    }
}

impl Core {
    async fn restore(
        &self,
        records: Vec<(Spec, Provenance)>,
        mode: RestoreMode,
    ) -> Result<Answer<Restored>, Error> {
        if records.len() > RESTORE_MAX {
            let why = format!(
                "{} in one call, at most {RESTORE_MAX} are allowed: split them into several calls",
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
            let (spec, cause): (Arc<Spec>, Arc<Provenance>) = (Arc::new(spec), Arc::new(cause));
            let propose = |command| {
                let proposal = Proposal::new(command, cause.clone());
                self.consensus.propose(EncodedProposal::new(proposal), deadline)
            };
            let effect = propose(Command::Register { spec: spec.clone(), expected }).await?;
            // A registration does not end maintenance, but the catalog must match the backup.
            if let Outcome::Registered(record) = &effect.outcome
                && mode == RestoreMode::Replace
                && (record.spec.status, spec.status) == (Status::Maintenance, Status::Up)
            {
                let (id, reg_rev) = (spec.id.clone(), Some(record.reg_rev));
                let ended = propose(Command::SetStatus { id, status: Status::Up, reg_rev }).await;
                ended.map_err(|error| consensus::Error::Unknown { why: error.to_string() })?;
            }
            Ok(effect)
        };
        let outcomes = stream::iter(records).map(register).buffer_unordered(RESTORE_AT_ONCE);
        Ok(self.answer(sum_outcomes(outcomes.collect::<Vec<_>>().await)?))
    }
}

/// Combines the outcomes of a restore call. An unknown outcome takes precedence over other errors.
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
            let why = format!("restore failed after {} records were restored: {error}", restored.restored);
            Err(consensus::Error::Unknown { why }.into())
        }
    }
}

#[cfg(test)]
mod tests;
