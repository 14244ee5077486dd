//! Converts the registry updates of `flux` into the balancer's own [`Change`] and [`Record`] types.

use failpoints::Bug;

use super::record::{Change, Event, InstanceStatus, Probe, Record, TTL_MS_DEFAULT, Traffic};
use crate::pool::Protocol;

/// The metadata key for the probe type: `http`, `tcp` or `grpc`.
const HEALTH_CHECK: &str = "health-check";

/// The metadata key for the service name of a gRPC probe.
const HEALTH_CHECK_SERVICE: &str = "health-check-service";

/// The metadata key for the `Host` header of a probe.
pub const HEALTH_CHECK_HOST: &str = "health-check-host";

/// The metadata key for the port of a probe.
pub const HEALTH_CHECK_PORT: &str = "health-check-port";

/// The metadata key for the scheme of a probe on a separate port.
pub const HEALTH_CHECK_SCHEME: &str = "health-check-scheme";

/// The metadata key for the IP address to use if the host name of the URL does not resolve.
const FALLBACK_ADDRESS: &str = "fallback-address";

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

/// Returns the traffic shares of the services that have any.
pub fn traffic(settings: flux::Settings) -> Traffic {
    let shares = settings.services.into_iter().map(|(service, settings)| (service, settings.traffic));
    shares.filter(|(_, shares)| !shares.is_empty()).collect()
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
        fallback_address: metadata(FALLBACK_ADDRESS).and_then(|address| address.trim().parse().ok()),
        health_path: instance.health_path.clone(),
        weight: instance.weight.max(1),
        zone: instance.zone.clone(),
        version: instance.version.clone(),
        probe: metadata(HEALTH_CHECK).and_then(Probe::from_name).or(is_grpc.then_some(Probe::Grpc)),
        probe_service: metadata(HEALTH_CHECK_SERVICE).unwrap_or_default().to_owned(),
        probe_host: metadata(HEALTH_CHECK_HOST).unwrap_or_default().trim().to_owned(),
        probe_port: metadata(HEALTH_CHECK_PORT).unwrap_or_default().trim().to_owned(),
        probe_scheme: metadata(HEALTH_CHECK_SCHEME).unwrap_or_default().trim().to_owned(),
        protocol: if is_grpc { Some(Protocol::H2c) } else { protocol },
        intent: match instance.status {
            flux::Status::Up => InstanceStatus::Serve,
            flux::Status::Draining if failpoints::is(Bug::EarlyDrainAck) => InstanceStatus::Serve,
            flux::Status::Draining => InstanceStatus::Drain,
            flux::Status::Maintenance => InstanceStatus::Maintain,
        },
        incarnation: instance.reg_rev,
        ttl_ms: Some(instance.ttl.as_millis() as u64).filter(|&ttl| ttl != TTL_MS_DEFAULT),
    }
}
