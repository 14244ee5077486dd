//! Lets a drain, a maintenance, a deregistration or a host's removal reach an instance that balancers serve although its
//! lease has expired.
//!
//! The catalog has no record of such an instance. It is therefore registered once more, out of rotation, from what a
//! balancer reports. Every balancer then drops it as it does any other instance, and the call proceeds as usual.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use flux_records::{ExpiredInstance, Notice, Topic};
use registry_catalog::{Command, InstanceId, Outcome, Role, ServiceName, Spec, Status};
use registry_deploys::barriers::NoticeFilter;

use crate::{
    access::Need,
    leader::{DeployCall, DeployResponse},
    registry::{Caller, Core, Error, Registry, unexpected},
};

/// The lease of the new record, which nothing renews. It outlasts a drain with the default deadline.
const TTL: Duration = Duration::from_secs(35);

impl Registry {
    /// If balancers serve the expired instance `id`, registers it with the status `order` and changes a given `reg_rev` to
    /// the new record's. Without an order, the record is only for a deregistration. The caller needs one of `roles` for its service.
    pub(in crate::registry) async fn recall_expired(
        &self,
        (operation, roles): (&'static str, &'static [Role]),
        id: &InstanceId,
        reg_rev: &mut Option<u64>,
        order: Option<Status>,
        caller: &Caller,
    ) -> Result<(), Error> {
        let core = self.authorize(operation, Need::OneOf(roles, None))?;
        let may_be_served =
            core.watchable.read(|catalog| catalog.get(id).is_none() && catalog.roster().iter().len() > 0);
        if !may_be_served || order == Some(Status::Up) {
            return Ok(());
        }
        let call = DeployCall::Expired(id.clone());
        let (_, DeployResponse::Expired(found)) =
            Box::pin(core.ask_engine(call, Duration::ZERO, &mut false)).await?
        else {
            return Err(unexpected());
        };
        let Some(expired) = found.filter(|it| reg_rev.is_none_or(|named| named == it.reg_rev)) else {
            return Ok(());
        };
        let service = ServiceName::new(&expired.service)?;
        self.require(operation, Need::OfRecord(roles, Some(&service)))?;
        let spec = spec_of(core, expired, order)?;
        if let Some(new) = self.register_expired(core, operation, spec, caller).await? {
            // A retry finds no expired instance, and must still build the same command.
            *reg_rev = reg_rev.and(Some(new));
        }
        Ok(())
    }

    /// Deregisters the expired instances that balancers serve and that `is_due` selects. The caller has been authorized.
    pub(in crate::registry) async fn deregister_expired(
        &self,
        core: &Core,
        operation: &'static str,
        is_due: impl Fn(&ExpiredInstance) -> bool,
        caller: &Caller,
    ) -> Result<(), Error> {
        let notices = NoticeFilter { topic: Topic::Traffic, service: None };
        let reports = core.reports(None, "", Some(notices)).await?.value;
        let mut due = BTreeMap::new();
        for notice in reports.into_iter().flat_map(|report| report.notices) {
            if let Notice::Expired(expired) = notice
                && is_due(&expired)
            {
                due.insert(expired.id.clone(), expired);
            }
        }
        for expired in due.into_values() {
            // One balancer's invalid report must not block the operation.
            let Ok(spec) = spec_of(core, expired, None) else { continue };
            let id = spec.id.clone();
            if let Some(reg_rev) = self.register_expired(core, operation, spec, caller).await? {
                let command = Command::Deregister { id, reg_rev: Some(reg_rev) };
                Box::pin(self.propose(core, command, caller.clone())).await?;
            }
        }
        Ok(())
    }

    /// Returns the `reg_rev` of the new record, or `None` if the instance has registered again by itself.
    async fn register_expired(
        &self,
        core: &Core,
        operation: &'static str,
        spec: Spec,
        caller: &Caller,
    ) -> Result<Option<u64>, Error> {
        let why = format!("{operation} of an expired instance that balancers still served");
        let caller = Caller { by: caller.by.clone(), why, origin: None, repeats: true };
        let command = Command::Register { spec: Arc::new(spec), expected: Some(0) };
        match Box::pin(self.propose(core, command, caller)).await?.outcome {
            Outcome::Registered(record) => Ok(Some(record.reg_rev)),
            _ => Ok(None),
        }
    }
}

/// Returns the record that stands in for an expired instance.
fn spec_of(core: &Core, expired: ExpiredInstance, order: Option<Status>) -> Result<Spec, Error> {
    let limits = core.limits.spec();
    let reported = Spec {
        weight: expired.weight,
        version: expired.version.into(),
        ..Spec::new(InstanceId::new(&expired.id)?, ServiceName::new(&expired.service)?, expired.url)
    };
    // Only the catalog knows the slot that an order must reach.
    let last = core.watchable.read(|catalog| catalog.expired_spec(&reported.id));
    let last =
        last.filter(|last| order.is_some() && last.service == reported.service && last.url == reported.url);
    let spec = Spec {
        status: order.unwrap_or(Status::Draining),
        ttl_ms: TTL.min(limits.ttl_max).max(limits.ttl_min).as_millis() as u32,
        ..last.unwrap_or(reported)
    };
    spec.validate(&limits)?;
    Ok(spec)
}
