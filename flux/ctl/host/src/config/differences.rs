//! How this host differs from a new one, for the warnings of `invite` and `doctor`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use flux_config::{BALANCER_DEFAULTS, yaml};
use flux_session::host::internal_listener::{NOT_LISTENING_REMEDY, is_listening, parse_url, url_in};
use flux_session::host::layout::{BALANCER_CONFIG, CLIENT_ENV, Layout};
use flux_supervisor::is_own;
use serde_json::Value;

use super::applied::Applied;
use super::files::{ROUTES_SECTION, listeners_section};
use super::record::Record;
use super::shared::SHARED_KEYS;
use crate::yaml_json::to_json;

/// The keys of `balancer.yaml` whose values belong to one host.
const OWN_KEYS: [&str; 9] = [
    "name",
    "serviceRegistryURL",
    "registryCaFile",
    "registryTokenFile",
    "stateDir",
    "adminTokenFile",
    "admin",
    "metrics",
    "floatingAddress",
];

/// Returns the keys of this host's `balancer.yaml` that will differ on a new balancer, or that need a program there.
pub(crate) fn left_behind(layout: &Layout) -> Vec<String> {
    let mut own = balancer_settings(layout);
    // Each host has its own internal listeners.
    if let Some(all) = own.get_mut("listeners").and_then(Value::as_array_mut) {
        all.retain(|listener| listener["internal"] != true);
    }
    let record = Record::read(layout).ok().flatten();
    let mut listeners = record.map(|record| record.listeners(own["acme"].is_object())).unwrap_or_default();
    // Listening on all addresses of one family is not a setting to copy.
    if own["listeners"][0]["address"].as_str().is_some_and(|address| address.starts_with("0.0.0.0:")) {
        listeners.iter_mut().for_each(|address| address.set_ip(Ipv4Addr::UNSPECIFIED.into()));
    }
    let written = parse(&(listeners_section(&listeners) + ROUTES_SECTION));
    let all: BTreeSet<&str> = [&own, &written]
        .into_iter()
        .filter_map(Value::as_object)
        .flatten()
        .map(|(key, _)| key.as_str())
        .collect();
    let defaults = parse(BALANCER_DEFAULTS);
    let differs = |key: &&str| {
        let is_default = defaults.get(*key) == Some(&own[*key]);
        !OWN_KEYS.contains(key) && !SHARED_KEYS.contains(key) && !is_default && own[*key] != written[*key]
    };
    let mut keys: Vec<String> = all.into_iter().filter(differs).map(str::to_owned).collect();
    // The next `apply` brings these.
    let applied = Applied::read(layout).unwrap_or_default();
    keys.retain(|key| applied.entries.iter().all(|entry| entry.key != *key));
    if !own["acme"]["dnsHook"].is_null() {
        keys.push("the program of acme.dnsHook, which `join` needs".to_owned());
    }
    keys
}

/// Describes a lost address and a missing internal listener, each with its remedy.
pub(crate) fn faults(layout: &Layout) -> Vec<(String, String)> {
    let mut found = Vec::new();
    if layout.is_system
        && let Ok(Some(Record { address, .. })) = Record::read(layout)
        && !is_own(address)
    {
        found.push((
            format!("{address} is no longer an address of this host"),
            "before any other remedy, bring it back, or run `registryctl hosts address IP` with the new one"
                .to_owned(),
        ));
    }
    let client = layout.read(CLIENT_ENV).ok().flatten().filter(|_| layout.is_system).unwrap_or_default();
    if let Some(Ok(address)) = url_in(&client).map(parse_url)
        && address.ip().is_loopback()
        && !is_listening(address)
    {
        let message =
            format!("nothing listens on {address}, so this host's programs cannot call internal services");
        found.push((message, NOT_LISTENING_REMEDY.to_owned()));
    }
    found
}

/// Returns null if the file cannot be read.
pub(super) fn balancer_settings(layout: &Layout) -> Value {
    parse(&layout.read(BALANCER_CONFIG).ok().flatten().unwrap_or_default())
}

pub(crate) fn parse(text: &str) -> Value {
    yaml::parse(text).ok().flatten().as_ref().map_or(Value::Null, to_json)
}
