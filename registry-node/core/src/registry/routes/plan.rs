//! Checks a request for routes against a catalog and a caller's grants, and divides it into commands. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use flux_records::route_refusal::HOST_TAKEN;
use registry_catalog::{
    Catalog, Grants, Outcome, Refusal, Role, ServiceName,
    routes::{Route, RoutesChange, route_key},
    tables::{RowWrite, Table, WRITE_BYTES_MAX},
};

use super::{RoutesChanged, RoutesRequest, protection, regex_budget};
use crate::registry::{Error, refused, tables::write_refused};

/// The encoded size of the id of a route to remove.
const REMOVAL_BYTES: usize = 40;

/// The commands that carry out a request.
pub struct Plan {
    /// The records of the removed routes. They are written first, and have no effect while a route exists.
    pub removals: Vec<RowWrite>,
    /// In order. Removals come last, so that no request loses its route in between.
    pub changes: Vec<RoutesChange>,
    /// The version of the service's routes that the plan starts from.
    pub version: u64,
    pub summary: RoutesChanged,
}

/// Why a request is rejected.
pub enum Objection {
    /// The caller may not route this host, or `None` for a route without one.
    NoRouteGrant(Option<String>),
    /// The caller may not share the host of this service.
    NoOperateGrant(ServiceName),
    Other(Error),
}

impl From<Error> for Objection {
    fn from(error: Error) -> Objection {
        Objection::Other(error)
    }
}

impl Plan {
    pub fn new(catalog: &Catalog, grants: &Grants, request: &RoutesRequest) -> Result<Plan, Objection> {
        let (service, table) = (&request.service, catalog.table(Table::Routes));
        let mut summary = RoutesChanged { revision: table.revision(), ..RoutesChanged::default() };
        let (mut wanted, mut put, mut remove) = (distinct(&request.routes)?, Vec::new(), Vec::new());
        if request.add {
            let mut missing = Vec::new();
            for route in wanted {
                if !has_match(catalog, service, route)? {
                    missing.push(route);
                }
            }
            wanted = protection::select_added(catalog, request, missing, &mut summary);
        }
        for route in &wanted {
            require_hosts(grants, route.hosts.iter().map(String::as_str))?;
            match table.get(&route_key(service, &route.id)) {
                Some(stored) if stored.value == route.json => {}
                Some(_) => {
                    summary.changed.push(route.name.clone());
                    put.push((*route).clone());
                }
                None => {
                    summary.added.push(route.name.clone());
                    put.push(claim(catalog, service, route, request.share_host.then_some(grants))?);
                }
            }
        }
        let (prefix, kept) =
            (route_key(service, ""), BTreeSet::from_iter(wanted.iter().map(|route| &*route.id)));
        for (key, _) in table.with_prefix(&prefix).take_while(|_| !request.add) {
            let id = &key[prefix.len()..];
            if let Some(held) = catalog.held_route(key).filter(|_| !kept.contains(id)) {
                require_hosts(grants, held.hosts.iter().copied())?;
                summary.removed.push(held.name.to_owned());
                remove.push(id.to_owned());
            }
        }
        regex_budget::check_change(table, service, &put, &remove)?;
        let is_unchanged = put.is_empty() && remove.is_empty();
        if !request.add && !is_unchanged {
            summary.warnings = protection::check_replacement(catalog, request)?;
        }
        // A change in several commands must not serve a public route without the protected ones beside it.
        put.sort_by_cached_key(|route| !protection::has_policy(&route.json));
        remove.sort_by_cached_key(|id| {
            table.get(&route_key(service, id)).map(|row| protection::has_policy(&row.value))
        });
        summary.is_public = put.last().is_some_and(|route| !protection::has_policy(&route.json));
        let removals = protection::records(catalog, request, &wanted, &remove);
        let added_bytes: usize = put.iter().map(Route::bytes).sum();
        let (changes, limits) = (divide(service, put, remove)?, Table::Routes.limits());
        // The catalog checks each command, but could not undo the earlier ones.
        let fits = table.len() + summary.added.len() <= limits.rows
            && table.bytes() + added_bytes <= limits.total_bytes;
        if changes.len() > 1 && !fits {
            return Err(write_refused(Table::Routes, &Outcome::Refused(Refusal::Full)).into());
        }
        Ok(Plan { removals, changes, version: catalog.routes_version(service), summary })
    }
}

/// Drops repetitions of a route, and fails if different routes have an identical match.
fn distinct(routes: &[Route]) -> Result<Vec<&Route>, Error> {
    let (mut by_match, mut distinct) = (BTreeMap::<&String, &Route>::new(), Vec::new());
    for route in routes {
        match route.matches.iter().find_map(|digest| by_match.get(digest).copied()) {
            None => {
                by_match.extend(route.matches.iter().map(|digest| (digest, route)));
                distinct.push(route);
            }
            Some(earlier) if earlier == route => {}
            Some(Route { name, .. }) => {
                let why = format!("{name} and {} have an identical match: remove one of them", route.name);
                return Err(Error::Invalid { field: "routes".into(), why });
            }
        }
    }
    Ok(distinct)
}

/// Returns whether the service already routes all that `route` matches. Fails if it routes only a part.
fn has_match(catalog: &Catalog, service: &ServiceName, route: &Route) -> Result<bool, Error> {
    let is_own =
        |digest: &&String| catalog.holders_of_match(digest).iter().any(|holder| holder == service.as_str());
    match route.matches.iter().filter(is_own).count() {
        0 => Ok(false),
        own if own == route.matches.len() => Ok(true),
        _ => Err(refused(format!(
            "{service} already has a part of the route {}: replace its routes instead",
            route.name
        ))),
    }
}

fn require_hosts<'a>(
    grants: &Grants,
    hosts: impl ExactSizeIterator<Item = &'a str>,
) -> Result<(), Objection> {
    let any_host = (hosts.len() == 0).then_some(None);
    match hosts.map(Some).chain(any_host).find(|host| !grants.allows_route(*host)) {
        Some(host) => Err(Objection::NoRouteGrant(host.map(str::to_owned))),
        None => Ok(()),
    }
}

/// Returns a new route with the services whose hosts it shares. `sharer` has the grants of a caller that asks to share.
pub fn claim(
    catalog: &Catalog,
    service: &ServiceName,
    route: &Route,
    sharer: Option<&Grants>,
) -> Result<Route, Objection> {
    let mut shared_with = BTreeSet::new();
    for host in &route.hosts {
        for owner in catalog.owners_of_host(service.as_str(), host) {
            let name = ServiceName::new(&owner).map_err(Error::from)?;
            match sharer {
                Some(grants) if grants.allows(Role::Operate, &name) => shared_with.insert(owner),
                Some(_) => return Err(Objection::NoOperateGrant(name)),
                None => {
                    let why = match host.starts_with('*') {
                        true => format!("{host} covers a host that belongs to the service {owner}"),
                        false => format!("the host {host} belongs to the service {owner}"),
                    };
                    return Err(Error::RoutesRefused { cause: HOST_TAKEN, why }.into());
                }
            };
        }
    }
    let mut holders = route.matches.iter().flat_map(|digest| catalog.holders_of_match(digest));
    match holders.find(|holder| holder != service.as_str()) {
        Some(holder) => {
            Err(refused(format!("the service {holder} has a route with the same match as {}", route.name))
                .into())
        }
        None => Ok(Route { shared_with: shared_with.into_iter().collect(), ..route.clone() }),
    }
}

/// Packs the changes into as few commands as their size allows.
pub fn divide(
    service: &ServiceName,
    put: Vec<Route>,
    remove: Vec<String>,
) -> Result<Vec<RoutesChange>, Error> {
    let (mut changes, mut room) = (Vec::new(), 0);
    let mut reserve = |changes: &mut Vec<RoutesChange>, bytes: usize| {
        if bytes > room {
            changes.push(RoutesChange {
                service: service.clone(),
                expected: None,
                put: Vec::new(),
                remove: Vec::new(),
            });
            room = WRITE_BYTES_MAX;
        }
        room -= bytes;
        changes.len() - 1
    };
    for route in put {
        if route.bytes() > WRITE_BYTES_MAX {
            let why = format!("{} is too large: divide its hosts and paths among several routes", route.name);
            return Err(Error::Invalid { field: "routes".into(), why });
        }
        let last = reserve(&mut changes, route.bytes());
        changes[last].put.push(route);
    }
    for id in remove {
        let last = reserve(&mut changes, REMOVAL_BYTES.max(8 + id.len()));
        changes[last].remove.push(id);
    }
    Ok(changes)
}
