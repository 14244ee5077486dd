//! Turns a caller's command into a proposal with its identity and guard, and records the outcome in the audit log.
//!
//! Instance ids are global, and this node may not know which service holds an id at the moment when a write is applied.
//! The proposal therefore carries the services that the caller may change, and the catalog checks them in log order.

use std::{collections::BTreeSet, sync::Arc};

use registry_catalog::{
    Catalog, Command, Effect, Guard, InstanceId, Outcome, Proposal, Refusal, Role, ServiceName, Spec, Status,
    lineage::LineageCommand, routes::route_key, tables::RowChange,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::conflicts::check_taken;
use crate::{
    access::{CHANGE_STATUS, Need, REGISTER},
    audit::Entry,
    consensus::{self, EncodedProposal},
    registry::{Caller, Core, Error, Registry},
};

/// A write that has been authorized and is waiting for its outcome.
pub(in crate::registry) struct Attempt {
    pub operation: &'static str,
    /// What the guard protects, if there is one.
    guarded: Option<Guarded>,
    entry: Entry,
}

enum Guarded {
    /// The caller needs one of the roles for the service that holds the id.
    Instance(InstanceId, &'static [Role]),
    /// As for an instance, and the registration must have no conflict.
    Registration(Arc<Spec>),
    /// The caller must own the participant.
    Participant(String),
}

impl Registry {
    /// Authorizes and proposes a registration, a deregistration or a status change.
    pub(in crate::registry) async fn write_instance(
        &self,
        command: Command,
        caller: Caller,
    ) -> Result<(&Core, Effect), Error> {
        let repeats = caller.repeats;
        let (core, encoded, attempt) = self.begin_instance_write(command, caller)?;
        Ok((core, self.submit(core, encoded, attempt, repeats).await?))
    }

    /// Authorizes and encodes a registration, a deregistration or a status change.
    pub(in crate::registry) fn begin_instance_write(
        &self,
        command: Command,
        caller: Caller,
    ) -> Result<(&Core, EncodedProposal, Attempt), Error> {
        let (id, roles, service) = match &command {
            Command::Register { spec, .. } => (&spec.id, REGISTER, Some(&spec.service)),
            Command::Deregister { id, .. } => (id, REGISTER, None),
            Command::SetStatus { id, .. } => (id, CHANGE_STATUS, None),
            _ => unreachable!("the command does not write an instance"),
        };
        let operation = operation(&command);
        let core: &Core = self.authorize(operation, Need::OneOf(roles, service))?;
        let guard = self.identity().grants().guard(roles);
        let guard = match &command {
            Command::Register { spec, .. } => {
                // The catalog looks for conflicts, such as a check id that is taken, only if there is a guard.
                let guard = guard.or_else(|| (!spec.checks().is_empty()).then(Guard::any_service));
                guard.map(|guard| (guard, Guarded::Registration(spec.clone())))
            }
            _ => guard.map(|guard| (guard, Guarded::Instance(id.clone(), roles))),
        };
        let (encoded, attempt) = self.encode(core, operation, command, caller, guard);
        Ok((core, encoded, attempt))
    }

    /// Proposes a command that has been authorized in full.
    pub(in crate::registry) async fn propose(
        &self,
        core: &Core,
        command: Command,
        caller: Caller,
    ) -> Result<Effect, Error> {
        self.propose_for(core, command, caller, None).await
    }

    /// Like [`Registry::propose`], with another name in the audit log.
    pub(in crate::registry) async fn propose_as(
        &self,
        core: &Core,
        operation: &'static str,
        command: Command,
        caller: Caller,
    ) -> Result<Effect, Error> {
        let repeats = caller.repeats;
        let (encoded, attempt) = self.encode(core, operation, command, caller, None);
        self.submit(core, encoded, attempt, repeats).await
    }

    /// Like [`Registry::propose`]. If `participant` is given, the command fails if another identity owns it.
    pub(in crate::registry) async fn propose_for(
        &self,
        core: &Core,
        command: Command,
        caller: Caller,
        participant: Option<String>,
    ) -> Result<Effect, Error> {
        let (repeats, participant) =
            (caller.repeats, participant.filter(|_| self.identity().is_authenticated()));
        let guard = participant.map(|id| (Guard::any_service(), Guarded::Participant(id)));
        let (encoded, attempt) = self.encode(core, operation(&command), command, caller, guard);
        self.submit(core, encoded, attempt, repeats).await
    }

    /// Records the result of a write, and converts a refusal by its guard to an error.
    pub(in crate::registry) fn finish_write(
        &self,
        core: &Core,
        attempt: Attempt,
        result: Result<Effect, Error>,
    ) -> Result<Effect, Error> {
        let Attempt { operation, guarded, mut entry } = attempt;
        let Ok(Effect { revision, outcome }) = &result else { return entry.record(result) };
        match (outcome, guarded) {
            (Outcome::Refused(Refusal::Forbidden), Some(Guarded::Participant(id))) => {
                return entry.record(Err(self.not_owner(operation, &id)));
            }
            (Outcome::Refused(Refusal::Forbidden), Some(Guarded::Instance(id, roles))) => {
                let holder = self.other_holder(core, &id, roles);
                return entry.record(Err(self.lacks(operation, Need::OfRecord(roles, holder.as_ref()))));
            }
            (
                Outcome::Refused(refusal @ (Refusal::Forbidden | Refusal::CheckTaken)),
                Some(Guarded::Registration(spec)),
            ) => {
                let holder = self.other_holder(core, &spec.id, REGISTER);
                let conflict = holder.is_none().then(|| self.conflict(core, &spec)).flatten();
                let error = conflict.unwrap_or_else(|| match refusal {
                    Refusal::CheckTaken => check_taken("a check ID belongs to another service on this node"),
                    _ => self.lacks(operation, Need::OfRecord(REGISTER, holder.as_ref())),
                });
                return entry.record(Err(error));
            }
            (Outcome::Refused(_), _) => {
                entry.finish_as("REFUSED");
                return result;
            }
            (
                Outcome::Deregistered { found } | Outcome::Left { found } | Outcome::TokenRevoked { found },
                _,
            ) => {
                entry.set("found", *found);
            }
            _ => {}
        }
        entry.set("revision", *revision);
        entry.record(result)
    }

    /// Returns the service that holds `id`, if the caller has none of `roles` for it. If this node does not know the
    /// holder, an error names the grant for all services.
    fn other_holder(&self, core: &Core, id: &InstanceId, roles: &'static [Role]) -> Option<ServiceName> {
        core.service_of(id).filter(|holder| !self.identity().meets(Need::OneOf(roles, Some(holder))))
    }

    fn encode(
        &self,
        core: &Core,
        operation: &'static str,
        command: Command,
        caller: Caller,
        guard: Option<(Guard, Guarded)>,
    ) -> (EncodedProposal, Attempt) {
        let (guard, guarded) = guard.unzip();
        let entry = self.audit(operation, || {
            let mut fields = describe(core, &command);
            (fields["by"], fields["why"]) = (caller.by.as_str().into(), caller.why.as_str().into());
            fields
        });
        (self.proposal(command, caller, guard), Attempt { operation, guarded, entry })
    }

    /// Encodes a command with the caller's identity.
    pub(in crate::registry) fn proposal(
        &self,
        command: Command,
        caller: Caller,
        guard: Option<Guard>,
    ) -> EncodedProposal {
        let mut cause = consensus::provenance(caller.by, caller.why);
        if self.identity().is_authenticated() {
            Arc::make_mut(&mut cause).identity = self.identity().name().into();
        }
        EncodedProposal::new(Proposal { command, cause, origin: caller.origin, guard })
    }

    /// Waits for the outcome of a proposal, and records it.
    async fn submit(
        &self,
        core: &Core,
        encoded: EncodedProposal,
        attempt: Attempt,
        repeats: bool,
    ) -> Result<Effect, Error> {
        let deadline = Instant::now() + core.limits.call_timeout;
        let result = core.replicate(encoded, repeats, deadline).await;
        if let Ok(Effect { revision, outcome: Outcome::Refused(Refusal::Forbidden | Refusal::CheckTaken) }) =
            &result
        {
            let _ = core.watchable.reached(*revision, deadline).await; // only lets the error name the service
        }
        self.finish_write(core, attempt, result)
    }
}

impl Core {
    /// Waits for the outcome of a proposal. With `repeats`, it is sent again after an unknown outcome.
    pub(in crate::registry) async fn replicate(
        &self,
        encoded: EncodedProposal,
        repeats: bool,
        deadline: Instant,
    ) -> Result<Effect, Error> {
        let bytes = encoded.bytes.clone();
        let (mut next, mut doubt) = (encoded, None);
        loop {
            match self.consensus.propose(next, deadline).await {
                Err(unknown @ consensus::Error::Unknown { .. }) if repeats && Instant::now() < deadline => {
                    doubt = Some(unknown);
                    self.consensus.await_change(deadline).await;
                }
                // An earlier attempt may have taken effect, regardless of how the retry failed.
                Err(error) => break Err(doubt.unwrap_or(error).into()),
                Ok(effect) => break Ok(effect),
            }
            next = EncodedProposal::for_retry(&bytes);
        }
    }

    fn service_of(&self, id: &InstanceId) -> Option<ServiceName> {
        self.watchable.read(|catalog| catalog.service_of(id).cloned())
    }
}

/// Returns the name of a command in the audit log.
fn operation(command: &Command) -> &'static str {
    match command {
        Command::Register { .. } => "register",
        Command::Deregister { .. } => "deregister",
        Command::SetStatus { .. } => "set_status",
        Command::SetHealth { .. } => "set_health",
        Command::Join { .. } | Command::JoinAt { .. } => "join",
        Command::SetPhase { .. } => "set_phase",
        Command::Leave { .. } => "leave",
        Command::SetSettings { .. } => "set_settings",
        Command::Drain { .. } => "drain",
        Command::Retire { .. } => "retire",
        Command::CreateToken { restored: false, .. } => "create_token",
        Command::CreateToken { restored: true, .. } => "restore_token",
        Command::RevokeToken { .. } => "revoke_token",
        Command::WriteRows { .. } => "write_rows",
        Command::SetRoutes(_) => "set_routes",
        Command::Keys(command) => command.name(),
        Command::Lineage(command) => command.name(),
        Command::Expire { .. } => "expire",
        Command::SetFeatureLevel { .. } => "set_feature_level",
    }
}

/// Returns the audit fields of a command. They omit URLs, metadata and the values of rows, which may contain a user's secrets.
fn describe(core: &Core, command: &Command) -> Value {
    let service_of = |id| core.service_of(id).map(String::from);
    match command {
        Command::Register { spec, .. } => {
            json!({ "instance": spec.id.as_str(), "service": spec.service.as_str() })
        }
        Command::Deregister { id, .. }
        | Command::Drain { id, .. }
        | Command::Retire { id, .. }
        | Command::SetHealth { id, .. } => {
            json!({ "instance": id.as_str(), "service": service_of(id) })
        }
        Command::SetStatus { id, status, .. } => {
            let status = match status {
                Status::Up => "UP",
                Status::Draining => "DRAINING",
                Status::Maintenance => "MAINTENANCE",
            };
            json!({ "instance": id.as_str(), "service": service_of(id), "status": status })
        }
        Command::Join { id, service, .. } => {
            json!({ "participant": id, "service": service.as_ref().map(ServiceName::as_str) })
        }
        Command::JoinAt { id, place, .. } => json!({ "participant": id, "service": null, "place": place }),
        Command::SetPhase { id, phase, .. } => json!({ "participant": id, "phase": phase }),
        Command::Leave { id } => json!({ "participant": id }),
        Command::SetSettings { service, change } => {
            json!({
                "service": service.as_str(),
                "minReady": change.min_ready,
                "traffic": change.traffic,
                "minDrainMs": change.min_drain_ms,
                "previousTraffic": change.previous_traffic,
                "internal": change.internal,
                "maxRequests": change.max_requests,
                "responseTimeoutMs": change.calls.response_timeout_ms,
                "retry": change.calls.retry.map(|retry| retry.to_string()),
                "addPrefix": change.calls.add_prefix,
                "tcpPort": change.calls.tcp_port,
                "tcpTag": change.calls.tcp_tag,
                "alertsOff": change.alerts_off,
            })
        }
        Command::CreateToken { token, .. } => json!({
            "token": token.name.as_str(),
            "grants": token.grants.to_strings(),
            "expiresAtMs": token.expires_at_ms,
        }),
        Command::RevokeToken { name } => json!({ "token": name }),
        Command::SetRoutes(change) => {
            let name = |catalog: &Catalog, id: &String| {
                catalog.held_route(&route_key(&change.service, id)).map(|held| held.name.to_owned())
            };
            json!({
                "service": change.service.as_str(),
                "routes": Vec::from_iter(change.put.iter().map(|route| &route.name)),
                "removed": core.watchable.read(|catalog| Vec::from_iter(change.remove.iter().filter_map(|id| name(catalog, id)))),
                "sharedWith": BTreeSet::from_iter(change.put.iter().flat_map(|route| &route.shared_with)),
            })
        }
        Command::WriteRows { table, writes } => {
            let keys = |wanted: fn(&RowChange) -> bool| {
                writes
                    .iter()
                    .filter(|write| wanted(&write.change))
                    .map(|write| &*write.key)
                    .collect::<Vec<_>>()
            };
            json!({
                "table": table.as_str(),
                "written": keys(|change| matches!(change, RowChange::Put(_))),
                "deleted": keys(|change| *change == RowChange::Delete),
            })
        }
        Command::Lineage(LineageCommand::RecordRollback { witness, .. }) => json!({ "witness": witness }),
        Command::Expire { .. } | Command::SetFeatureLevel { .. } | Command::Keys(_) | Command::Lineage(_) => {
            json!({})
        }
    }
}
