//! Refuses registrations that would affect another service, where the catalog does not, and explains its refusals.

use std::sync::Arc;

use registry_catalog::{Conflict, Guard, Role, Spec};

use crate::{
    access::{Need, REGISTER},
    registry::{Core, Error, Registry},
};

impl Registry {
    /// Returns the error for the conflict of `spec` in this node's catalog, if it has one.
    pub(in crate::registry) fn conflict(&self, core: &Core, spec: &Spec) -> Option<Error> {
        let guard = self.identity().grants().guard(REGISTER).unwrap_or_else(Guard::any_service);
        let conflict = core.watchable.read(|catalog| catalog.conflict(spec, &guard))?;
        Some(self.explain(spec, conflict))
    }

    /// Fails if `spec` would describe the host of another service's instance from another API. Such an instance may
    /// always register afterwards, so a race changes nothing.
    pub(in crate::registry) async fn require_hosts(
        &self,
        core: &Core,
        spec: &Arc<Spec>,
    ) -> Result<(), Error> {
        let Some(guard) = self.identity().grants().guard(REGISTER) else { return Ok(()) };
        let Some(node) = core.watchable.read(|catalog| catalog.described_node(spec).map(str::to_owned))
        else {
            return Ok(());
        };
        let (catalog, _) = core.watchable.catalog_and_index();
        let conflict = core.run_blocking(move || catalog.host_conflict(&node, &guard)).await?;
        conflict.map_or(Ok(()), |conflict| Err(self.explain(spec, conflict)))
    }

    fn explain(&self, spec: &Spec, conflict: Conflict) -> Error {
        // The caller has not named the service that is on a node.
        let is_named = !matches!(conflict, Conflict::Node(_));
        let (service, cause, fix) = match conflict {
            Conflict::Node(service) => (service, "another service is on this node", "choose another Node"),
            Conflict::Id(service) => (
                service,
                "the id of the instance or of a check is one that Consul's or Eureka's API gives to another service",
                "start the id with the name of the service",
            ),
            Conflict::Name(service) => (
                service,
                "Consul, Eureka and DNS would list the instance under another service",
                "choose another name",
            ),
            Conflict::Check { id, holder } => {
                let foreign = holder
                    .spec
                    .foreign
                    .as_ref()
                    .filter(|_| self.identity().allows(Role::Read, holder.service()));
                let holder =
                    foreign.map_or("another service".into(), |it| format!("the service {:?}", it.client_id));
                return check_taken(&format!("the check ID {id:?} belongs to {holder}"));
            }
        };
        let need = if is_named {
            Need::Service(Role::Register, &service)
        } else {
            Need::OfRecord(REGISTER, Some(&service))
        };
        let lacks = self.lacks("register", need);
        Error::PermissionDenied {
            why: format!("cannot register {}, because {cause}; {lacks}, or {fix}", spec.id),
        }
    }
}

/// Returns the error for a check id that another instance on the node has.
pub(in crate::registry) fn check_taken(what: &str) -> Error {
    Error::Invalid { field: "checks".into(), why: format!("{what}; choose another ID") }
}
