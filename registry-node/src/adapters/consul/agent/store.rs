//! Writes Consul instances to the registry.
//!
//! Consul changes a service and its checks separately, but the catalog keeps them in one record. A change therefore reads
//! the record, and writes it back on the condition that it is still at the same revision.

use axum::http::StatusCode;
use registry_catalog::{ServiceName, Spec, SpecLimits};
use registry_core::registry::{Caller, Error};
use registry_formats::consul::{Instance, quote, registration, weights};

use crate::adapters::consul::{call::Call, reply::Failure};

/// Maximum number of attempts of one change. Each lost attempt means that another write succeeded, so this allows for
/// all checks of an instance being added at once, and each changing its status.
const ATTEMPTS_MAX: usize = 2 * registry_catalog::CHECKS_MAX;

/// Returns the caller of a write, for the history and the audit log.
pub fn caller(call: &Call, why: &str) -> Caller {
    let by = call.peer.map(|peer| peer.to_string()).unwrap_or_default();
    Caller { by, why: why.to_owned(), ..Caller::default() }
}

/// Registers what `change` makes of the service `id` on `node`, or of `None` if there is no such service. Nothing is
/// written if `change` returns `None`.
pub async fn update(
    call: &Call,
    node: &str,
    id: &str,
    change: impl Fn(Option<&Spec>) -> Result<Option<Spec>, Failure>,
) -> Result<(), Failure> {
    let mut conflict = None;
    for _ in 0..ATTEMPTS_MAX {
        let stored = call.registry.find_on_node(node, id).await?;
        let Some(spec) = change(stored.as_ref().map(|record| &*record.spec))? else { return Ok(()) };
        // A repeated registration must not undo `align_weights`.
        let is_lowered =
            stored.as_ref().is_some_and(|old| old.spec.weight == 1 && *old.service() == spec.service);
        let spec = if is_lowered { weights::lowered(&spec) } else { spec };
        let (instance, expected) = (spec.id.clone(), stored.map_or(0, |record| record.mod_rev));
        match call.registry.register(spec, Some(expected), caller(call, "")).await {
            // The read did not find a record that has not changed since, so that record is not Consul's.
            Err(Error::Precondition { current: Some(current) }) if conflict == Some(current) => {
                let why =
                    format!("the instance {instance} is registered through another API; choose another ID");
                return Err(Failure::new(StatusCode::CONFLICT, why));
            }
            Err(Error::Precondition { current }) => conflict = current,
            result => return Ok(result.map(drop)?),
        }
    }
    let why = format!("other requests keep changing the service {}; try again", quote(id));
    Err(Failure::new(StatusCode::INTERNAL_SERVER_ERROR, why))
}

/// Gives the instances of `service` with Consul's default weight the weight 1, if others have another weight. Each
/// registration calls this after its write, so of two concurrent ones at least one sees the other.
pub async fn align_weights(call: &Call, service: &ServiceName) -> Result<(), Failure> {
    for record in call.registry.unweighted_beside_weighted(service).await? {
        let instance = Instance::of(&record);
        let lower =
            |stored: Option<&Spec>| Ok(stored.filter(|it| it.service == *service).map(weights::lowered));
        update(call, instance.node(), instance.id(), lower).await?;
    }
    Ok(())
}

/// Removes the service `id` on `node`, if there is one.
pub async fn remove(call: &Call, node: &str, id: &str) -> Result<(), Failure> {
    call.registry.deregister(registration::instance_id(node, id)?, None, caller(call, "")).await?;
    Ok(())
}

/// Removes the check `id` from `instance`, if both still exist.
pub async fn remove_check(
    call: &Call,
    instance: Instance<'_>,
    id: &str,
    limits: &SpecLimits,
) -> Result<(), Failure> {
    let change = |stored: Option<&Spec>| {
        let Some(stored) = stored.filter(|stored| stored.check(id).is_some()) else { return Ok(None) };
        let others = stored.checks().iter().filter(|check| check.id != id).cloned().collect();
        Ok(Some(registration::with_checks(stored, others, limits)?))
    };
    update(call, instance.node(), instance.id(), change).await
}
