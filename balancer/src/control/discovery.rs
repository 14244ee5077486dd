//! Converts the registry updates of `flux` into the balancer's own [`Change`] and [`Record`] types.

use super::record::{Change, Event, InstanceStatus, Probe, Record};
use crate::pool::Protocol;

/// The metadata key for the probe type: `http`, `tcp` or `grpc`.
const HEALTH_CHECK: &str = "health-check";

/// The metadata key for the service name of a gRPC probe.
const HEALTH_CHECK_SERVICE: &str = "health-check-service";

/// The metadata key for the upstream protocol: `http1`, `h2c` or `grpc`. Other values are ignored, because applications
/// may use this key for their own purposes.
const PROTOCOL: &str = "protocol";

/// Reduces `update` to the information that the balancer uses.
pub fn change(update: flux::Update) -> Change {
    match update {
        flux::Update::Reset { revision, instances } => {
            Change::Reset { revision, records: instances.iter().map(|i| record(i)).collect() }
        }
        flux::Update::Events { revision, events } => {
            Change::Events { revision, events: events.iter().map(event).collect() }
        }
        flux::Update::Progress { revision } => Change::Progress { revision },
    }
}

fn event(event: &flux::Event) -> Event {
    match event.kind {
        flux::EventKind::Put => Event::Put(record(&event.instance)),
        flux::EventKind::Delete | flux::EventKind::Expire => Event::Gone(event.instance.id.clone()),
    }
}

fn record(instance: &flux::Instance) -> Record {
    let metadata = |key: &str| instance.metadata.get(key).map(String::as_str);
    let protocol = metadata(PROTOCOL).and_then(Protocol::from_name);
    let is_grpc = protocol == Some(Protocol::Grpc);
    Record {
        id: instance.id.clone(),
        service: instance.service.clone(),
        url: instance.url.clone(),
        health_path: instance.health_path.clone(),
        weight: instance.weight.max(1),
        zone: instance.zone.clone(),
        version: instance.version.clone(),
        probe: metadata(HEALTH_CHECK).and_then(Probe::from_name).or(is_grpc.then_some(Probe::Grpc)),
        probe_service: metadata(HEALTH_CHECK_SERVICE).unwrap_or_default().to_owned(),
        protocol: if is_grpc { Some(Protocol::H2c) } else { protocol },
        intent: match instance.status {
            flux::Status::Up => InstanceStatus::Serve,
            flux::Status::Draining => InstanceStatus::Drain,
            flux::Status::Maintenance => InstanceStatus::Maintain,
        },
        incarnation: instance.reg_rev,
    }
}
