//! Registration, deregistration, status changes and heartbeats.

use std::sync::Arc;

use registry_catalog::{
    Catalog, Command, Effect, InstanceId, Origin, Outcome, Record, Refusal, Role, ServiceName, Spec, Status,
};
use tokio::time::Instant;

use crate::{
    access::{CHANGE_STATUS, Need, REGISTER},
    lease::Beat,
    registry::{Answer, Consistency, Core, Error, Registry},
};

/// The maximum heartbeats in one call. A follower forwards a call as a unit, so this bounds how many a slow one delays.
pub(in crate::registry) const BEATS_MAX: usize = 1_024;

/// The actor and reason that the caller states, recorded for operators, and the request's retry settings.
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
    ///
    /// If a spec with [`Spec::foreign`] equals the stored record, the call only restarts the instance's lease,
    /// TTL checks and removal delays.
    pub async fn register(
        &self,
        spec: Spec,
        expected: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<Arc<Record>>, Error> {
        let spec = Arc::new(spec);
        match spec.foreign {
            None => self.propose_registration(spec, expected, caller).await,
            Some(_) => Box::pin(self.register_foreign(spec, expected, caller)).await,
        }
    }

    pub(in crate::registry) async fn propose_registration(
        &self,
        spec: Arc<Spec>,
        expected: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<Arc<Record>>, Error> {
        let id = spec.id.clone();
        let (core, effect) = self.write_instance(Command::Register { spec, expected }, caller).await?;
        match effect {
            Effect { outcome: Outcome::Registered(record), .. } => Ok(core.answer_at(record.mod_rev, record)),
            other => Err(refusal(&id, other.outcome)),
        }
    }

    /// Removes an instance, or only the incarnation `reg_rev` if given. Returns whether it was registered.
    pub async fn deregister(
        &self,
        id: InstanceId,
        mut reg_rev: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        self.recall_expired(("deregister", REGISTER), &id, &mut reg_rev, None, &caller).await?;
        let (core, effect) =
            self.write_instance(Command::Deregister { id: id.clone(), reg_rev }, caller).await?;
        match effect {
            Effect { revision, outcome: Outcome::Deregistered { found } } => {
                Ok(core.answer_at(revision, found))
            }
            other => Err(refusal(&id, other.outcome)),
        }
    }

    /// Changes an instance's status, keeping its incarnation.
    pub async fn set_status(
        &self,
        id: InstanceId,
        status: Status,
        mut reg_rev: Option<u64>,
        caller: Caller,
    ) -> Result<Answer<Arc<Record>>, Error> {
        self.recall_expired(("set_status", CHANGE_STATUS), &id, &mut reg_rev, Some(status), &caller).await?;
        let (core, effect) =
            self.write_instance(Command::SetStatus { id: id.clone(), status, reg_rev }, caller).await?;
        match effect {
            Effect { outcome: Outcome::StatusSet(record), revision } => Ok(core.answer_at(revision, record)),
            other => Err(refusal(&id, other.outcome)),
        }
    }

    /// Renews leases and returns one result per heartbeat, in order. `false` means that the lease is gone and the
    /// instance must register again.
    pub async fn heartbeat(&self, beats: Vec<Beat>) -> Result<Answer<Vec<bool>>, Error> {
        let core = self.authorize("heartbeat", Need::OneOf(REGISTER, None))?;
        if beats.len() > BEATS_MAX {
            return Err(too_many_beats(beats.len()));
        }
        let renewed = match self.may_renew_all(core, &beats) {
            true => core.keeper.renew(&beats, Instant::now() + core.limits.call_timeout).await?,
            false => Box::pin(self.renew_own(core, beats)).await?,
        };
        Ok(core.answer(renewed))
    }

    /// Returns whether this node's catalog shows that the caller may renew every lease in `beats`.
    pub(in crate::registry) fn may_renew_all(&self, core: &Core, beats: &[Beat]) -> bool {
        let identity = self.identity();
        let is_own = |record: &Arc<Record>| identity.allows(Role::Register, record.service());
        identity.allows_all(Role::Register)
            || core.watchable.read(|catalog| beats.iter().all(|(id, _)| catalog.get(id).is_some_and(is_own)))
    }

    /// Catches up with the leader and renews the caller's leases. A heartbeat for an incarnation that is gone is a lost
    /// lease, even if another service now has the id. One for another service's instance fails the call.
    pub(in crate::registry) async fn renew_own(
        &self,
        core: &Core,
        mut beats: Vec<Beat>,
    ) -> Result<Vec<bool>, Error> {
        let deadline = Instant::now() + core.limits.call_timeout;
        core.fresh(Consistency::Linearizable, 0).await?;
        let is_own = |catalog: &Catalog, (id, reg_rev): &Beat| match catalog.get(id) {
            None => Ok(false),
            Some(record) if self.identity().allows(Role::Register, record.service()) => Ok(true),
            Some(record) if reg_rev.is_some_and(|reg_rev| reg_rev != record.reg_rev) => Ok(false),
            Some(record) => Err(record.service().clone()),
        };
        let own: Result<Vec<bool>, ServiceName> =
            core.watchable.read(|catalog| beats.iter().map(|beat| is_own(catalog, beat)).collect());
        let own = own.map_err(|service| self.lacks("heartbeat", Need::OfRecord(REGISTER, Some(&service))))?;
        let mut kept = own.iter();
        beats.retain(|_| kept.next() == Some(&true));
        let renewed = if beats.is_empty() { Vec::new() } else { core.keeper.renew(&beats, deadline).await? };
        let mut renewed = renewed.into_iter();
        Ok(own.into_iter().map(|own| own && renewed.next() == Some(true)).collect())
    }
}

pub(in crate::registry) fn too_many_beats(count: usize) -> Error {
    let why = format!("{count} in one call, at most {BEATS_MAX} are allowed: split them into several calls");
    Error::Invalid { field: "beats".into(), why }
}

pub(in crate::registry) fn refusal(id: &InstanceId, outcome: Outcome) -> Error {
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
