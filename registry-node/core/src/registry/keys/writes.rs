//! Transactions, and the path of every command of the key-value store to the log and the audit log.

use registry_catalog::{
    Outcome, Refusal, Role,
    keys::{
        Action, Failure, KeyCommand, KeyOutcome, KeyRefusal, KeyResult, LOCK_RESERVE_BYTES, Op, OpResult,
        stores_only_locks, validate_ops,
    },
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{READ_ANY, reused_sequence};
use crate::{
    access::Need,
    consensus,
    registry::{Answer, Caller, Consistency, Core, Error, Registry},
};

/// The outcome of a transaction.
#[derive(Clone, Debug)]
pub struct Transacted {
    /// The store's revision.
    pub revision: u64,
    /// The result of each operation, or else the positions and the causes of those that failed.
    pub result: Result<Vec<OpResult>, Vec<(u32, Failure)>>,
}

impl Registry {
    /// Runs `ops` in order, at one revision. `consistency` applies if none of them writes.
    pub async fn transact(
        &self,
        ops: Vec<Op>,
        consistency: Consistency,
        caller: Caller,
    ) -> Result<Answer<Transacted>, Error> {
        validate_ops(&ops)?;
        let operation = match &ops[..] {
            [Op { action: Action::Put { .. }, .. }] => "put_key",
            [Op { action: Action::Delete { .. } | Action::DeletePrefix, .. }] => "delete_key",
            _ => "transact",
        };
        let core: &Core = self.authorize(operation, ops.first().map_or(READ_ANY, need))?;
        ops.iter().skip(1).try_for_each(|op| self.require(operation, need(op)))?;
        let reserve = if stores_only_locks(&ops) { LOCK_RESERVE_BYTES } else { 0 };
        let bytes_max = core.limits.key_store_bytes_max + reserve;
        let KeyOutcome { revision, result } = if ops.iter().any(|op| op.action.is_write()) {
            self.propose_keys(core, operation, KeyCommand::Txn { ops, bytes_max }, caller).await?
        } else {
            self.fresh_keys(core, operation, consistency).await?;
            core.watchable.read_keys(|keys, _| keys.evaluate(&ops, self.identity().name(), bytes_max))
        };
        let result = match result {
            KeyResult::Done(results) => Ok(results),
            KeyResult::Failed(failures) => Err(failures),
            KeyResult::Refused(refusal) => return Err(self.key_refusal(operation, &refusal)),
            _ => return Err(reused_sequence()),
        };
        Ok(core.answer(Transacted { revision, result }))
    }

    /// Validates and proposes a command that has been authorized in full. A refusal becomes an error.
    pub(in crate::registry) async fn propose_keys(
        &self,
        core: &Core,
        operation: &'static str,
        command: KeyCommand,
        caller: Caller,
    ) -> Result<KeyOutcome, Error> {
        command.validate()?;
        let mut entry = self.audit(operation, || {
            let mut fields = describe(&command);
            (fields["by"], fields["why"]) = (caller.by.as_str().into(), caller.why.as_str().into());
            fields
        });
        let result = self.commit_keys(core, operation, command, caller).await;
        let Ok(outcome) = &result else { return entry.record(result) };
        entry.set("keyRevision", outcome.revision);
        match &outcome.result {
            KeyResult::Failed(_) => {
                entry.finish_as("REFUSED");
                return result;
            }
            KeyResult::Session(session) => entry.set("session", &*session.id),
            KeyResult::Locked { fence } => entry.set("fence", *fence),
            KeyResult::Queued => entry.set("queued", true),
            KeyResult::Ended { found } => entry.set("found", *found),
            _ => {}
        }
        entry.record(result)
    }

    async fn commit_keys(
        &self,
        core: &Core,
        operation: &str,
        command: KeyCommand,
        caller: Caller,
    ) -> Result<KeyOutcome, Error> {
        let (command, _permit) = match command.is_large() {
            true => Box::pin(core.upload(command, self.identity().name()))
                .await
                .map(|(commit, permit)| (commit, Some(permit)))?,
            false => (command, None),
        };
        // Without a number, a repeated write could undo a later one.
        let repeats = caller.repeats && caller.origin.is_some();
        let encoded = self.proposal(command.into(), caller, None);
        match core.replicate(encoded, repeats, Instant::now() + core.limits.call_timeout).await?.outcome {
            Outcome::Keys(KeyOutcome { result: KeyResult::Refused(refusal), .. }) => {
                Err(self.key_refusal(operation, &refusal))
            }
            Outcome::Keys(outcome) => Ok(outcome),
            Outcome::Refused(Refusal::StaleSequence) => Err(Error::StaleSequence),
            _ => Err(reused_sequence()),
        }
    }

    fn key_refusal(&self, operation: &str, refusal: &KeyRefusal) -> Error {
        match refusal {
            KeyRefusal::NotOwner => self.not_session_owner(operation),
            KeyRefusal::UploadLost => {
                consensus::Error::Overloaded { what: "large writes in the cluster".into() }.into()
            }
            other => consensus::Error::Refused { why: other.to_string() }.into(),
        }
    }
}

fn need(op: &Op) -> Need<'_> {
    Need::Keys(if op.action.is_write() { Role::KeyWrite } else { Role::KeyRead }, Some(&op.key))
}

/// Returns the audit fields of a command. They never have a value.
fn describe(command: &KeyCommand) -> Value {
    match command {
        KeyCommand::Txn { ops, .. } => {
            let writes = ops.iter().filter(|op| op.action.is_write());
            let writes =
                Vec::from_iter(writes.map(|op| json!({ "action": op.action.name(), "key": &*op.key })));
            json!({ "keys": writes })
        }
        KeyCommand::CreateSession { spec, .. } => json!({ "name": spec.name, "ttlMs": spec.ttl_ms }),
        KeyCommand::EndSession { id, .. } => json!({ "session": &**id }),
        KeyCommand::Lock { key, session, .. } | KeyCommand::Unlock { key, session } => {
            json!({ "key": &**key, "session": &**session })
        }
        KeyCommand::EndDelay { key } => json!({ "key": &**key }),
        _ => json!({}),
    }
}
