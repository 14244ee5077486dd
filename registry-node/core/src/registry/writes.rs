//! Registration, deregistration, status changes and heartbeats.

use std::sync::Arc;

use registry_catalog::{
    Command, Effect, InstanceId, Origin, Outcome, Proposal, Record, Refusal, Spec, Status,
};
use tokio::time::Instant;

use super::{Answer, Registry, error::Error};
use crate::consensus::{self, EncodedProposal};

/// Heartbeats of one call: a follower passes them on whole, and a late one delays only these.
pub(super) const BEATS_MAX: usize = 1_024;

/// Who asks, for people to read later, and how to tell a repeated request.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// A name or an address.
    pub by: String,
    /// The caller's reason.
    pub why: String,
    /// Makes the request take effect at most once however often it is sent.
    pub origin: Option<Origin>,
    /// Whether the caller would only repeat the request when it hears nothing: then we do, while time lasts.
    pub repeats: bool,
}

impl Registry {
    /// Registers `spec`, which is valid, and grants its lease. With `expected`, only if the record is at that revision (0: not
    /// registered at all).
    pub async fn register(
        &self,
        spec: Spec,
        expected: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<Arc<Record>>, Error> {
        let id = spec.id.clone();
        match self.propose(Command::Register { spec: Arc::new(spec), expected }, caller).await? {
            Effect { outcome: Outcome::Registered(record), .. } => Ok(self.answer_at(record.mod_rev, record)),
            other => Err(refusal(&id, other.outcome)),
        }
    }

    /// Takes an instance out. With `reg_rev`, only that incarnation. The answer is whether something was there.
    pub async fn deregister(
        &self,
        id: InstanceId,
        reg_rev: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        match self.propose(Command::Deregister { id: id.clone(), reg_rev }, caller).await? {
            Effect { revision, outcome: Outcome::Deregistered { found } } => {
                Ok(self.answer_at(revision, found))
            }
            other => Err(refusal(&id, other.outcome)),
        }
    }

    /// Changes an instance's status, keeping its incarnation.
    pub async fn set_status(
        &self,
        id: InstanceId,
        status: Status,
        reg_rev: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<Arc<Record>>, Error> {
        match self.propose(Command::SetStatus { id: id.clone(), status, reg_rev }, caller).await? {
            Effect { outcome: Outcome::StatusSet(record), revision } => Ok(self.answer_at(revision, record)),
            other => Err(refusal(&id, other.outcome)),
        }
    }

    /// Renews leases; one result a beat, in order: false means that the lease is gone and the instance must
    /// register again.
    pub async fn heartbeat(&self, beats: Vec<(InstanceId, Option<u64>)>) -> Result<Answer<Vec<bool>>, Error> {
        if beats.len() > BEATS_MAX {
            return Err(too_many_beats(beats.len()));
        }
        let deadline = Instant::now() + self.limits.call_timeout;
        let renewed = self.keeper.renew(&beats, deadline).await?;
        Ok(self.answer(renewed))
    }

    async fn propose(&self, command: Command, caller: Caller) -> Result<Effect, Error> {
        let repeats = caller.repeats;
        let encoded = encode_command(command, caller);
        let bytes = encoded.bytes.clone();
        let deadline = Instant::now() + self.limits.call_timeout;
        let (mut next, mut doubt) = (encoded, None);
        loop {
            match self.consensus.propose(next, deadline).await {
                Err(unknown @ consensus::Error::Unknown { .. }) if repeats && Instant::now() < deadline => {
                    doubt = Some(unknown);
                    self.consensus.await_change(deadline).await;
                }
                // However the repetition failed, the first may still have happened.
                Err(error) => return Err(doubt.unwrap_or(error).into()),
                Ok(effect) => return Ok(effect),
            }
            next = EncodedProposal::again(&bytes);
        }
    }
}

/// The proposal of a command, stamped with who asked for it and when.
pub(super) fn encode_command(command: Command, caller: Caller) -> EncodedProposal {
    let cause = consensus::provenance(caller.by, caller.why);
    EncodedProposal::new(Proposal { command, cause, origin: caller.origin })
}

pub(super) fn too_many_beats(count: usize) -> Error {
    let why = format!("are {count} in one call, at most {BEATS_MAX} are taken: send several calls");
    Error::Invalid { field: "beats".into(), why }
}

pub(super) fn refusal(id: &InstanceId, outcome: Outcome) -> Error {
    match outcome {
        Outcome::Refused(Refusal::StaleSequence) => Error::StaleSequence,
        Outcome::Refused(Refusal::NotFound) => Error::NotFound { id: id.to_string() },
        Outcome::Refused(Refusal::Precondition { current }) => Error::Precondition { current },
        Outcome::Refused(Refusal::Superseded { current }) => {
            Error::Superseded { id: id.to_string(), current }
        }
        // A number used twice: refused as that, or answered with what became of the other command.
        _ => {
            let why = "was used for another request of this client: number every request anew";
            Error::Invalid { field: "seq".into(), why: why.into() }
        }
    }
}
