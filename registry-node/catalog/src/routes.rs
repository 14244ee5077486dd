//! Stored routes, and the claims that they make on hosts.
//!
//! The node that receives a route validates it and works out its hosts and matches. The catalog decides in log order
//! whether the service may have them. A route is a row of [`Table::Routes`] under `SERVICE ID`, and
//! [`Table::Claims`] indexes it with these rows, whose parts are separated by tabs:
//!
//! | Key | Value |
//! |---|---|
//! | `r SERVICE ID` | The route's hosts, its matches and its name, each on one line |
//! | `h HOST SERVICE`, with the labels of the host reversed | When the service first routed the host, and its number of routes there |
//! | `m MATCH SERVICE ID` | Empty |
//! | `s SERVICE` | It changes with each change of the service's routes |
//! | `x SERVICE MATCH` | When the service last removed a route with this match. It outlives the route. |
//! | `x SERVICE policy ID` | The match, the rewrite and the policy of a removed route, as JSON |

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use crate::types::routes::{Route, RoutesChange};
use crate::{
    Catalog, NAME_BYTES_MAX, Refusal, ServiceName, TokenHash,
    tables::{Row, RowWrite, Rows, Table, Written},
};

/// Starts the keys in [`Table::Claims`] that record removed routes.
pub const REMOVED_PREFIX: &str = "x\t";

/// The number of removed matches that are remembered. The oldest make room for new ones.
const REMOVED_MAX: usize = 20_000;

/// The most that their values may take from the room for claims.
const REMOVED_BYTES_MAX: usize = 4 << 20;

impl Route {
    /// Creates a route that shares no host. `id` and `matches` are canonical texts, of which it keeps digests.
    pub fn new(id: &str, name: &str, json: &str, hosts: BTreeSet<String>, matches: &[String]) -> Route {
        let digest = |text: &str| TokenHash::of(text).to_hex()[..32].to_owned();
        let matches: BTreeSet<String> = matches.iter().map(|text| digest(text)).collect();
        Route {
            id: digest(id),
            name: name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            json: json.as_bytes().into(),
            hosts: hosts.into_iter().collect(),
            matches: matches.into_iter().collect(),
            shared_with: Vec::new(),
        }
    }
}

/// What a stored route claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held<'a> {
    /// See [`Route::name`].
    pub name: &'a str,
    /// See [`Route::hosts`].
    pub hosts: Vec<&'a str>,
    matches: Vec<&'a str>,
}

/// The services that have a stored route, or whose removal of one is remembered.
pub struct RoutedServices {
    claims: Rows,
    /// The services among the remembered deletions of [`Table::Routes`]. Earlier releases and restores leave only those.
    deleted: BTreeSet<String>,
    /// The revision of [`Table::Routes`] up to which `deleted` is complete.
    revision: u64,
}

impl RoutedServices {
    /// Returns whether `service` has or had a stored route.
    pub fn contains(&self, service: &ServiceName) -> bool {
        self.claims.get(&format!("s\t{service}")).is_some()
            || self.claims.with_prefix(&removed_key(service, "")).next().is_some()
            || self.deleted.contains(service.as_str())
    }
}

/// One service's claim on a host or wildcard.
struct Claim<'a> {
    service: &'a str,
    /// Orders the claims by age.
    since: u64,
    routes: u64,
}

/// Returns the key of a route in [`Table::Routes`].
pub fn route_key(service: &ServiceName, id: &str) -> String {
    format!("{service}\t{id}")
}

/// Returns the key in [`Table::Claims`] that remembers what a removed route has protected.
pub fn removed_policy_key(service: &ServiceName, id: &str) -> String {
    removed_key(service, &format!("policy\t{id}"))
}

impl Catalog {
    /// Returns a number that changes with the routes of `service`, and is 0 while it has none.
    pub fn routes_version(&self, service: &ServiceName) -> u64 {
        self.table(Table::Claims).get(&format!("s\t{service}")).map_or(0, |row| row.mod_rev)
    }

    /// Returns the services that have or had a route. With an `earlier` result, it reads only the changes since.
    pub fn routed_services(&self, earlier: Option<RoutedServices>) -> RoutedServices {
        let routes = self.table(Table::Routes);
        let earlier = earlier.filter(|earlier| earlier.deleted.len() <= REMOVED_MAX);
        let (mut deleted, seen) =
            earlier.map(|earlier| (earlier.deleted, earlier.revision)).unwrap_or_default();
        let keys = routes.deleted_after(seen).map(|(_, key)| key);
        deleted.extend(keys.filter_map(|key| Table::Routes.service_of(key)).map(str::to_owned));
        RoutedServices { claims: self.table(Table::Claims).clone(), deleted, revision: routes.revision() }
    }

    /// Returns what the route with this key in [`Table::Routes`] claims.
    pub fn held_route(&self, key: &str) -> Option<Held<'_>> {
        let mut lines = text(self.table(Table::Claims).get(&format!("r\t{key}"))?).splitn(3, '\n');
        let mut words = || lines.next().unwrap_or_default().split_terminator(' ').collect();
        Some(Held { hosts: words(), matches: words(), name: lines.next().unwrap_or_default() })
    }

    /// Returns whether `service` has once removed a route with one of the matches of `route`.
    pub fn was_removed(&self, service: &ServiceName, route: &Route) -> bool {
        let (claims, key) = (self.table(Table::Claims), route_key(service, &route.id));
        let is_recorded =
            route.matches.iter().any(|digest| claims.get(&removed_key(service, digest)).is_some());
        // Earlier releases and restores leave only the table's list of its latest deletions.
        is_recorded || self.table(Table::Routes).deleted_after(0).any(|(_, deleted)| **deleted == *key)
    }

    /// Returns the writes to [`Table::Claims`] that record the removal of the routes `ids`. There are none if the table is
    /// full, because a removal must then still succeed. `policies` has the rows for those with a policy.
    pub fn record_removal(
        &self,
        service: &ServiceName,
        ids: &[String],
        policies: Vec<RowWrite>,
    ) -> Vec<RowWrite> {
        if ids.is_empty() {
            return Vec::new();
        }
        let digests = ids
            .iter()
            .filter_map(|id| self.held_route(&route_key(service, id)))
            .flat_map(|held| held.matches);
        let now = self.table(Table::Routes).revision().to_string();
        let matches = digests.map(|digest| RowWrite::put(removed_key(service, digest), now.as_bytes()));
        let (mut count, mut bytes) = (0, 0);
        let mut fits = |size: usize| {
            (count, bytes) = (count + 1, bytes + size);
            count <= REMOVED_MAX && bytes <= REMOVED_BYTES_MAX
        };
        let new =
            policies.into_iter().chain(matches).take_while(|write| fits(write.bytes() - write.key.len()));
        let new = BTreeMap::from_iter(new.map(|write| (write.key.clone(), write)));
        let recorded = self.table(Table::Claims).with_prefix(REMOVED_PREFIX);
        let mut earlier = Vec::from_iter(recorded.filter(|(key, _)| !new.contains_key(*key)));
        earlier.sort_by_key(|(_, row)| row.mod_rev);
        let oldest = earlier.into_iter().rev().skip_while(|(_, row)| fits(row.value.len()));
        let mut writes = Vec::from_iter(oldest.map(|(key, _)| RowWrite::delete(key.clone())));
        writes.extend(new.into_values());
        if self.check_rows(Table::Claims, &writes).is_ok() { writes } else { Vec::new() }
    }

    /// Returns the services that have a route with one of [`Route::matches`].
    pub fn holders_of_match(&self, digest: &str) -> Vec<String> {
        let prefix = format!("m\t{digest}\t");
        let keys = self.table(Table::Claims).with_prefix(&prefix);
        keys.filter_map(|(key, _)| Some(key.split('\t').nth(2)?.to_owned())).collect()
    }

    /// Returns the other services that routed a name of `host` before `service` routed all of it, oldest claim first.
    pub fn owners_of_host(&self, service: &str, host: &str) -> Vec<String> {
        let reversed = reversed(host);
        let parents = reversed.match_indices('.').map(|(at, _)| &reversed[..=at]);
        let wildcards = parents.filter(|parent| *parent != reversed).map(|parent| format!("h\t{parent}*.\t"));
        let covering: Vec<String> = wildcards.chain([format!("h\t{reversed}\t")]).collect();
        let below =
            reversed.strip_suffix("*.").map(|domain| (format!("h\t{domain}"), format!("h\t{domain}\t")));
        let table = self.table(Table::Claims);
        let mut claims: Vec<Claim<'_>> = covering
            .iter()
            .flat_map(|prefix| table.with_prefix(prefix))
            .map(|(key, row)| claim(key, row))
            .collect();
        let own = claims.iter().filter(|claim| claim.service == service).map(|claim| claim.since).min();
        if let Some((prefix, of_domain)) = &below {
            claims.extend(
                table
                    .with_prefix(prefix)
                    .filter(|(key, _)| !key.starts_with(of_domain))
                    .map(|(key, row)| claim(key, row)),
            );
        }
        claims.retain(|claim| claim.service != service && own.is_none_or(|own| claim.since < own));
        claims.sort_by_key(|claim| claim.since);
        let mut seen = BTreeSet::new();
        claims
            .iter()
            .filter(|claim| seen.insert(claim.service))
            .map(|claim| claim.service.to_owned())
            .collect()
    }

    /// Returns `None` unless the stored route `key` is on another service's host. The number orders such routes by the age
    /// of their claims.
    pub fn shared_since(&self, key: &str) -> Option<u64> {
        let (service, held) = (Table::Routes.service_of(key)?, self.held_route(key)?);
        let shared = held.hosts.into_iter().filter(|host| !self.owners_of_host(service, host).is_empty());
        shared.filter_map(|host| Some(self.host_claim(&host_key(host, service))?.since)).max()
    }

    /// Applies all of a change or none. The result has the revision of the routes, and the service's new
    /// [`Catalog::routes_version`].
    pub(crate) fn set_routes(&mut self, change: &RoutesChange) -> Result<Written, Refusal> {
        let RoutesChange { service, expected, put, remove } = change;
        let current = self.routes_version(service);
        if expected.is_some_and(|expected| expected != current) {
            return Err(Refusal::RowChanged { write: 0, current });
        }
        let (mut routes, mut claims, mut counts) = (Vec::new(), Vec::new(), BTreeMap::<String, i64>::new());
        for route in put {
            let key = route_key(service, &route.id);
            // A route that is overwritten has the same match, so it claims nothing new.
            if self.held_route(&key).is_none() {
                self.check_claims(service.as_str(), route)?;
                route
                    .hosts
                    .iter()
                    .for_each(|host| *counts.entry(host_key(host, service.as_str())).or_default() += 1);
                claims.extend(
                    route.matches.iter().map(|digest| RowWrite::put(format!("m\t{digest}\t{key}"), [])),
                );
            }
            let held = format!("{}\n{}\n{}", route.hosts.join(" "), route.matches.join(" "), route.name);
            claims.push(RowWrite::put(format!("r\t{key}"), held.into_bytes()));
            routes.push(RowWrite::put(key, route.json.clone()));
        }
        for key in remove.iter().map(|id| route_key(service, id)) {
            let Some(held) = self.held_route(&key) else { continue };
            held.hosts
                .iter()
                .for_each(|host| *counts.entry(host_key(host, service.as_str())).or_default() -= 1);
            claims.extend(held.matches.iter().map(|digest| RowWrite::delete(format!("m\t{digest}\t{key}"))));
            claims.push(RowWrite::delete(format!("r\t{key}")));
            routes.push(RowWrite::delete(key));
        }
        let now = self.table(Table::Routes).revision();
        for (key, added) in counts {
            let (since, count) = self.host_claim(&key).map_or((now, 0), |claim| (claim.since, claim.routes));
            claims.push(match count.saturating_add_signed(added) {
                0 => RowWrite::delete(key),
                count => RowWrite::put(key, format!("{since} {count}").into_bytes()),
            });
        }
        let keeps_any = self
            .table(Table::Routes)
            .with_prefix(&route_key(service, ""))
            .nth(routes.len() - put.len())
            .is_some();
        claims.push(match format!("s\t{service}") {
            key if keeps_any || !put.is_empty() => RowWrite::put(key, now.to_le_bytes()),
            key => RowWrite::delete(key),
        });
        self.check_rows(Table::Routes, &routes)?;
        self.write_rows(Table::Claims, &claims)?;
        let revision = self.write_rows(Table::Routes, &routes)?.revision;
        Ok(Written { revision, mod_revs: vec![self.routes_version(service)] })
    }

    fn check_claims(&self, service: &str, route: &Route) -> Result<(), Refusal> {
        let mut holders = route.matches.iter().flat_map(|digest| self.holders_of_match(digest));
        let mut owners = route.hosts.iter().flat_map(|host| self.owners_of_host(service, host));
        match holders.any(|holder| holder != service)
            || owners.any(|owner| !route.shared_with.contains(&owner))
        {
            true => Err(Refusal::RouteTaken),
            false => Ok(()),
        }
    }

    fn host_claim<'a>(&'a self, key: &'a str) -> Option<Claim<'a>> {
        Some(claim(key, self.table(Table::Claims).get(key)?))
    }
}

/// Turns `*.example.com` into `com.example.*.`, so that the names below a domain share a prefix.
fn reversed(host: &str) -> String {
    host.rsplit('.').flat_map(|label| [label, "."]).collect()
}

fn removed_key(service: &ServiceName, digest: &str) -> String {
    format!("{REMOVED_PREFIX}{service}\t{digest}")
}

fn host_key(host: &str, service: &str) -> String {
    format!("h\t{}\t{service}", reversed(host))
}

fn claim<'a>(key: &'a str, row: &Row) -> Claim<'a> {
    let mut numbers = text(row).split(' ').map(|number| number.parse().unwrap_or_default());
    let (since, routes) = (numbers.next().unwrap_or_default(), numbers.next().unwrap_or_default());
    Claim { service: key.rsplit('\t').next().unwrap_or_default(), since, routes }
}

fn text(row: &Row) -> &str {
    str::from_utf8(&row.value).unwrap_or_default()
}
