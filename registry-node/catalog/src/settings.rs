//! The replicated settings of services: the disruption budget and the shares of traffic by version.

use std::collections::BTreeMap;

use super::{
    hash::{chain, item_hash, tag},
    types::{Invalid, ServiceName, Traffic, check_name},
};

/// Maximum value of `min_ready`. A drain command lists that many instances and must fit in a log entry.
pub const MIN_READY_MAX: u32 = 3_000;
/// Maximum number of versions in one traffic split.
pub const VERSIONS_MAX: usize = 32;
/// Maximum size of all settings, counted as the length of each name plus 16 bytes. Balancers fetch them in one message.
pub const SETTINGS_BYTES_MAX: usize = 2 << 20;

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// A guarded drain waits while it would leave fewer instances ready.
    pub min_ready: u32,
    /// Empty if traffic is not split.
    pub traffic: Traffic,
}

/// A change to the settings of one service. A field that is `None` keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    /// The new disruption budget.
    pub min_ready: Option<u32>,
    /// The new shares. An empty map ends the split.
    pub traffic: Option<Traffic>,
}

impl SettingsChange {
    /// Checks the limits, and reports the first invalid field by its API name.
    pub fn validate(&self) -> Result<(), Invalid> {
        if let Some(min_ready) = self.min_ready.filter(|min_ready| *min_ready > MIN_READY_MAX) {
            return Err(Invalid::new("min_ready", format!("is {min_ready}; the maximum is {MIN_READY_MAX}")));
        }
        let Some(traffic) = self.traffic.as_ref().filter(|traffic| !traffic.is_empty()) else {
            return Ok(());
        };
        if traffic.len() > VERSIONS_MAX {
            let why = format!("has {} versions; at most {VERSIONS_MAX} are allowed", traffic.len());
            return Err(Invalid::new("traffic", why));
        }
        for version in traffic.keys() {
            check_name("traffic", version)
                .map_err(|invalid| Invalid::new("traffic", format!("has a version that {}", invalid.why)))?;
        }
        match traffic.values().map(|share| u64::from(*share)).sum::<u64>() {
            100 => Ok(()),
            sum => Err(Invalid::new("traffic", format!("adds up to {sum}; the shares must add up to 100"))),
        }
    }
}

/// The settings of all services. A service with default settings has no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsTable {
    services: BTreeMap<ServiceName, Settings>,
    revision: u64,
    bytes: usize,
    /// Wrapping sum of the hashes of `services`, maintained incrementally.
    hash: u64,
}

impl SettingsTable {
    /// Returns the settings revision, which each change increments. It is independent of the catalog revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the settings of a service, unless they are the defaults.
    pub fn get(&self, service: &ServiceName) -> Option<&Settings> {
        self.services.get(service)
    }

    /// Returns the disruption budget of a service.
    pub fn min_ready(&self, service: &ServiceName) -> u32 {
        self.get(service).map_or(0, |settings| settings.min_ready)
    }

    /// Iterates over the services that have settings, in name order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&ServiceName, &Settings)> {
        self.services.iter()
    }

    /// Applies a change and returns the resulting settings. Returns `None`, changing nothing, if they do not fit.
    pub(crate) fn change(&mut self, service: &ServiceName, change: &SettingsChange) -> Option<Settings> {
        let old = self.get(service).cloned().unwrap_or_default();
        let new = Settings {
            min_ready: change.min_ready.unwrap_or(old.min_ready),
            traffic: change.traffic.as_ref().unwrap_or(&old.traffic).clone(),
        };
        if self.bytes - bytes(service, &old) + bytes(service, &new) > SETTINGS_BYTES_MAX {
            return None;
        }
        if new != old {
            self.revision += 1;
            self.insert(service, new.clone());
        }
        Some(new)
    }

    /// Stores the settings of a service without changing the revision.
    pub(crate) fn insert(&mut self, service: &ServiceName, settings: Settings) {
        if let Some(old) = self.services.remove(service) {
            self.bytes -= bytes(service, &old);
            self.hash = self.hash.wrapping_sub(settings_hash(service, &old));
        }
        if settings != Settings::default() {
            self.bytes += bytes(service, &settings);
            self.hash = self.hash.wrapping_add(settings_hash(service, &settings));
            self.services.insert(service.clone(), settings);
        }
    }

    /// Raises the revision to at least `revision`.
    pub(crate) fn skip_to(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    /// Returns this part of the catalog hash, which is 0 until the first change.
    pub(crate) fn hash(&self) -> u64 {
        match self.revision {
            0 => self.hash,
            revision => self.hash.wrapping_add(chain(&[tag::SETTINGS_REVISION, revision])),
        }
    }
}

fn bytes(service: &ServiceName, settings: &Settings) -> usize {
    if *settings == Settings::default() {
        return 0;
    }
    let names = settings.traffic.keys().map(String::as_str).chain([service.as_str()]);
    names.map(|name| name.len() + 16).sum()
}

fn settings_hash(service: &ServiceName, settings: &Settings) -> u64 {
    item_hash(tag::SETTINGS, &(service.as_str(), settings.min_ready, &settings.traffic))
}
