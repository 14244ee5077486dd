//! Registrations, heartbeats, status overrides and metadata updates.

use std::sync::Arc;

use registry_catalog::{InstanceId, Protocol, Record, Spec, Status};
use registry_core::{
    config::Limits,
    consensus,
    registry::{Caller, Consistency, Error, Registry},
};
use registry_formats::eureka::{Target, aliases, dirty_timestamp, merge_metadata};

use super::Failure;

/// Maximum attempts of a write that depends on the stored record, while other writes keep changing that record.
const ATTEMPTS_MAX: usize = 8;

/// Registers an instance. A registration that is older than the stored one only renews the lease.
pub async fn register(registry: &Registry, spec: Spec, caller: Caller) -> Result<(), Error> {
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
        let expected = stored.map_or(0, |stored| stored.mod_rev);
        match registry.register(spec.clone(), Some(expected), caller.clone()).await {
            Err(Error::Precondition { .. }) => {}
            result => return result.map(drop),
        }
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
    // An override outlasts the lease, so the calls that end it do not need a record.
    let record = find(registry, &id).await?;
    match target {
        Target::Heartbeat(timestamp) => {
            let record = record.ok_or(Failure::NotFound)?;
            // A newer timestamp means that a registration was lost. The 404 makes the client send it again.
            let renewed = renew(registry, &record).await?;
            if !renewed || is_newer(timestamp, dirty_timestamp(&record.spec)) {
                return Err(Failure::NotFound);
            }
        }
        Target::Deregister => {
            if !registry.deregister(id, None, caller).await?.value {
                return Err(Failure::NotFound);
            }
        }
        Target::SetOverride(value) if value.is_override() => {
            let caller = Caller { why: format!("status override {}", value.as_str()), ..caller };
            registry.set_status(id, Status::Maintenance, None, caller).await?;
        }
        Target::SetOverride(_) | Target::RemoveOverride => {
            registry.set_status(id, Status::Up, None, caller).await?;
        }
        Target::Metadata(pairs) => {
            update_metadata(registry, limits, record.ok_or(Failure::NotFound)?, pairs, caller).await?;
        }
    }
    Ok(())
}

async fn update_metadata(
    registry: &Registry,
    limits: &Limits,
    mut record: Arc<Record>,
    pairs: Vec<(String, String)>,
    caller: Caller,
) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS_MAX {
        let spec = merge_metadata(&record.spec, pairs.clone(), &limits.spec()).map_err(Error::from)?;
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
