//! How the native API shows an instance that was registered through Consul's or Eureka's API.
//!
//! Released messages cannot gain fields, so the protocol and the health travel in the keys of [`proto::metadata`].

use std::collections::BTreeMap;

use proto::metadata::{self, HEALTH, HEALTH_REASON, MISSED_TTL, PERSISTENT, PROTOCOL, READ_ONLY, STATUS};
use registry_catalog::{Health, Protocol, Spec};
use registry_core::registry::Error;

use super::invalid;

/// The metadata key that selects a balancer's probe type.
const HEALTH_CHECK: &str = "health-check";

/// The metadata key for the address that a balancer uses if the host name of the URL does not resolve.
const FALLBACK_ADDRESS: &str = "fallback-address";

/// Adds the read-only keys to `shown`, the stored metadata of `spec`. Leaves a native instance unchanged.
pub fn annotate(spec: &Spec, shown: &mut BTreeMap<String, String>) {
    let Some(foreign) = &spec.foreign else { return };
    shown.retain(|key, _| !READ_ONLY.contains(&key.as_str()));
    // Without this key a balancer would request its default health path, which such a service never promised.
    let is_grpc = shown.get("protocol").is_some_and(|protocol| protocol.eq_ignore_ascii_case("grpc"));
    if spec.health_path.is_empty() && !spec.url.is_empty() && !is_grpc {
        shown.entry(HEALTH_CHECK.to_owned()).or_insert_with(|| "tcp".to_owned());
    }
    if let Some(address) = registry_formats::eureka::fallback_address(spec) {
        shown.entry(FALLBACK_ADDRESS.to_owned()).or_insert_with(|| address.to_string());
    }
    let mut set = |key: &str, value: &str| shown.insert(key.to_owned(), value.to_owned());
    let protocol = match foreign.protocol {
        Protocol::Consul => "consul",
        Protocol::Eureka => "eureka",
    };
    set(PROTOCOL, protocol);
    let health = spec.health();
    let name = match health {
        Health::Passing => "passing",
        Health::Warning => "warning",
        Health::Critical => "critical",
    };
    set(HEALTH, name);
    if health != Health::Passing
        && let Some(check) = spec.checks().iter().find(|check| check.health == health)
    {
        let separator = if check.output.is_empty() { "" } else { ": " };
        set(HEALTH_REASON, &format!("check {} is {name}{separator}{}", check.id, check.output));
    }
    if spec.effective_status() != spec.status {
        set(STATUS, "up");
        if spec.checks().iter().all(|check| check.health != Health::Critical || check.has_missed_ttl()) {
            set(MISSED_TTL, "true");
        }
    }
    if spec.is_persistent() {
        set(PERSISTENT, "true");
    }
}

/// Fails if `spec` is a listed Consul or Eureka instance that a client sends back. Storing it would drop the checks,
/// start a lease that no client renews, and keep the status `DRAINING` after the failure has ended.
pub fn refuse_copy(spec: &Spec) -> Result<(), Error> {
    match spec.metadata.get(PROTOCOL).filter(|protocol| metadata::is_protocol(protocol)) {
        None => Ok(()),
        Some(protocol) => Err(invalid(
            "metadata",
            format!(
                "has the read-only key {PROTOCOL}={protocol}; change the instance through that API, or remove the \
                 flux.* keys to register a native instance with a lease and without checks"
            ),
        )),
    }
}
