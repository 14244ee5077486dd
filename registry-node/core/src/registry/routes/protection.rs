//! Keeps a request for routes from lifting a policy or undoing a removal, unless it asks for that.

use std::collections::{BTreeMap, BTreeSet};

use flux_input::shell;
use flux_records::route_refusal::LIFTS_POLICY;
use flux_routes::{
    StoredRoute,
    exposure::{self, Exposure},
};
use registry_catalog::{
    Catalog, ServiceName,
    routes::{Route, removed_policy_key, route_key},
    tables::{RowWrite, Table},
};

use super::{RoutesChanged, RoutesRequest};
use crate::registry::Error;

/// The number of messages of one kind in a response.
const MESSAGES_MAX: usize = 20;

/// Returns whether a route's stored JSON names a policy.
pub fn has_policy(json: &[u8]) -> bool {
    str::from_utf8(json).is_ok_and(|text| text.contains("policy"))
        && serde_json::from_slice::<serde_json::Value>(json).is_ok_and(|route| route.get("policy").is_some())
}

/// Fails if the new routes would lift a policy, and otherwise returns the warnings.
pub fn check_replacement(catalog: &Catalog, request: &RoutesRequest) -> Result<Vec<String>, Error> {
    let after = Vec::from_iter(request.routes.iter().map(|route| &*route.json));
    let Exposure { losses, warnings } = compare_with_past(catalog, request, &after);
    match losses.first() {
        Some((_, loss)) if !request.allow_public => {
            let why =
                format!("{loss}: keep the policy, or confirm with --allow-public (allowPublic in the API)");
            Err(Error::RoutesRefused { cause: LIFTS_POLICY, why })
        }
        _ => Ok(limited(warnings)),
    }
}

/// Returns those of the `missing` routes that may be added. The others are no error, because a program that asks for its
/// routes at each start must still start.
pub fn select_added<'a>(
    catalog: &Catalog,
    request: &RoutesRequest,
    missing: Vec<&'a Route>,
    summary: &mut RoutesChanged,
) -> Vec<&'a Route> {
    if missing.is_empty() {
        return missing;
    }
    let (service, prefix) = (&request.service, route_key(&request.service, ""));
    let adding = |before: &[&Route], after: &[&Route]| {
        compare(service, &with_stored(catalog, &prefix, before), &with_stored(catalog, &prefix, after))
    };
    let (mut removed, mut added): (Vec<&Route>, Vec<&Route>) =
        missing.iter().copied().partition(|route| catalog.was_removed(service, route));
    if request.add_removed && (request.allow_public || adding(&added, &missing).warnings.is_empty()) {
        added.append(&mut removed);
    } else if !removed.is_empty() && !adding(&missing, &added).losses.is_empty() {
        // The caller relies on these policies, and a public route would get their requests.
        added.extend(removed.extract_if(.., |route| has_policy(&route.json)));
    }
    let skip = |route: &Route, why: &str, flags: &str| {
        let set = shell::with_flags("registryctl service set", service.as_ref(), flags);
        format!("the route {} is not added, because {why}; `{set}` can add it", route.name)
    };
    let mut skipped = Vec::from_iter(removed.iter().map(|route| skip(route, "it was removed", "--add")));
    // Leaving out one route can pass its requests to another new one.
    loop {
        let Exposure { losses, warnings } =
            compare_with_past(catalog, request, &with_stored(catalog, &prefix, &added));
        let losses = BTreeMap::from_iter(losses.into_iter().filter(|(position, _)| *position < added.len()));
        if losses.is_empty() || request.allow_public {
            (summary.skipped, summary.warnings) = (limited(skipped), limited(warnings));
            return added;
        }
        skipped.extend(
            losses
                .iter()
                .rev()
                .map(|(position, loss)| skip(added.remove(*position), loss, "--add --allow-public")),
        );
    }
}

/// Returns the writes that remember the routes `removed`, and forget the policies that the request gives up for `wanted`.
pub fn records(
    catalog: &Catalog,
    request: &RoutesRequest,
    wanted: &[&Route],
    removed: &[String],
) -> Vec<RowWrite> {
    let (service, claims) = (&request.service, catalog.table(Table::Claims));
    let protected = removed.iter().filter_map(|id| {
        let row =
            catalog.table(Table::Routes).get(&route_key(service, id)).filter(|row| has_policy(&row.value))?;
        let mut route: serde_json::Value = serde_json::from_slice(&row.value).ok()?;
        // The other keys may hold credentials.
        route.as_object_mut()?.retain(|key, _| ["match", "rewrite", "policy"].contains(&key.as_str()));
        Some((removed_policy_key(service, id), route.to_string().into_bytes()))
    });
    let (mut policies, mut forgotten) = (BTreeMap::from_iter(protected), Vec::new());
    if request.allow_public {
        let prefix = removed_policy_key(service, "");
        let mut all = BTreeMap::from_iter(
            claims.with_prefix(&prefix).map(|(key, row)| (key.to_string(), row.value.to_vec())),
        );
        all.extend(policies.clone());
        let (keys, routes): (Vec<String>, Vec<StoredRoute>) =
            all.into_iter().filter_map(|(key, json)| Some((key, parse(service, &json)?))).unzip();
        let wanted = Vec::from_iter(wanted.iter().filter_map(|route| parse(service, &route.json)));
        let private = exposure::still_private(&routes, &wanted);
        for (_, key) in keys.into_iter().enumerate().filter(|(position, _)| !private.contains(position)) {
            policies.remove(&key);
            forgotten.extend(claims.get(&key).is_some().then(|| RowWrite::delete(key)));
        }
    }
    let policies = policies.into_iter().map(|(key, json)| RowWrite::put(key, json)).collect();
    let mut writes = catalog.record_removal(service, removed, policies);
    let written = BTreeSet::from_iter(writes.iter().map(|write| write.key.clone()));
    writes.extend(forgotten.into_iter().filter(|write| !written.contains(&write.key)));
    writes
}

/// Compares the routes `after` with the stored ones, and with the removed ones that had a policy.
fn compare_with_past(catalog: &Catalog, request: &RoutesRequest, after: &[&[u8]]) -> Exposure {
    let service = &request.service;
    let (stored, remembered) = (route_key(service, ""), removed_policy_key(service, ""));
    let before = with_stored(catalog, &stored, &[]);
    let mut found = compare(service, &before, after);
    let rows = catalog.table(Table::Claims).with_prefix(&remembered);
    let mut removed = Vec::from_iter(rows.filter_map(|(_, row)| parse(service, &row.value)));
    if !removed.is_empty() {
        let (before, after) = (parse_all(service, &before), parse_all(service, after));
        let protected = after.iter().filter(|route| !route.spec().policies.is_empty());
        let returned = BTreeSet::from_iter(protected.chain(&before).map(StoredRoute::id));
        removed.retain(|route| !returned.contains(&route.id()));
        found.losses.extend(exposure::reopened(&removed, &before, &after));
    }
    found
}

/// Returns the JSON of `routes`, followed by that of the stored routes whose keys start with `prefix`.
fn with_stored<'a>(catalog: &'a Catalog, prefix: &'a str, routes: &[&'a Route]) -> Vec<&'a [u8]> {
    let stored = catalog.table(Table::Routes).with_prefix(prefix).map(|(_, row)| &*row.value);
    routes.iter().map(|&route| &*route.json).chain(stored).collect()
}

/// Compiles the routes only if one has a policy.
fn compare(service: &ServiceName, before: &[&[u8]], after: &[&[u8]]) -> Exposure {
    match before.iter().chain(after).any(|json| has_policy(json)) {
        true => exposure::compare(&parse_all(service, before), &parse_all(service, after)),
        false => Exposure::default(),
    }
}

fn parse(service: &ServiceName, json: &[u8]) -> Option<StoredRoute> {
    StoredRoute::from_json(service.as_str(), str::from_utf8(json).ok()?).ok()
}

fn parse_all(service: &ServiceName, routes: &[&[u8]]) -> Vec<StoredRoute> {
    routes.iter().filter_map(|json| parse(service, json)).collect()
}

fn limited(mut messages: Vec<String>) -> Vec<String> {
    let more = messages.len().saturating_sub(MESSAGES_MAX);
    messages.truncate(MESSAGES_MAX);
    messages.extend((more > 0).then(|| format!("{more} more routes are affected")));
    messages
}
