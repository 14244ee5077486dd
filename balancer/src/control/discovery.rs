//! From flux's words to ours: the only file that knows what an update of the registry looks like.

use super::record::{Change, Event, InstanceStatus, Probe, Record};
use crate::pool::Protocol;

/// The key of an instance's metadata that says how it is probed: `http`, `tcp` or `grpc`.
const HEALTH_CHECK: &str = "health-check";

/// The key that names the service a gRPC probe asks for.
const HEALTH_CHECK_SERVICE: &str = "health-check-service";

/// The key that says what it is spoken to in: `http1`, `h2c` or `grpc`. Anything else says nothing: others may use the key for
/// their own ends.
const PROTOCOL: &str = "protocol";

/// What `update` says, reduced to what a balancer uses.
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
    let said = |key: &str| instance.metadata.get(key).map(String::as_str);
    let protocol = said(PROTOCOL).and_then(Protocol::named);
    let is_grpc = protocol == Some(Protocol::Grpc);
    Record {
        id: instance.id.clone(),
        service: instance.service.clone(),
        url: instance.url.clone(),
        health_path: instance.health_path.clone(),
        weight: instance.weight.max(1),
        zone: instance.zone.clone(),
        version: instance.version.clone(),
        probe: said(HEALTH_CHECK).and_then(Probe::named).or(is_grpc.then_some(Probe::Grpc)),
        probe_service: said(HEALTH_CHECK_SERVICE).unwrap_or_default().to_owned(),
        protocol: if is_grpc { Some(Protocol::H2c) } else { protocol },
        intent: match instance.status {
            flux::Status::Up => InstanceStatus::Serve,
            flux::Status::Draining => InstanceStatus::Drain,
            flux::Status::Maintenance => InstanceStatus::Maintain,
        },
        incarnation: instance.reg_rev,
    }
}
