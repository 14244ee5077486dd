//! Registrations, heartbeats, status overrides and metadata updates.

use std::sync::Arc;

use registry_catalog::{InstanceId, Protocol, Record, Role, Spec, Status};
use registry_core::{
    config::Limits,
    consensus,
    registry::{Caller, Consistency, Error, Registry},
};
use registry_formats::eureka::{
    InstanceStatus, RANDOM_PORT_SUFFIX, Target, aliases, application_of, dirty_timestamp, may_be_known_as,
    merge_metadata, status,
};

use super::Failure;

/// Maximum attempts of a write that depends on the stored record, while other writes keep changing that record.
const ATTEMPTS_MAX: usize = 8;

/// Precedes the value in the reason of the maintenance that an override begins.
const OVERRIDE_REASON: &str = "status override ";

/// Registers an instance. A registration that is older than the stored one only renews the lease.
pub async fn register(registry: &Registry, spec: Spec, mut caller: Caller) -> Result<(), Error> {
    if spec.status == Status::Maintenance {
        caller.why = format!("{OVERRIDE_REASON}in the registration");
    }
    // Clients choose instances by virtual host name, so each name needs the same grant as a service.
    for name in aliases(&spec) {
        registry.require_register(&name)?;
    }
    for _ in 0..ATTEMPTS_MAX {
        let stored = registry.get(spec.id.clone(), Consistency::Linearizable, 0).await?.value;
        if let Some(stored) = &stored
            && is_newer(dirty_timestamp(&stored.spec), dirty_timestamp(&spec))
            && renew(registry, stored).await?
        {
            return Ok(());
        }
        let expected = stored.as_ref().map_or(0, |stored| stored.mod_rev);
        let merged = stored.map_or_else(|| spec.clone(), |stored| status::keep_override(&spec, &stored.spec));
        let record = match registry.register(merged, Some(expected), caller.clone()).await {
            Err(Error::Precondition { .. }) => continue,
            result => result?.value,
        };
        // The catalog keeps maintenance after a lease has expired. As in Eureka, an override ends with the lease.
        let is_overridden = record.maintenance_reason().is_some_and(|why| why.starts_with(OVERRIDE_REASON));
        if expected == 0 && is_overridden && spec.status == Status::Up {
            let caller = Caller { why: "the status override ended with the lease".into(), ..caller };
            registry.set_status(spec.id, Status::Up, Some(record.reg_rev), caller).await?;
        }
        return Ok(());
    }
    Err(contended())
}

/// Writes to an instance that was registered through this API.
pub async fn write(
    registry: &Registry,
    limits: &Limits,
    id: InstanceId,
    target: Target,
    caller: Caller,
) -> Result<(), Failure> {
    let Some(id) = resolve(registry, id, &target).await? else {
        // One of several instances has left without a word. It fails its health checks, and its lease ends.
        return if target == Target::Deregister { Ok(()) } else { Err(Failure::NotFound) };
    };
    // Maintenance outlasts the lease, so the calls that end it do not need a record.
    let record = find(registry, &id).await?;
    match target {
        Target::Heartbeat(timestamp, reported) => {
            let record = record.ok_or(Failure::NotFound)?;
            // A newer timestamp means that a registration was lost. The 404 makes the client send it again.
            let known = dirty_timestamp(&record.spec).unwrap_or(record.changed.at_ms);
            if !renew(registry, &record).await? || is_newer(timestamp, Some(known)) {
                return Err(Failure::NotFound);
            }
            let report = |spec: &Spec| {
                let is_news =
                    |new: &_| Some(*new) != status::own(spec) && !is_newer(dirty_timestamp(spec), timestamp);
                Ok(reported.filter(is_news).map(|new| status::reported(spec, new)))
            };
            update(registry, record, report, caller).await?;
        }
        Target::Deregister => {
            if !registry.deregister(id, None, caller).await?.value {
                return Err(Failure::NotFound);
            }
        }
        Target::SetOverride(value) if value.is_override() => {
            let caller = Caller { why: format!("{OVERRIDE_REASON}{}", value.as_str()), ..caller };
            let record = registry.set_status(id, Status::Maintenance, None, caller.clone()).await?.value;
            store_override(registry, record, (value, false), caller).await?;
        }
        Target::SetOverride(value) => {
            return_to_service(registry, id, record, (value, value == InstanceStatus::Up), caller).await?;
        }
        Target::RemoveOverride { up } => {
            return_to_service(registry, id, record, (InstanceStatus::Unknown, up), caller).await?;
        }
        Target::Metadata(pairs) => {
            let merge = |spec: &Spec| Ok(Some(merge_metadata(spec, pairs.clone(), &limits.spec())?));
            update(registry, record.ok_or(Failure::NotFound)?, merge, caller).await?;
        }
    }
    Ok(())
}

/// Returns the instance that a write to `id` means, or `None` if it may be any of several with a random port. A heartbeat
/// has the timestamp of its registration, and a client reports `DOWN` before it deregisters.
async fn resolve(registry: &Registry, id: InstanceId, target: &Target) -> Result<Option<InstanceId>, Error> {
    let Some(app) = application_of(&id).filter(|_| id.as_str().ends_with(RANDOM_PORT_SUFFIX)) else {
        return Ok(Some(id));
    };
    let mut records = registry.lookup_registered(Some(&app)).await?.records;
    records.retain(|record| may_be_known_as(&record.spec, &id));
    match target {
        Target::Heartbeat(timestamp @ Some(_), _) => {
            records.retain(|it| dirty_timestamp(&it.spec) == *timestamp)
        }
        Target::Deregister if records.len() > 1 => {
            records.retain(|record| status::own(&record.spec) == Some(InstanceStatus::Down));
            records.truncate(1);
        }
        _ if records.is_empty() => return Ok(Some(id)),
        _ => {}
    }
    Ok(Some(&records).filter(|records| records.len() == 1).map(|records| records[0].spec.id.clone()))
}

/// The arguments of [`status::with_override`].
type Override = (InstanceStatus, bool);

/// Stores an override that is not maintenance, and ends maintenance or a drain.
async fn return_to_service(
    registry: &Registry,
    id: InstanceId,
    record: Option<Arc<Record>>,
    value: Override,
    caller: Caller,
) -> Result<(), Failure> {
    if let Some(record) = record {
        store_override(registry, record, value, caller.clone()).await?;
    }
    registry.set_status(id, Status::Up, None, caller).await?;
    Ok(())
}

/// Stores the value of an override, which needs the grant `register`. A caller without it fails only if the value
/// decides whether the instance gets requests.
async fn store_override(
    registry: &Registry,
    record: Arc<Record>,
    (value, up): Override,
    caller: Caller,
) -> Result<(), Failure> {
    let may_register = registry.identity().allows(Role::Register, record.service());
    let change = |old: &Spec| {
        let new = status::with_override(old, value, up);
        let is_needed = new.health() != old.health() && !value.is_override();
        Ok((new != *old && (may_register || is_needed)).then_some(new))
    };
    update(registry, record, change, caller).await
}

/// Registers what `change` makes of the stored spec, unless it returns `None`.
async fn update(
    registry: &Registry,
    mut record: Arc<Record>,
    change: impl Fn(&Spec) -> Result<Option<Spec>, Error>,
    caller: Caller,
) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS_MAX {
        let Some(spec) = change(&record.spec)? else { return Ok(()) };
        match registry.register(spec, Some(record.mod_rev), caller.clone()).await {
            Err(Error::Precondition { .. }) => {
                record = find(registry, &record.spec.id).await?.ok_or(Failure::NotFound)?;
            }
            result => return Ok(result.map(drop)?),
        }
    }
    Err(contended().into())
}

/// Returns the record, if there is one. Fails if it was registered through another API.
async fn find(registry: &Registry, id: &InstanceId) -> Result<Option<Arc<Record>>, Failure> {
    let record = registry.get(id.clone(), Consistency::Linearizable, 0).await?.value;
    let is_eureka = |record: &Arc<Record>| {
        record.spec.foreign.as_ref().is_some_and(|foreign| foreign.protocol == Protocol::Eureka)
    };
    if record.as_ref().is_none_or(is_eureka) { Ok(record) } else { Err(Failure::NotFound) }
}

/// Renews the lease, and returns whether there was one.
async fn renew(registry: &Registry, record: &Record) -> Result<bool, Error> {
    Ok(registry.heartbeat(vec![(record.spec.id.clone(), None)]).await?.value == [true])
}

/// Timestamps order registrations only if both have one.
fn is_newer(timestamp: Option<u64>, other: Option<u64>) -> bool {
    timestamp.zip(other).is_some_and(|(timestamp, other)| timestamp > other)
}

fn contended() -> Error {
    consensus::Error::Overloaded { what: "concurrent changes of this instance".into() }.into()
}
