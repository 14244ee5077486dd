//! The roster and acknowledgements, on any node.
//!
//! A participant belongs to the identity that joined it, because an acknowledgement lets a deploy stop an instance.

use std::net::IpAddr;

use flux_records::host_of_url;
use registry_catalog::{
    ANONYMOUS, Catalog, Command, Effect, Outcome, PARTICIPANTS_MAX, Phase, Place, ROOT, Role, ServiceName,
};
use registry_deploys::barriers::{
    AbsentBalancer, Acknowledgement, Details, Extension, ParticipantStatus, Receipt, absent_balancers,
};
use tokio::time::Instant;

use crate::{
    access::{self, Need},
    consensus,
    leader::{Call, JSON_CALLS_LEVEL, Response},
    registry::{Answer, Caller, Consistency, Core, Error, Histories, Registry, hosts, unexpected},
};

const BALANCE: &[Role] = &[Role::Balance];
const LEAVE: &[Role] = &[Role::Balance, Role::Operate];

/// How a participant relates to the caller.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ownership {
    /// It is not on the roster.
    Absent,
    /// The caller joined it.
    Own,
    /// It joined without a token, so any caller with `balance` may act for it.
    Unowned,
    /// Its token has been revoked or has expired, so another may join it again.
    Abandoned,
    /// Another identity joined it.
    Foreign,
}

impl Ownership {
    /// Returns whether a command must fail if another identity owns the participant when it is applied.
    fn needs_guard(self) -> bool {
        !matches!(self, Ownership::Unowned | Ownership::Abandoned)
    }
}

impl Registry {
    /// Adds a participant to the roster. It must then use a catalog at the header's revision or later. `source` is the
    /// address from which it calls.
    pub async fn join(
        &self,
        id: String,
        name: String,
        service: Option<ServiceName>,
        source: Option<IpAddr>,
        caller: Caller,
    ) -> Result<Answer<()>, Error> {
        let core = self.authorize("join", Need::OneOf(BALANCE, service.as_ref()))?;
        let (ownership, former) = self.current_ownership(core, &id).await?;
        self.may_act("join", &id, ownership, former.as_ref())?;
        let guarded = ownership.needs_guard().then(|| id.clone());
        let place = service.is_none().then(|| core.place(&name, source));
        let host = (place == Some(Place::Host)).then(|| name.clone());
        let command = match place {
            Some(place) => Command::JoinAt { id, name, place },
            None => Command::Join { id, name, service },
        };
        match self.propose_for(core, command, Caller { repeats: true, ..caller }, guarded).await? {
            Effect { revision, outcome: Outcome::Joined } => {
                if let Some(host) = host {
                    // The join must not depend on this. A host that is on the roster is listed with its role anyway.
                    let _ = Box::pin(self.record_balancer_role(core, &host, &Caller::default())).await;
                }
                Ok(core.answer_at(revision, ()))
            }
            _ => {
                let what = format!(
                    "participants: the roster holds at most {PARTICIPANTS_MAX}; remove unused ones with `registryctl \
                     balancers remove`"
                );
                Err(consensus::Error::Overloaded { what }.into())
            }
        }
    }

    /// Removes a participant and returns whether it was on the roster. An operator may remove that of another identity. A
    /// host's balancer that leaves by itself is listed as stopped instead.
    pub async fn leave(&self, id: String, caller: Caller) -> Result<Answer<bool>, Error> {
        let core = self.authorize("leave", Need::OneOf(LEAVE, None))?;
        let mut guarded = None;
        let mut command = Command::Leave { id: id.clone() };
        if !self.identity().allows_all(Role::Operate) {
            let (ownership, service) = self.current_ownership(core, &id).await?;
            if !service.as_ref().is_some_and(|service| self.identity().allows(Role::Operate, service)) {
                match ownership {
                    Ownership::Absent => {}
                    _ if self.identity().meets(Need::Any(Role::Balance)) => {
                        self.may_act("leave", &id, ownership, service.as_ref())?;
                    }
                    _ => return Err(self.lacks("leave", Need::OfRecord(&[Role::Operate], service.as_ref()))),
                }
                guarded = ownership.needs_guard().then(|| id.clone());
                let participant = core.watchable.read(|catalog| catalog.roster().get(&id).cloned());
                if let Some(participant) = participant.filter(|it| it.is_of_host()) {
                    command = Command::SetPhase { id, version: participant.version, phase: Phase::Stopped };
                }
            }
        }
        let host = match &command {
            Command::Leave { id } => core.watchable.read(|catalog| match catalog.roster().get(id) {
                Some(participant) => participant.is_of_host().then(|| participant.name.clone()),
                // An operator names the host if its balancer has no entry.
                None => self.identity().allows_all(Role::Operate).then(|| id.clone()),
            }),
            _ => None,
        };
        let author = Caller { by: caller.by.clone(), why: caller.why.clone(), ..Caller::default() };
        let Effect { revision, outcome } = self.propose_for(core, command, caller, guarded).await?;
        if let Some(name) = host.filter(|name| core.has_host(name)) {
            Box::pin(self.record_balancer_role(core, &name, &author)).await?;
        }
        Ok(core.answer_at(revision, matches!(outcome, Outcome::Left { found: true } | Outcome::Joined)))
    }

    /// Lists the balancers that are recorded as lost or stopped. The read is linearizable.
    pub async fn absent_balancers(&self) -> Result<Answer<Vec<AbsentBalancer>>, Error> {
        let core = self.authorize("list_absent_balancers", Need::read(None))?;
        core.read_fresh(absent_balancers).await
    }

    /// Passes a participant's state to the leader. The state of another cluster only shows that the participant is
    /// alive.
    pub async fn acknowledge(
        &self,
        cluster_id: &str,
        ack: Acknowledgement,
    ) -> Result<Answer<Receipt>, Error> {
        self.report(cluster_id, ack, None, &Histories::default()).await
    }

    /// Like [`Registry::acknowledge`], and passes on `extension`. A revision whose position in `histories` is lost confirms nothing.
    pub async fn report(
        &self,
        cluster_id: &str,
        mut ack: Acknowledgement,
        mut extension: Option<Extension>,
        histories: &Histories,
    ) -> Result<Answer<Receipt>, Error> {
        let core = self.authorize("acknowledge", Need::Any(Role::Balance))?;
        if self.identity().is_authenticated() {
            let (mut ownership, mut service) =
                core.watchable.read(|catalog| self.ownership(catalog, &ack.id));
            if !matches!(ownership, Ownership::Own | Ownership::Unowned) {
                (ownership, service) = self.current_ownership(core, &ack.id).await?;
            }
            self.may_act("acknowledge", &ack.id, ownership, service.as_ref())?;
            if matches!(ownership, Ownership::Absent | Ownership::Abandoned) {
                return Ok(core.answer(Receipt::NotJoined));
            }
        }
        if extension.as_ref().is_some_and(Extension::follows_feed) {
            self.require_level(JSON_CALLS_LEVEL, "a balancer or an SDK of this release").await?;
        }
        if *cluster_id != *core.consensus.cluster_id() {
            (ack.revision, ack.settings_revision) = (0, 0);
        }
        Box::pin(self.discount_lost(core, &mut ack, extension.as_mut(), histories)).await?;
        let traffic = extension.as_ref().and_then(|extension| extension.traffic.as_ref());
        let observations = traffic.map(|batch| batch.observations()).unwrap_or_default();
        let call = match extension {
            Some(mut extension) if extension.details != Details::default() => {
                let details = std::mem::take(&mut extension.details);
                Call::DetailedReport(ack, Box::new(extension), observations, details)
            }
            Some(extension) if !observations.is_empty() => {
                Call::ObservedReport(ack, Box::new(extension), observations)
            }
            Some(extension) => Call::Report(ack, Box::new(extension)),
            None => Call::Acknowledge(ack),
        };
        match core.ask_leader(call, Instant::now(), &mut false).await? {
            (revision, Response::Receipt(receipt)) => Ok(core.answer_at(revision, receipt)),
            _ => Err(unexpected()),
        }
    }

    /// Lists the roster as the leader sees it. The header has the leader's revision.
    pub async fn participants(&self) -> Result<Answer<Vec<ParticipantStatus>>, Error> {
        let core = self.authorize("list_participants", Need::read(None))?;
        match core.ask_leader(Call::ListParticipants, Instant::now(), &mut false).await? {
            (revision, Response::Participants(mut participants)) => {
                participants.retain(|participant| self.may_see_participant(participant.service.as_ref()));
                Ok(core.answer_at(revision, participants))
            }
            _ => Err(unexpected()),
        }
    }

    /// Returns whether the caller may see a participant of `service`. Every reader sees those of all services.
    pub(in crate::registry) fn may_see_participant(&self, service: Option<&ServiceName>) -> bool {
        self.identity().meets(Need::read(service))
    }

    /// Fails unless the caller may act for a participant that is on the roster for `service`.
    fn may_act(
        &self,
        operation: &str,
        id: &str,
        ownership: Ownership,
        service: Option<&ServiceName>,
    ) -> Result<(), Error> {
        match ownership {
            Ownership::Foreign => Err(self.not_owner(operation, id)),
            _ => self.require(operation, Need::OneOf(BALANCE, service)),
        }
    }

    /// Catches up with the leader, unless authentication is off, and returns a participant's ownership and service.
    async fn current_ownership(
        &self,
        core: &Core,
        id: &str,
    ) -> Result<(Ownership, Option<ServiceName>), Error> {
        if !self.identity().is_authenticated() {
            return Ok((Ownership::Unowned, None));
        }
        core.fresh(Consistency::Linearizable, 0).await?;
        Ok(core.watchable.read(|catalog| self.ownership(catalog, id)))
    }

    fn ownership(&self, catalog: &Catalog, id: &str) -> (Ownership, Option<ServiceName>) {
        let Some(participant) = catalog.roster().get(id) else { return (Ownership::Absent, None) };
        let is_valid =
            |name| catalog.tokens().get(name).is_some_and(|token| !token.is_expired(access::now_ms()));
        let ownership = match participant.owner.as_str() {
            owner if owner == self.identity().name() => Ownership::Own,
            "" | ANONYMOUS => Ownership::Unowned,
            owner if owner == ROOT || is_valid(owner) => Ownership::Foreign,
            _ => Ownership::Abandoned,
        };
        (ownership, participant.service.clone())
    }
}

impl Core {
    /// Returns the place of the balancer `name`, which calls from `source`.
    fn place(&self, name: &str, source: Option<IpAddr>) -> Place {
        if self.watchable.read(|catalog| hosts::has_balancer(catalog, name)) {
            return Place::Host;
        }
        let mut address = source.map(|ip| ip.to_canonical().to_string()).unwrap_or_default();
        // A loopback address is the same on every machine, and the balancer runs on that of this node.
        let is_loopback = |address: &str| address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        if is_loopback(&address)
            && let Some(own) =
                self.consensus.members().into_iter().find(|it| it.id == self.consensus.node_id())
            && !is_loopback(host_of_url(&own.peer))
        {
            address = host_of_url(&own.peer).to_owned();
        }
        Place::Machine(address)
    }
}
