//! Registration, deregistration, status changes and heartbeats.

use std::sync::Arc;

use registry_catalog::{
    Command, Effect, InstanceId, Origin, Outcome, Proposal, Record, Refusal, Spec, Status,
};
use tokio::time::Instant;

use super::{Answer, Registry, error::Error};
use crate::consensus::{self, EncodedProposal};

/// The maximum heartbeats in one call. A follower forwards a call as a unit, so this bounds how many a slow one delays.
pub(super) const BEATS_MAX: usize = 1_024;

/// The caller's identity and reason, recorded for operators, and the request's retry settings.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    /// A name or an address.
    pub by: String,
    /// The caller's reason.
    pub why: String,
    /// Makes the request take effect at most once however often it is sent.
    pub origin: Option<Origin>,
    /// Whether the client would retry after an unknown outcome. If so, the node retries until the deadline.
    pub repeats: bool,
}

impl Registry {
    /// Registers a validated `spec` and grants its lease. With `expected`, the record must be at that revision, where 0
    /// means not registered.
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

    /// Removes an instance, or only the incarnation `reg_rev` if given. Returns whether it was registered.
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

    /// Renews leases and returns one result per heartbeat, in order. `false` means that the lease is gone and the
    /// instance must register again.
    pub async fn heartbeat(&self, beats: Vec<(InstanceId, Option<u64>)>) -> Result<Answer<Vec<bool>>, Error> {
        if beats.len() > BEATS_MAX {
            return Err(too_many_beats(beats.len()));
        }
        let deadline = Instant::now() + self.limits.call_timeout;
        let renewed = self.keeper.renew(&beats, deadline).await?;
        Ok(self.answer(renewed))
    }

    pub(super) async fn propose(&self, command: Command, caller: Caller) -> Result<Effect, Error> {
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
                // An earlier attempt may have taken effect, regardless of how the retry failed.
                Err(error) => return Err(doubt.unwrap_or(error).into()),
                Ok(effect) => return Ok(effect),
            }
            next = EncodedProposal::for_retry(&bytes);
        }
    }
}

/// Encodes `command` as a proposal with the caller's identity and the current time.
pub(super) fn encode_command(command: Command, caller: Caller) -> EncodedProposal {
    let cause = consensus::provenance(caller.by, caller.why);
    EncodedProposal::new(Proposal { command, cause, origin: caller.origin })
}

pub(super) fn too_many_beats(count: usize) -> Error {
    let why = format!("{count} in one call, at most {BEATS_MAX} are allowed: split them into several calls");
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
        // The sequence number was reused: the outcome is either that refusal or the other command's result.
        _ => {
            let why = "was used for another request of this client: use a new number for each request";
            Error::Invalid { field: "seq".into(), why: why.into() }
        }
    }
}
