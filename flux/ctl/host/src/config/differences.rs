//! How this host differs from one that is set up today, for the warnings of `invite` and `doctor`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use flux_config::{BALANCER_DEFAULTS, yaml};
use flux_session::host::internal_listener::{NOT_LISTENING_REMEDY, is_listening, parse_url, url_in};
use flux_session::host::layout::{BALANCER_CONFIG, CLIENT_ENV, Layout};
use flux_supervisor::is_own;
use serde_json::{Value, json};

use super::files::{ROUTES_SECTION, listeners_section};
use super::record::Record;
use super::shared::to_json;
use crate::system::units;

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

/// The keys that an invitation passes on.
const SHARED_KEYS: [&str; 3] = ["trustedProxies", "acme", "policies"];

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
    if !own["acme"]["dnsHook"].is_null() {
        keys.push("the program of acme.dnsHook, which `join` needs".to_owned());
    }
    keys
}

/// Describes what an earlier release has left on this host, and a missing internal listener, each with its remedy.
pub(crate) async fn outdated(layout: &Layout) -> Vec<(String, String)> {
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
    let sharing = units_of_shared_user(layout).await;
    if !sharing.is_empty() {
        found.push((
            format!(
                "services that share the user flux-run can read each other's tokens, variables and files: {}",
                sharing.join(", ")
            ),
            format!("run `systemctl restart {}`, and then `doctor` on the next host", sharing.join(" ")),
        ));
    }
    // The route is not narrowed unasked, because it may be all that hides an application's metrics at /metrics/.
    let is_too_wide =
        |route: &Value| route["name"] == "hide-metrics" && route["match"] == json!({"path": "/metrics"});
    let settings = balancer_settings(layout);
    if settings["registryRoutes"] == true
        && settings["routes"].as_array().is_some_and(|all| all.iter().any(is_too_wide))
    {
        found.push((
            "the route hide-metrics responds with 404 to every site's pages below /metrics/".to_owned(),
            format!(
                "change its path to `{{ exact: /metrics }}` in {} and reload the balancer, or rename the route to keep them hidden",
                layout.shown(BALANCER_CONFIG)
            ),
        ));
    }
    found
}

async fn units_of_shared_user(layout: &Layout) -> Vec<String> {
    if !layout.is_system || !layout.has("run/systemd/system") {
        return Vec::new();
    }
    let text = units::query("systemctl", &["show", "--property=Id,User", "flux-run@*.service"]).await;
    let sharing = text.split("\n\n").filter(|unit| unit.lines().any(|line| line == "User=flux-run"));
    sharing.flat_map(str::lines).filter_map(|line| line.strip_prefix("Id=")).map(str::to_owned).collect()
}

/// Returns null if the file cannot be read.
fn balancer_settings(layout: &Layout) -> Value {
    parse(&layout.read(BALANCER_CONFIG).ok().flatten().unwrap_or_default())
}

pub(crate) fn parse(text: &str) -> Value {
    yaml::parse(text).ok().flatten().as_ref().map_or(Value::Null, to_json)
}
