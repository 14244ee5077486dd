//! Checks a proposal's guard against the catalog at the moment when the proposal is applied.

use super::{Catalog, Command, Guard, InstanceId, Scope};

impl Catalog {
    /// Returns whether `guard` allows every service that `command` touches, and `identity` owns its participant.
    pub(crate) fn permits(&self, guard: &Guard, identity: &str, command: &Command) -> bool {
        let may_change = |id: &InstanceId| self.service_of(id).is_none_or(|service| guard.allows(service));
        let owns = |id: &str| self.roster.get(id).is_none_or(|participant| participant.belongs_to(identity));
        match command {
            Command::Register { spec, .. } => guard.allows(&spec.service) && may_change(&spec.id),
            Command::Deregister { id, .. }
            | Command::SetStatus { id, .. }
            | Command::Drain { id, .. }
            | Command::SetHealth { id, .. } => may_change(id),
            Command::SetSettings { service, .. } => guard.allows(service),
            Command::Join { id, service: Some(service), .. } => guard.allows(service) && owns(id),
            Command::Join { id, service: None, .. } => guard.scopes().contains(&Scope::All) && owns(id),
            Command::Leave { id } => owns(id),
            // These are not limited to services, so a guard never allows them.
            Command::Expire { .. }
            | Command::SetFeatureLevel { .. }
            | Command::CreateToken { .. }
            | Command::RevokeToken { .. } => false,
        }
    }
}
