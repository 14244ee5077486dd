//! The JSON bodies of the admin API. Their field names are public, and their doc comments become the OpenAPI document.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use prometheus::IntCounterVec;
use schemars::JsonSchema;
use serde::Serialize;

use super::route_view::{self, Route};
use super::state::Admin;
use crate::pool::{Entry, HealthStatus, RAMP_FULL};
use crate::route::Action;
use crate::table::Table;
use crate::telemetry::metrics::{Metrics, REFUSAL_REASONS, RETRY_REASONS, Traffic};

/// Maximum endpoints in an overview, which the status page requests every second. `/v1/endpoints` lists all of them.
pub const OVERVIEW_ENDPOINTS_MAX: usize = 500;

/// Maximum routes from the registry in the overview.
const OVERVIEW_ROUTES_MAX: usize = 500;

/// All endpoints, and the state of the catalog.
#[derive(Serialize, JsonSchema)]
pub struct Endpoints<'a> {
    /// The name of this balancer.
    name: &'a str,
    /// The default load-balancing strategy.
    strategy: &'a str,
    /// The catalog revision in use.
    revision: u64,
    /// Time since the last contact with the registry. Null before the first contact.
    age_ms: Option<u64>,
    registry: Registry,
    /// The number of endpoints in rotation.
    ready: usize,
    /// All endpoints, sorted by id.
    endpoints: Vec<Endpoint>,
    /// The revision of the service settings in use, or 0 if none have been received.
    settings_revision: u64,
    /// The `traffic` settings of the services that have instances, sorted by service and version.
    version_shares: Vec<VersionShare>,
}

/// One entry of a service's `traffic` setting.
#[derive(Serialize, JsonSchema)]
struct VersionShare {
    service: Arc<str>,
    version: String,
    /// The configured share of the service's traffic.
    percent: u32,
    /// The share after those of versions without a healthy instance have been redistributed. If it is 0 for all versions,
    /// the setting does not apply.
    percent_in_effect: f64,
}

/// The state of the registry watch.
#[derive(Serialize, JsonSchema)]
struct Registry {
    /// Whether the watch is connected.
    connected: bool,
    /// The node that is connected or was tried last.
    endpoint: String,
    /// The protocol of the watch.
    transport: String,
    /// Why a token or a certificate was refused. Null if the watch is connected, or fails for another reason.
    access_error: Option<String>,
    /// The addresses that the balancer ignores because they belong to another cluster, with that cluster's id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    other_clusters: BTreeMap<String, String>,
}

/// The current state of one endpoint.
#[derive(Serialize, JsonSchema)]
struct Endpoint {
    /// The instance's id.
    id: Arc<str>,
    service: Arc<str>,
    /// The host and port.
    address: Arc<str>,
    /// The prefix of every request path. Usually empty.
    base_path: String,
    /// The instance's zone, or empty.
    zone: Arc<str>,
    /// `up`: passes its health check. `unproven`: the first check is pending. `ejected`: removed for a time because requests
    /// failed. `failing`: fails its check. `down`: refuses connections. `draining`, `maintenance`: set in the registry.
    /// `unusable`: its URL is invalid or forbidden. `superseded`: a newer instance has taken its address.
    #[schemars(extend("enum" = HealthStatus::ALL.map(HealthStatus::name)))]
    state: &'static str,
    /// The reason for the state, or why the strategy `adaptive` gives the endpoint less traffic.
    why: String,
    /// Whether the endpoint gets new requests.
    in_rotation: bool,
    /// Whether its lease has expired, and the balancer keeps it under `keepExpired`.
    expired: bool,
    /// The registered weight, relative to the other endpoints.
    weight: u32,
    /// The effective weight, which is lower during slow start.
    weight_in_effect: f64,
    /// The endpoint's fraction of its pool's traffic. The largest, if it is in several pools.
    share: f64,
    /// Requests whose response has not ended.
    in_flight: u32,
    /// Total requests sent to the endpoint.
    served: u64,
    /// Attempts that failed or got a 5xx response, including those that were retried elsewhere.
    errors: u64,
    /// Total responses.
    responses: u64,
    /// The total time from the start of an attempt to the response headers, over all `responses`.
    response_time_ms: f64,
    /// The response time as `peak_ewma` measures it, with failure penalties. Null if that strategy has not used the endpoint.
    latency_ms: Option<f32>,
}

/// All routes.
#[derive(Serialize, JsonSchema)]
pub struct Routes {
    /// The catalog revision in use.
    revision: u64,
    /// The routes of the file in their order, then those from the registry.
    routes: Vec<Route>,
}

/// The data that the status page displays. Counters are totals since startup.
#[derive(Serialize, JsonSchema)]
pub struct Overview<'a> {
    /// The name of this balancer.
    name: &'a str,
    /// The version of the balancer.
    version: &'static str,
    /// The default load-balancing strategy.
    strategy: &'a str,
    /// Time since the process started.
    uptime_ms: u64,
    /// Whether `/readyz` succeeds.
    ready: bool,
    /// Whether a graceful shutdown has started.
    draining: bool,
    /// The catalog revision in use.
    revision: u64,
    /// Time since the last contact with the registry. Null before the first contact.
    age_ms: Option<u64>,
    registry: Registry,
    traffic: Traffic,
    /// Open client connections.
    connections: i64,
    /// Requests whose response has not ended.
    in_flight: u64,
    /// The number of endpoints that get new requests.
    in_rotation: usize,
    /// Requests that the balancer itself rejected, by reason.
    refused: BTreeMap<&'static str, u64>,
    /// Retries, by the reason that the previous attempt failed.
    retries: BTreeMap<&'static str, u64>,
    /// Requests not retried because the retry budget was exhausted, or retries were suspended.
    retries_unaffordable: u64,
    ejections: u64,
    /// Failed connection attempts to endpoints.
    connect_failures: u64,
    /// The number of endpoints in each state.
    endpoints_by_state: BTreeMap<&'static str, usize>,
    /// At most 500 endpoints. If there are more, those that are not up come first.
    endpoints: Vec<Endpoint>,
    /// The number of endpoints omitted from `endpoints`.
    endpoints_left_out: usize,
    /// The routes of the file in their order, then up to 500 from the registry.
    routes: Vec<Route>,
    /// The number of routes that are not listed.
    routes_left_out: usize,
}

/// The result of a request to drain.
#[derive(Serialize, JsonSchema)]
pub struct Draining {
    /// Always true.
    pub draining: bool,
    /// The time that requests in flight get to finish.
    pub grace_ms: u64,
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
        let mut listed = route_view::in_order(&table.routes);
        let routes_left_out = listed.len().saturating_sub(table.routes.all().len() + OVERVIEW_ROUTES_MAX);
        listed.truncate(listed.len() - routes_left_out);
        // Include routes without traffic so far, such as a new canary.
        for route in listed
            .iter()
            .map(|&index| table.routes.get(index))
            .filter(|route| route.action != Action::NoRoute)
        {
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
            routes: Route::list(&table, &listed, &traffic),
            routes_left_out,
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
        let table = admin.table.load();
        let routes = Route::list(&table, &route_view::in_order(&table.routes), &admin.metrics.traffic());
        Routes { revision: table.revision, routes }
    }
}

impl Registry {
    fn of(admin: &Admin) -> Registry {
        let status = admin.discovery.status();
        Registry {
            connected: status.connected,
            endpoint: status.endpoint,
            transport: format!("{:?}", status.transport).to_lowercase(),
            access_error: admin.discovery.access_error(),
            other_clusters: admin.discovery.other_clusters(),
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
                false => endpoint
                    .note()
                    .filter(|_| entry.health == HealthStatus::Up && !entry.is_expired)
                    .unwrap_or_else(|| entry.why.clone()),
            },
            zone: entry.zone.clone(),
            in_rotation: share.is_some(),
            expired: entry.is_expired,
            weight: entry.weight,
            weight_in_effect: f64::from(entry.weight) * f64::from(entry.ramp) / f64::from(RAMP_FULL),
            share: share.unwrap_or(0.0),
            in_flight: endpoint.in_flight(),
            served: endpoint.served(),
            errors: endpoint.error_count(),
            responses: endpoint.response_count(),
            response_time_ms: endpoint.response_time().as_secs_f64() * 1000.0,
            latency_ms: endpoint.latency(now).map(|micros| micros / 1000.0),
        }
    }
}

/// Returns all endpoints, sorted by id. An endpoint is in rotation if any pool that a route uses has it in rotation.
fn endpoints(table: &Table) -> Vec<Endpoint> {
    let mut shares: HashMap<u64, f64> = HashMap::new();
    for (entry, share) in table.routed_pools().flat_map(|pool| pool.shares()) {
        let greatest = shares.entry(entry.endpoint.key).or_default();
        *greatest = greatest.max(share);
    }
    let peers = table.routed_pools().flat_map(|pool| pool.standbys());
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
