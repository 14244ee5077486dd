//! Checks a proposal's guard against the catalog at the moment when the proposal is applied.

use super::{Catalog, Command, Conflict, Guard, InstanceId, Refusal, Rule, Scope, ServiceName};

impl Catalog {
    /// Returns why a command with this guard is refused, if it is.
    pub(crate) fn refusal(&self, guard: &Guard, identity: &str, command: &Command) -> Option<Refusal> {
        match command {
            _ if !self.permits(guard, identity, command) => Some(Refusal::Forbidden),
            Command::Register { spec, .. } if self.follows(Rule::Conflicts) => {
                match self.conflict(spec, guard)? {
                    Conflict::Check { .. } => Some(Refusal::CheckTaken),
                    _ => Some(Refusal::Forbidden),
                }
            }
            _ => None,
        }
    }

    /// Returns whether `guard` allows every service that `command` touches, and `identity` owns its participant.
    fn permits(&self, guard: &Guard, identity: &str, command: &Command) -> bool {
        let may_change = |id: &InstanceId| self.service_of(id).is_none_or(|service| guard.allows(service));
        let owns = |id: &str| self.roster.get(id).is_none_or(|participant| participant.belongs_to(identity));
        match command {
            Command::Register { spec, .. } => guard.allows(&spec.service) && may_change(&spec.id),
            Command::Deregister { id, .. }
            | Command::SetStatus { id, .. }
            | Command::Drain { id, .. }
            | Command::Retire { id, .. }
            | Command::SetHealth { id, .. } => may_change(id),
            Command::SetSettings { service, .. } => guard.allows(service),
            Command::Join { id, service: Some(service), .. } => guard.allows(service) && owns(id),
            Command::Join { id, service: None, .. } | Command::JoinAt { id, .. } => {
                guard.scopes().contains(&Scope::All) && owns(id)
            }
            Command::Leave { id } | Command::SetPhase { id, .. } => owns(id),
            Command::SetRoutes(change) => guard.allows(&change.service),
            Command::WriteRows { table, writes } => writes.iter().all(|write| {
                let service = table.service_of(&write.key).and_then(|name| ServiceName::new(name).ok());
                service.is_some_and(|service| guard.allows(&service))
            }),
            // These are not limited to services, so a guard never allows them.
            Command::Expire { .. }
            | Command::SetFeatureLevel { .. }
            | Command::Keys(_)
            | Command::Lineage(_)
            | Command::CreateToken { .. }
            | Command::RevokeToken { .. } => false,
        }
    }
}
