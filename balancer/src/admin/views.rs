//! The JSON bodies of the admin API. Their field names are public: `openapi.json` describes them, and a test compares
//! both.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use prometheus::IntCounterVec;
use serde::Serialize;

use super::state::Admin;
use crate::http::explain::named;
use crate::pool::{Entry, HealthStatus, RAMP_FULL};
use crate::route::{Action, Mirror};
use crate::table::Table;
use crate::telemetry::metrics::{Metrics, REFUSAL_REASONS, RETRY_REASONS, Traffic};

/// Maximum endpoints in an overview, which the status page requests every second. `/v1/endpoints` lists all of them.
pub const OVERVIEW_ENDPOINTS_MAX: usize = 500;

/// The body of `/v1/endpoints`.
#[derive(Serialize)]
pub struct Endpoints<'a> {
    name: &'a str,
    strategy: &'a str,
    revision: u64,
    age_ms: Option<u64>,
    registry: Registry,
    ready: usize,
    endpoints: Vec<Endpoint>,
    settings_revision: u64,
    version_shares: Vec<VersionShare>,
}

/// One entry of a service's `traffic` setting.
#[derive(Serialize)]
struct VersionShare {
    service: Arc<str>,
    version: String,
    percent: u32,
    percent_in_effect: f64,
}

/// The state of the registry watch.
#[derive(Serialize)]
struct Registry {
    connected: bool,
    endpoint: String,
    transport: String,
}

/// The current state of one endpoint.
#[derive(Serialize)]
struct Endpoint {
    id: Arc<str>,
    service: Arc<str>,
    address: Arc<str>,
    base_path: String,
    zone: Arc<str>,
    state: &'static str,
    why: String,
    in_rotation: bool,
    weight: u32,
    weight_in_effect: f64,
    share: f64,
    in_flight: u32,
    served: u64,
    latency_ms: Option<f32>,
}

/// The body of `/v1/routes`.
#[derive(Serialize)]
pub struct Routes {
    revision: u64,
    routes: Vec<Route>,
}

/// The current state of one route.
#[derive(Serialize)]
struct Route {
    name: Arc<str>,
    strategy: &'static str,
    /// A human-readable description of the route's target.
    takes: String,
    endpoints: usize,
    in_rotation: usize,
    requests: u64,
    errors: u64,
}

/// The body of `/v1/overview`, which the status page displays.
#[derive(Serialize)]
pub struct Overview<'a> {
    name: &'a str,
    version: &'static str,
    strategy: &'a str,
    uptime_ms: u64,
    ready: bool,
    draining: bool,
    revision: u64,
    age_ms: Option<u64>,
    registry: Registry,
    traffic: Traffic,
    connections: i64,
    in_flight: u64,
    in_rotation: usize,
    refused: BTreeMap<&'static str, u64>,
    retries: BTreeMap<&'static str, u64>,
    retries_unaffordable: u64,
    ejections: u64,
    connect_failures: u64,
    endpoints_by_state: BTreeMap<&'static str, usize>,
    endpoints: Vec<Endpoint>,
    endpoints_left_out: usize,
}

impl<'a> Endpoints<'a> {
    pub fn of(admin: &'a Admin) -> Endpoints<'a> {
        let table = admin.table.load();
        let endpoints = endpoints(&table);
        Endpoints {
            name: &admin.name,
            strategy: admin.reloader.strategy().name(),
            revision: table.revision,
            age_ms: admin.age_ms(),
            registry: Registry::of(admin),
            ready: endpoints.iter().filter(|e| e.in_rotation).count(),
            endpoints,
            settings_revision: table.settings_revision,
            version_shares: version_shares(&table),
        }
    }
}

impl<'a> Overview<'a> {
    pub fn of(admin: &'a Admin) -> Overview<'a> {
        let table = admin.table.load();
        let mut endpoints = endpoints(&table);
        let mut by_state: BTreeMap<&str, usize> = HealthStatus::ALL.iter().map(|s| (s.name(), 0)).collect();
        endpoints.iter().for_each(|e| *by_state.entry(e.state).or_default() += 1);
        let in_flight = endpoints.iter().map(|e| u64::from(e.in_flight)).sum();
        let in_rotation = endpoints.iter().filter(|e| e.in_rotation).count();
        let left_out = endpoints.len().saturating_sub(OVERVIEW_ENDPOINTS_MAX);
        if left_out > 0 {
            // When truncating the list, keep the endpoints that are not up.
            endpoints.sort_by_key(|e| e.state == HealthStatus::Up.name());
            endpoints.truncate(OVERVIEW_ENDPOINTS_MAX);
        }
        let metrics: &Metrics = &admin.metrics;
        let mut traffic = metrics.traffic();
        // Include routes without traffic so far, such as a new canary.
        for route in table.routes.all().iter().filter(|route| route.action != Action::NoRoute) {
            traffic.by_route.entry(route.name.to_string()).or_default();
        }
        Overview {
            name: &admin.name,
            version: env!("CARGO_PKG_VERSION"),
            strategy: admin.reloader.strategy().name(),
            uptime_ms: admin.started.elapsed().as_millis() as u64,
            ready: admin.not_ready_reason().is_none(),
            draining: admin.is_draining(),
            revision: table.revision,
            age_ms: admin.age_ms(),
            registry: Registry::of(admin),
            traffic,
            connections: metrics.connections.get(),
            in_flight,
            in_rotation,
            refused: by_reason(&metrics.refused, &REFUSAL_REASONS),
            retries: by_reason(&metrics.retries, &RETRY_REASONS),
            retries_unaffordable: metrics.retries_unaffordable.get(),
            ejections: metrics.ejections.get(),
            connect_failures: metrics.connect_failures.get(),
            endpoints_by_state: by_state,
            endpoints,
            endpoints_left_out: left_out,
        }
    }
}

impl Routes {
    pub fn of(admin: &Admin) -> Routes {
        let (table, traffic) = (admin.table.load(), admin.metrics.traffic());
        let route = |route: &crate::route::Route| {
            let counts = traffic.by_route.get(&*route.name).cloned().unwrap_or_default();
            let selectors: Vec<usize> = match &route.action {
                Action::Forward(targets) => targets.iter().map(|target| target.selector).collect(),
                Action::Redirect(_) | Action::Respond(_) | Action::NoRoute => Vec::new(),
            };
            let mut takes = match &route.action {
                Action::Forward(targets) => targets
                    .iter()
                    .map(|t| {
                        format!("{} (weight {})", named(&table.routes.selectors()[t.selector]), t.weight)
                    })
                    .collect::<Vec<_>>()
                    .join(", "),
                Action::Redirect(redirect) => format!("no backend: redirects with {}", redirect.status),
                Action::Respond(own) => format!("no backend: responds with {}", own.status),
                Action::NoRoute => "no backend: handles requests that match no route".to_owned(),
            };
            if let Some(Mirror { selector, percent }) = route.mirror {
                takes += &format!("; {percent} % copied to {}", named(&table.routes.selectors()[selector]));
            }
            let pools = || selectors.iter().map(|&n| &table.pools[n]);
            Route {
                name: route.name.clone(),
                strategy: route.load_balancing.strategy.name(),
                takes,
                endpoints: pools().map(|pool| pool.entries().len()).sum(),
                in_rotation: pools().map(|pool| pool.shares().count()).sum(),
                requests: counts.requests,
                errors: counts.errors,
            }
        };
        Routes { revision: table.revision, routes: table.routes.all().iter().map(route).collect() }
    }
}

impl Registry {
    fn of(admin: &Admin) -> Registry {
        let status = admin.discovery.status();
        Registry {
            connected: status.connected,
            endpoint: status.endpoint,
            transport: format!("{:?}", status.transport).to_lowercase(),
        }
    }
}

impl Endpoint {
    fn of(entry: &Entry, share: Option<f64>, stands_by: bool, now: Instant) -> Endpoint {
        let endpoint = &entry.endpoint;
        Endpoint {
            id: endpoint.id.clone(),
            service: endpoint.service.clone(),
            address: endpoint.authority.clone(),
            base_path: endpoint.address.base_path.clone(),
            state: entry.health.name(),
            why: match stands_by {
                true => format!("{}; on standby while the local zone has capacity", entry.why),
                false => entry.why.clone(),
            },
            zone: entry.zone.clone(),
            in_rotation: share.is_some(),
            weight: entry.weight,
            weight_in_effect: f64::from(entry.weight) * f64::from(entry.ramp) / f64::from(RAMP_FULL),
            share: share.unwrap_or(0.0),
            in_flight: endpoint.in_flight(),
            served: endpoint.served(),
            latency_ms: endpoint.latency(now).map(|micros| micros / 1000.0),
        }
    }
}

/// Returns all endpoints, sorted by id. An endpoint is in rotation if any pool that a route uses has it in rotation.
fn endpoints(table: &Table) -> Vec<Endpoint> {
    let mut shares: HashMap<u64, f64> = HashMap::new();
    for (entry, share) in table.pools.iter().flat_map(|pool| pool.shares()) {
        let greatest = shares.entry(entry.endpoint.key).or_default();
        *greatest = greatest.max(share);
    }
    let peers = table.pools.iter().flat_map(|pool| pool.standbys());
    let waits: HashSet<u64> = peers.map(|e| e.endpoint.key).filter(|key| !shares.contains_key(key)).collect();
    let now = Instant::now();
    let view = |e: &Entry| {
        let key = e.endpoint.key;
        Endpoint::of(e, shares.get(&key).copied(), waits.contains(&key), now)
    };
    let mut all: Vec<Endpoint> = table.entries().map(view).collect();
    all.sort_by(|a, b| a.id.cmp(&b.id));
    all
}

fn version_shares(table: &Table) -> Vec<VersionShare> {
    let splits = table.services.values().flat_map(|pool| pool.splits());
    let shares = splits.flat_map(|(service, split)| {
        split.versions.iter().map(|version| VersionShare {
            service: service.clone(),
            version: version.name.clone(),
            percent: version.percent,
            percent_in_effect: split.fraction(version) * 100.0,
        })
    });
    shares.collect()
}

fn by_reason(counts: &IntCounterVec, reasons: &[&'static str]) -> BTreeMap<&'static str, u64> {
    reasons.iter().map(|reason| (*reason, counts.with_label_values(&[reason]).get())).collect()
}
