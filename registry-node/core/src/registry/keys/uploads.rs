//! Paces large writes. Their parts go through the log one entry at a time, so other writes and Raft's heartbeats never
//! wait behind a whole value.

use std::time::Duration;

use futures_util::future::try_join_all;
use registry_catalog::{
    Proposal,
    keys::{KeyCommand, KeyRefusal, KeyResult},
};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep, timeout},
};

use crate::{
    cause::Cause,
    consensus::{self, EncodedProposal},
    registry::{Consistency, Core, Error},
    sim_context::random_uuid,
};

/// The large writes that a node sends at once: half of the log entries that can be in flight.
const RUNNING_MAX: usize = 2;
/// The large writes that may wait for their turn, each with its value in memory.
const WAITING_MAX: usize = 32;
/// The parts that fit in one log entry.
const PARTS_AT_ONCE: usize = 2;
/// The pause between entries. It leaves a fast disk time for snapshots.
const PAUSE: Duration = Duration::from_millis(2);

/// A node's permits for large writes.
pub(in crate::registry) struct Uploads {
    running: Semaphore,
    waiting: Semaphore,
}

impl Default for Uploads {
    fn default() -> Self {
        Self { running: Semaphore::new(RUNNING_MAX), waiting: Semaphore::new(WAITING_MAX) }
    }
}

impl Core {
    /// Replicates the parts of a large command. Returns the command that commits them, and a permit to hold until then.
    /// After an error, no key has changed.
    pub(super) async fn upload(
        &self,
        command: KeyCommand,
        identity: &str,
    ) -> Result<(KeyCommand, SemaphorePermit<'_>), Error> {
        if self.overfills(&command, identity).is_some() {
            // This node may not know of a deletion yet.
            self.fresh(Consistency::Linearizable, 0).await?;
            if let Some(full) = self.overfills(&command, identity) {
                return Err(consensus::Error::Refused { why: full.to_string() }.into());
            }
        }
        let overloaded = || consensus::Error::Overloaded {
            what: format!("large writes: a node runs {RUNNING_MAX} at once, and at most {WAITING_MAX} wait"),
        };
        let waiting = self.uploads.waiting.try_acquire().map_err(|_| overloaded())?;
        let turn = timeout(self.limits.call_timeout, self.uploads.running.acquire()).await;
        let permit = turn.map_err(|_| overloaded())?.expect("the semaphore is never closed");
        drop(waiting);
        let (high, low) = random_uuid().as_u64_pair();
        let (mut parts, commit) = command.split(high ^ low);
        while !parts.is_empty() {
            let next = parts.split_off(parts.len().saturating_sub(PARTS_AT_ONCE));
            try_join_all(Vec::from_iter(next.into_iter().map(|part| self.stage(part)))).await?;
            sleep(PAUSE).await;
        }
        Ok((commit, permit))
    }

    /// Returns the refusal if the store has no room for the command, whose parts then need not enter the log.
    fn overfills(&self, command: &KeyCommand, identity: &str) -> Option<KeyRefusal> {
        let KeyCommand::Txn { ops, bytes_max } = command else { return None };
        match self.watchable.read_keys(|keys, _| keys.evaluate(ops, identity, *bytes_max)).result {
            KeyResult::Refused(full @ KeyRefusal::StoreFull { .. }) => Some(full),
            _ => None,
        }
    }

    async fn stage(&self, part: KeyCommand) -> Result<(), Error> {
        let encoded = EncodedProposal::new(Proposal::new(part.into(), Cause::default().now()));
        match self.replicate(encoded, true, Instant::now() + self.limits.call_timeout).await {
            Err(Error::Consensus(consensus::Error::Unknown { why })) => Err(consensus::Error::NotReady {
                why: format!("a part of the write was not confirmed: {why}"),
            }
            .into()),
            // The commit fails if a part is missing.
            result => result.map(drop),
        }
    }
}
