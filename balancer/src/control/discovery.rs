//! Converts the registry updates of `flux` into the balancer's own [`Change`] and [`Record`] types.

use failpoints::Bug;
use flux_probe::{Definition, key};
use flux_records::slot::{SLOT_KEY, SlotLabel};
use flux_records::wait::Succession;

use super::record::{
    Change, Deploys, Event, InstanceStatus, PreviousTraffic, ProbeOptions, Record, RequestLimits, RouteTags,
    TTL_MS_DEFAULT, Traffic,
};
use crate::pool::{Deploy, DeployPhase, Protocol};

/// The metadata key for the IP address to use if the host name of the URL does not resolve.
const FALLBACK_ADDRESS: &str = "fallback-address";

/// Reduces `update` to the information that the balancer uses.
pub fn change(update: flux_client::Update) -> Change {
    match update {
        flux_client::Update::Reset { revision, instances } => {
            // Each instance is freed at once, so that a large catalog is not in memory twice.
            Change::Reset { revision, records: instances.into_iter().map(|i| record(&i)).collect() }
        }
        flux_client::Update::Events { revision, events } => {
            Change::Events { revision, events: events.iter().map(event).collect() }
        }
        progress => Change::Progress { revision: progress.revision() },
    }
}

/// Iterates over the instances that `update` adds or changes.
pub fn put_instances(update: &flux_client::Update) -> impl Iterator<Item = &flux_client::Instance> {
    let (instances, events): (&[_], &[_]) = match update {
        flux_client::Update::Reset { instances, .. } => (instances, &[]),
        flux_client::Update::Events { events, .. } => (&[], events),
        _ => (&[], &[]),
    };
    let puts = events.iter().filter(|event| event.kind == flux_client::EventKind::Put);
    instances.iter().chain(puts.map(|event| &event.instance)).map(|instance| &**instance)
}

/// Returns the traffic shares of the services that have any.
pub fn traffic(settings: flux_client::Settings) -> Traffic {
    let shares = settings.services.into_iter().map(|(service, settings)| (service, settings.traffic));
    shares.filter(|(_, shares)| !shares.is_empty()).collect()
}

/// Returns the services' request limits.
pub fn request_limits(settings: &flux_client::Settings) -> RequestLimits {
    let services = settings.services.iter().filter(|(_, settings)| settings.max_requests > 0);
    services.map(|(service, settings)| (service.clone(), settings.max_requests)).collect()
}

/// Returns the previous traffic shares of the services that have any.
pub fn previous_traffic(settings: &flux_client::Settings) -> PreviousTraffic {
    let services = settings.services.iter().filter(|(_, settings)| !settings.previous_traffic.is_empty());
    services.map(|(service, settings)| (service.clone(), settings.previous_traffic.clone())).collect()
}

/// Returns the deploys whose old version is not being stopped, which includes one on standby.
pub fn deploys(settings: &flux_client::Settings) -> Deploys {
    let running = |(service, settings): (&String, &flux_client::ServiceSettings)| {
        if let Some(new) = settings.standby_version.clone() {
            let old = settings.traffic.iter().find(|(_, share)| **share > 0)?.0.clone();
            let phase = DeployPhase::Closed;
            let standby = Deploy {
                id: 0,
                old,
                new,
                phase,
                pins: false,
                allows_status_change: false,
                is_standby: true,
                stops_first: false,
            };
            return Some((service.clone(), standby));
        }
        let deploy = settings.deploy.as_ref()?;
        let (old, new) = (deploy.old_version.clone(), deploy.new_version.clone());
        let phase = match deploy.phase {
            flux_client::DeployPhase::Trial => DeployPhase::Trial(deploy.trial_share),
            flux_client::DeployPhase::Steps => {
                DeployPhase::Step(settings.traffic.get(&new).copied().unwrap_or(0))
            }
            flux_client::DeployPhase::Finishing | flux_client::DeployPhase::Done => return None,
            _ => DeployPhase::Closed,
        };
        let running = Deploy {
            id: deploy.id,
            old,
            new,
            phase,
            pins: deploy.pin,
            allows_status_change: deploy.allow_status_change,
            is_standby: false,
            stops_first: deploy.stop_first,
        };
        Some((service.clone(), running))
    };
    settings.services.iter().filter_map(running).collect()
}

fn event(event: &flux_client::Event) -> Event {
    match event.kind {
        flux_client::EventKind::Put => Event::Put(record(&event.instance)),
        flux_client::EventKind::Expire => Event::Expired(event.instance.id.clone()),
        _ => Event::Gone(event.instance.id.clone()),
    }
}

fn record(instance: &flux_client::Instance) -> Record {
    // Other values are ignored, because applications may use this key for their own purposes.
    let protocol = instance.metadata.get(key::PROTOCOL).and_then(|name| Protocol::from_name(name));
    let Definition { kind, service, host, port, scheme, timeout, statuses } =
        Definition::from_metadata(&instance.metadata);
    let is_grpc = protocol == Some(Protocol::Grpc);
    Record {
        id: instance.id.clone(),
        service: instance.service.clone(),
        url: instance.url.clone(),
        fallback_address: instance
            .metadata
            .get(FALLBACK_ADDRESS)
            .and_then(|address| address.trim().parse().ok()),
        health_path: instance.health_path.clone(),
        weight: instance.weight.max(1),
        zone: instance.zone.clone(),
        version: instance.version.clone(),
        probe: kind,
        probe_options: ProbeOptions { service, host, port, scheme, timeout, statuses }.shared(),
        is_being_checked: instance.metadata.contains_key(flux_records::CHECKING_KEY),
        succession: Succession::of(&instance.metadata),
        slot: instance.metadata.get(SLOT_KEY).and_then(|label| Some(SlotLabel::parse(label)?.slot)),
        has_automatic_port: flux_client::rotation::has_automatic_port(&instance.metadata),
        deadline: instance
            .metadata
            .get(flux_records::deadline::DEADLINE_KEY)
            .map(|text| text.as_str().into()),
        is_consul_check: instance.registered_through() == Some("consul") && !instance.health_path.is_empty(),
        protocol: if is_grpc { Some(Protocol::H2c) } else { protocol },
        intent: match instance.status {
            flux_client::Status::Up => InstanceStatus::Serve,
            flux_client::Status::Draining if failpoints::is(Bug::EarlyDrainAck) => InstanceStatus::Serve,
            flux_client::Status::Draining => InstanceStatus::Drain,
            _ => InstanceStatus::Maintain,
        },
        incarnation: instance.reg_rev,
        ttl_ms: Some(instance.ttl.as_millis() as u64).filter(|&ttl| ttl != TTL_MS_DEFAULT),
        tags: RouteTags::of(&instance.tags),
    }
}
