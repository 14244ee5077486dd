//! Keeps the restored settings of a balancer from admitting clients that the cluster's other balancers refuse. Does no I/O.
//!
//! The invitation has the present settings. Those of the backup stay only where they are at least as strict, or where the
//! invitation has nothing to compare them with.

use std::net::IpAddr;

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::config::shared::{Exposure, FileRoute, Shared, file_routes};

#[cfg(test)]
mod tests;

/// The cluster's settings.
pub(super) struct Present<'a> {
    pub shared: &'a Shared,
    /// The `balancer.yaml` that `join` has written from `shared`. It names the password files on this host.
    pub written: &'a Value,
}

/// Changes the backup's `settings`, and describes each difference. `saved_file` returns the text of a file in the backup.
pub(super) fn narrow(
    settings: &mut Value,
    present: &Present<'_>,
    saved_file: &dyn Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut notes = Vec::new();
    let mut policies = settings["policies"].as_object().cloned().unwrap_or_default();
    for name in policies.keys().filter(|name| !present.shared.policies.contains_key(*name)) {
        notes.push(format!("the policy {name} is the backup's, because the invitation lacks it"));
    }
    for (name, current) in &present.shared.policies {
        let written = &present.written["policies"][name];
        let Some(saved) = policies.get_mut(name) else {
            policies.insert(name.clone(), written.clone());
            continue;
        };
        if !admits_only_what(saved, written) {
            notes.push(format!(
                "the policy {name} differs from the backup's, so this host takes the cluster's"
            ));
            saved.clone_from(written);
            continue;
        }
        if !admits_only_what(written, saved) {
            notes.push(format!(
                "the policy {name} is the backup's, which admits fewer clients than the cluster's"
            ));
        }
        if let Some(users) = current["basicAuth"]["usersFile"].as_str()
            && let Some(file) = saved.pointer_mut("/basicAuth/usersFile")
            && file.as_str().and_then(saved_file).is_none_or(|old| old.trim() != users.trim())
        {
            notes.push(format!("the passwords of the policy {name} differ from the backup's, so this host takes the cluster's"));
            file.clone_from(&written["basicAuth"]["usersFile"]);
        }
    }
    if !policies.is_empty() {
        settings["policies"] = policies.into();
    }
    // Neither list is the stricter one: without a proxy in it, the policies would apply to that proxy's own address.
    if let Some(proxies) = &present.shared.trusted_proxies
        && items(proxies) != items(&settings["trustedProxies"])
    {
        notes.push("trustedProxies differs from the backup's, so this host takes the cluster's".to_owned());
        settings["trustedProxies"] = proxies.clone();
    }
    notes.extend(protect_routes(settings, present.shared.exposure.as_ref()));
    notes
}

/// Gives the file's routes the policies that they have on the inviting host.
fn protect_routes(settings: &mut Value, present: Option<&Exposure>) -> Vec<String> {
    let mut notes = Vec::new();
    for FileRoute { id, label, keys } in file_routes(settings) {
        match present.and_then(|present| present.routes.get(&id)) {
            // A fixed response reaches no service.
            _ if !keys["respond"].is_null() => {}
            // It may be this host's own route, so dropping it could take a site down.
            None => notes.push(format!(
                "{label} in balancer.yaml is the backup's, and the invitation lacks it; remove it if it is outdated"
            )),
            Some(Some(policy)) if keys["policy"] != *policy => {
                notes.push(format!("{label} in balancer.yaml gets the policy {policy}, as on the inviting host"));
                keys["policy"] = json!(policy);
            }
            Some(_) => {}
        }
    }
    notes
}

/// Returns whether `policy` certainly admits no client that `other` refuses, given the same passwords.
fn admits_only_what(policy: &Value, other: &Value) -> bool {
    let is_any = |it: &Value| it["satisfy"].as_str().is_some_and(|mode| mode.eq_ignore_ascii_case("any"));
    let allows_less = other["allow"].is_null()
        || (!policy["allow"].is_null() && is_within(&policy["allow"], &other["allow"]));
    (!is_any(policy) || is_any(other))
        && allows_less
        && is_within(&other["deny"], &policy["deny"])
        && (other["basicAuth"].is_null() || !policy["basicAuth"].is_null())
        && (other["forwardAuth"].is_null() || policy["forwardAuth"] == other["forwardAuth"])
}

/// Returns whether each range of `inner` is part of a range of `outer`.
fn is_within(inner: &Value, outer: &Value) -> bool {
    let range = |item: &Value| {
        let text = item.as_str()?;
        text.parse::<IpNet>().ok().or_else(|| Some(text.parse::<IpAddr>().ok()?.into()))
    };
    let contains = |outer: &Value, inner: &Value| {
        outer == inner || range(outer).zip(range(inner)).is_some_and(|(outer, inner)| outer.contains(&inner))
    };
    items(inner).iter().all(|inner| items(outer).iter().any(|outer| contains(outer, inner)))
}

/// A single value stands for a list of one.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}
