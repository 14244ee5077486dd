//! The services and versions that a participant's routes select. Barriers do not depend on them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The maximum of [`Selectors::bytes`].
pub const SELECTOR_BYTES_MAX: usize = 128 << 10;

/// The selected versions by service. An empty name selects all services or all versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selectors(BTreeMap<String, BTreeSet<String>>);

/// How a participant's routes select an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    None,
    /// Only routes that name no version select it, so the traffic shares apply.
    AnyVersion,
    /// A route names its version.
    ThisVersion,
}

impl Selectors {
    /// Returns the estimated memory use.
    pub fn bytes(&self) -> usize {
        let pairs =
            self.0.iter().flat_map(|(service, all)| all.iter().map(move |version| (service, version)));
        pairs.map(|(service, version)| 32 + service.len() + version.len()).sum()
    }

    /// Iterates over the services that a route names, each with its versions. The empty version selects all.
    pub(super) fn named_services(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.0.iter().filter(|(service, _)| !service.is_empty())
    }

    /// Returns whether a route selects any version of `service`.
    pub(super) fn reaches(&self, service: &str) -> bool {
        self.0.contains_key(service) || self.0.contains_key("")
    }

    /// Returns a version of `service` that a route names.
    pub(super) fn named_version(&self, service: &str) -> Option<&str> {
        let versions = [service, ""].into_iter().filter_map(|name| self.0.get(name)).flatten();
        versions.map(String::as_str).find(|version| !version.is_empty())
    }

    pub(super) fn select(&self, service: &str, version: &str) -> Selection {
        let has = |version: &str| {
            [service, ""].into_iter().filter_map(|name| self.0.get(name)).any(|all| all.contains(version))
        };
        if !version.is_empty() && has(version) {
            Selection::ThisVersion
        } else if has("") {
            Selection::AnyVersion
        } else {
            Selection::None
        }
    }
}

impl FromIterator<(String, String)> for Selectors {
    /// Collects pairs of a service and a version.
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Self {
        let mut services: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (service, version) in pairs {
            services.entry(service).or_default().insert(version);
        }
        Self(services)
    }
}
