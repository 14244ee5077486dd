//! Describes routes with their state at each balancer.
//!
//! A balancer reports a stored route that it cannot serve as a problem under the route's key. It reports each route from
//! its file or from tags as a [`Notice::Route`].

use std::{collections::BTreeMap, sync::Arc};

use flux_records::{Notice, NoticeKey};
use flux_routes::StoredRoute;
use proto::registry::v1::{self as pb, route_state::State};
use registry_catalog::tables::{Row, Table};
use registry_core::registry::RoutesQuery;
use registry_deploys::barriers::{self, ParticipantReport, Problem, ProblemKind};

/// Returns the facts that keep stored routes from having an effect.
pub fn warnings(reports: &[ParticipantReport]) -> Vec<String> {
    // A balancer that has not reported to a new leader may take them.
    let may_take =
        |report: &ParticipantReport| is_present(report) && (revision(report).is_some() || !report.reported);
    match reports.iter().any(may_take) {
        true => Vec::new(),
        false if !reports.iter().any(is_present) => vec!["no balancer is connected".to_owned()],
        false => vec![
            "no balancer takes stored routes: set registryRoutes: true in a balancer's configuration"
                .to_owned(),
        ],
    }
}

/// Describes the stored routes `rows`. The first page also gets the routes from other sources.
pub fn entries(
    rows: &[(Arc<str>, Row)],
    reports: &[ParticipantReport],
    query: &RoutesQuery,
) -> Vec<pb::RouteEntry> {
    let balancers: Vec<&ParticipantReport> = reports.iter().filter(|report| is_present(report)).collect();
    let (scheme, port) = listener(&balancers);
    let stored = |(key, row): &(Arc<str>, Row)| {
        let mut entry = pb::RouteEntry {
            service: Table::Routes.service_of(key).unwrap_or_default().to_owned(),
            source: "registry".to_owned(),
            definition: String::from_utf8_lossy(&row.value).into_owned(),
            ..Default::default()
        };
        match StoredRoute::from_json(&entry.service, &entry.definition) {
            Ok(route) => {
                (entry.name, entry.action) = (route.name().to_owned(), route.action());
                entry.urls = route.addresses().iter().map(|address| url(scheme, port, address)).collect();
            }
            // A newer node has stored it.
            Err(_) => entry.name.clone_from(&entry.definition),
        }
        entry.balancers = balancers.iter().map(|report| stored_state(report, key, row.mod_rev)).collect();
        entry
    };
    let mut entries: Vec<_> = rows.iter().map(stored).collect();
    if query.after.is_empty() {
        entries.extend(other_routes(&balancers, query));
    }
    entries.sort_by(|one, other| (&one.service, &one.name).cmp(&(&other.service, &other.name)));
    entries
}

fn other_routes(
    balancers: &[&ParticipantReport],
    query: &RoutesQuery,
) -> impl Iterator<Item = pb::RouteEntry> {
    let mut entries = BTreeMap::<NoticeKey, pb::RouteEntry>::new();
    for report in balancers {
        for notice in &report.notices {
            let Notice::Route { service, source, name, rejection } = notice else { continue };
            if !query.finds(service, format!("{source} {name}").as_bytes()) {
                continue;
            }
            let entry = entries.entry(notice.key()).or_default();
            (entry.service, entry.source, entry.name) =
                (service.to_owned(), source.to_owned(), name.to_owned());
            entry.balancers.push(match rejection {
                Some(reason) => state(report, State::Failed, reason),
                None => state(report, State::Served, ""),
            });
        }
    }
    entries.into_values()
}

fn stored_state(report: &ParticipantReport, key: &str, mod_rev: u64) -> pb::RouteState {
    let found = report.problems.binary_search_by(|(_, other, _)| other.as_str().cmp(key));
    match (revision(report), found.ok().map(|at| &report.problems[at].2)) {
        _ if !report.reported => state(report, State::Pending, barriers::NO_REPORT),
        (None, _) => state(report, State::Off, "registryRoutes is off"),
        (Some(served), _) if served < mod_rev => state(report, State::Pending, ""),
        (_, Some(Problem { kind: ProblemKind::Failed, reason })) => state(report, State::Failed, reason),
        (_, Some(Problem { kind: ProblemKind::Pending, reason })) => state(report, State::Pending, reason),
        _ => state(report, State::Served, ""),
    }
}

fn state(report: &ParticipantReport, found: State, reason: &str) -> pb::RouteState {
    let mut state = pb::RouteState::default();
    (state.id, state.name) = (report.status.id.clone(), report.status.name.clone());
    if report.status.state == barriers::State::Connected {
        (state.state, state.reason) = (found.into(), reason.to_owned());
    } else {
        state.set_state(State::Unreachable);
    }
    state
}

/// Returns whether the participant is a balancer that is not lost.
pub fn is_present(report: &ParticipantReport) -> bool {
    report.status.service.is_none() && report.status.state != barriers::State::Lost
}

/// Returns the revision of the routes that a balancer serves, if it takes them.
fn revision(report: &ParticipantReport) -> Option<u64> {
    report.tables.iter().find(|(table, _)| *table == Table::Routes).map(|(_, revision)| *revision)
}

/// Returns the scheme for the addresses of services, and the port unless it is the scheme's own. It prefers TLS, and then
/// the lowest port.
fn listener(balancers: &[&ParticipantReport]) -> (&'static str, Option<u16>) {
    let listeners =
        balancers.iter().filter(|report| revision(report).is_some()).flat_map(|report| &report.listeners);
    let choices = listeners.filter_map(|listener| match listener.split_once(':')? {
        ("https", "443") => Some((0, "https", None)),
        ("https", port) => Some((1, "https", Some(port.parse().ok()?))),
        ("http", "80") => Some((2, "http", None)),
        ("http", port) => Some((3, "http", Some(port.parse().ok()?))),
        _ => None,
    });
    choices.min().map_or(("http", None), |(_, scheme, port)| (scheme, port))
}

fn url(scheme: &str, port: Option<u16>, address: &str) -> String {
    let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    format!("{scheme}://{host}{}{path}", port.map(|port| format!(":{port}")).unwrap_or_default())
}
