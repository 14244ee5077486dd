//! The replicated settings of services: the disruption budget, the least drain time and the shares of traffic by version.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use flux_input::command;
use flux_records::calls::{CallSettings, CallsChange, RESPONSE_TIMEOUT_MS_MAX, TCP_PORTS_MAX};

use super::{
    Catalog, Refusal, Rule, Status,
    hash::{chain, item_hash, tag},
    types::{Invalid, ServiceName, Traffic, check_name},
};

/// Maximum value of `min_ready`. A drain command lists that many instances and must fit in a log entry.
pub const MIN_READY_MAX: u32 = 3_000;
/// Maximum number of versions in one traffic split.
pub const VERSIONS_MAX: usize = 32;
/// Maximum value of `min_drain_ms`, which is the longest wait for a barrier.
pub const MIN_DRAIN_MS_MAX: u32 = 3_600_000;
/// Maximum value of `max_requests`.
const MAX_REQUESTS_MAX: u32 = 1_000_000;
/// Maximum number of previous traffic splits of one service.
pub const PREVIOUS_TRAFFIC_MAX: usize = 4;
/// Maximum size of all settings, counted as the length of each name plus 16 bytes. Balancers fetch them in one message.
pub const SETTINGS_BYTES_MAX: usize = 2 << 20;

/// The feature level from which a service's alerts can be turned off.
pub const ALERTS_OFF_LEVEL: u32 = 11;

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// A guarded drain waits while it would leave fewer instances ready.
    pub min_ready: u32,
    /// Empty if traffic is not split.
    pub traffic: Traffic,
    /// The least duration of a drain.
    pub min_drain_ms: u32,
    /// Earlier values of `traffic`, newest first. While no version with a share is healthy, balancers follow the first
    /// of them that gives a share to a healthy version.
    pub previous_traffic: Vec<Traffic>,
    /// Whether internal listeners serve the service.
    pub internal: bool,
    /// The most requests of one balancer at one instance, or 0.
    pub max_requests: u32,
    /// The settings of internal calls.
    pub calls: CallSettings,
    /// Whether the heartbeat and the alerts ignore the service's problems.
    pub alerts_off: bool,
}

impl Settings {
    /// Returns whether a field that version 7 of the encoding adds is set.
    pub(crate) fn has_v7_fields(&self) -> bool {
        self.internal || self.max_requests > 0
    }

    /// Returns whether a field that version 5 of the encoding adds is set.
    pub(crate) fn has_v5_fields(&self) -> bool {
        self.min_drain_ms > 0 || !self.previous_traffic.is_empty()
    }

    /// Returns the previous splits after a change to `traffic`. Splits that can never decide are dropped. At the limit, so
    /// is the oldest one without a version that `is_up`, so that a series of mistakes keeps the split that works.
    fn previous_after(&self, traffic: &Traffic, is_up: impl Fn(&str) -> bool) -> Vec<Traffic> {
        if traffic.is_empty() {
            return Vec::new();
        }
        let mut seen: BTreeSet<&str> = with_share(traffic).collect();
        let mut previous = Vec::new();
        for earlier in [&self.traffic].into_iter().chain(&self.previous_traffic) {
            let before = seen.len();
            seen.extend(with_share(earlier));
            if seen.len() > before {
                previous.push(earlier.clone());
            }
        }
        if previous.len() > PREVIOUS_TRAFFIC_MAX {
            let unused = previous.iter().rposition(|earlier| !with_share(earlier).any(&is_up));
            previous.remove(unused.unwrap_or(PREVIOUS_TRAFFIC_MAX));
        }
        previous
    }

    /// Returns these settings with the fields that `change` sets.
    fn with(&self, change: &SettingsChange) -> Settings {
        let mut calls = self.calls.clone();
        if change.internal == Some(false) {
            calls = CallSettings { add_prefix: None, tcp_port: 0, tcp_tag: String::new(), ..calls };
        }
        Settings {
            min_ready: change.min_ready.unwrap_or(self.min_ready),
            traffic: change.traffic.as_ref().unwrap_or(&self.traffic).clone(),
            min_drain_ms: change.min_drain_ms.unwrap_or(self.min_drain_ms),
            previous_traffic: change.previous_traffic.as_ref().unwrap_or(&self.previous_traffic).clone(),
            internal: change.internal.unwrap_or(self.internal),
            max_requests: change.max_requests.unwrap_or(self.max_requests),
            calls: calls.with(&change.calls),
            alerts_off: change.alerts_off.unwrap_or(self.alerts_off),
        }
    }
}

fn with_share(traffic: &Traffic) -> impl Iterator<Item = &str> {
    traffic.iter().filter(|(_, share)| **share > 0).map(|(version, _)| version.as_str())
}

/// A change to the settings of one service. A field that is `None` keeps its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    /// The new disruption budget.
    pub min_ready: Option<u32>,
    /// The new shares. An empty map ends the split.
    pub traffic: Option<Traffic>,
    /// The new least duration of a drain.
    pub min_drain_ms: Option<u32>,
    /// The previous shares from a backup. Without them, a change of `traffic` updates the previous shares.
    pub previous_traffic: Option<Vec<Traffic>>,
    /// Whether the service is internal.
    pub internal: Option<bool>,
    /// The new request limit.
    pub max_requests: Option<u32>,
    /// The new settings of internal calls.
    pub calls: CallsChange,
    /// Whether alerts are off. It needs [`ALERTS_OFF_LEVEL`].
    pub alerts_off: Option<bool>,
}

impl SettingsChange {
    /// Returns whether a field that version 7 of the encoding adds is set.
    pub(crate) fn has_v7_fields(&self) -> bool {
        self.internal.is_some() || self.max_requests.is_some()
    }

    /// Returns whether it sets only what the service's own token may set: `internal`, the prefix, and a TCP port with its tag.
    pub fn is_for_own_token(&self) -> bool {
        let tcp_tag = self.calls.tcp_port.and(self.calls.tcp_tag.clone());
        let calls = CallsChange { response_timeout_ms: None, retry: None, tcp_tag, ..self.calls };
        let own = SettingsChange { internal: self.internal, calls, ..SettingsChange::default() };
        *self == own && own != SettingsChange::default()
    }

    /// Returns whether a field that version 5 of the encoding adds is set.
    pub(crate) fn has_v5_fields(&self) -> bool {
        self.min_drain_ms.is_some() || self.previous_traffic.is_some()
    }

    /// Checks the limits, and reports the first invalid field by its API name.
    pub fn validate(&self) -> Result<(), Invalid> {
        if let Some(min_ready) = self.min_ready.filter(|min_ready| *min_ready > MIN_READY_MAX) {
            return Err(Invalid::new("min_ready", format!("is {min_ready}; the maximum is {MIN_READY_MAX}")));
        }
        if let Some(ms) = self.min_drain_ms.filter(|ms| *ms > MIN_DRAIN_MS_MAX) {
            return Err(Invalid::new("min_drain_ms", format!("is {ms}; the maximum is {MIN_DRAIN_MS_MAX}")));
        }
        if let Some(max) = self.max_requests.filter(|max| *max > MAX_REQUESTS_MAX) {
            return Err(Invalid::new("max_requests", format!("is {max}; the maximum is {MAX_REQUESTS_MAX}")));
        }
        if let Some(ms) = self.calls.response_timeout_ms.filter(|ms| *ms > RESPONSE_TIMEOUT_MS_MAX) {
            let why = format!("is {ms}; the maximum is {RESPONSE_TIMEOUT_MS_MAX}");
            return Err(Invalid::new("response_timeout_ms", why));
        }
        self.calls
            .tcp_tag
            .iter()
            .filter(|tag| !tag.is_empty())
            .try_for_each(|tag| check_name("tcp_tag", tag))?;
        let previous = self.previous_traffic.as_deref().unwrap_or_default();
        if previous.len() > PREVIOUS_TRAFFIC_MAX {
            let why = format!("has {} entries; at most {PREVIOUS_TRAFFIC_MAX} are allowed", previous.len());
            return Err(Invalid::new("previous_traffic", why));
        }
        previous.iter().try_for_each(|traffic| check_shares("previous_traffic", traffic))?;
        self.traffic.iter().filter(|it| !it.is_empty()).try_for_each(|it| check_shares("traffic", it))
    }
}

fn check_shares(field: &'static str, traffic: &Traffic) -> Result<(), Invalid> {
    if traffic.len() > VERSIONS_MAX {
        let why = format!("has {} versions; at most {VERSIONS_MAX} are allowed", traffic.len());
        return Err(Invalid::new(field, why));
    }
    for version in traffic.keys() {
        check_name(field, version)
            .map_err(|invalid| Invalid::new(field, format!("has a version that {}", invalid.why)))?;
    }
    match traffic.values().map(|share| u64::from(*share)).sum::<u64>() {
        100 => Ok(()),
        sum => Err(Invalid::new(field, format!("adds up to {sum}; the shares must add up to 100"))),
    }
}

impl Catalog {
    /// Applies a change and returns the resulting settings. A refusal changes nothing.
    pub(crate) fn change_settings(
        &mut self,
        service: &ServiceName,
        change: &SettingsChange,
    ) -> Result<Settings, Refusal> {
        if self.settings.port_obstacle(service, change).is_some() {
            return Err(Refusal::PortUnavailable);
        }
        let old = self.settings.get(service).cloned().unwrap_or_default();
        let mut new = old.with(change);
        if self.follows(Rule::PreviousShares)
            && change.previous_traffic.is_none()
            && new.traffic != old.traffic
        {
            let up = self.members(service).filter(|record| record.spec.effective_status() == Status::Up);
            let versions: BTreeSet<&str> = up.map(|record| record.spec.version.as_str()).collect();
            new.previous_traffic = old.previous_after(&new.traffic, |version| versions.contains(version));
        }
        let table = &mut self.settings;
        if table.bytes - bytes(service, &old) + bytes(service, &new) > SETTINGS_BYTES_MAX {
            return Err(Refusal::Full);
        }
        if new != old {
            table.revision += 1;
            table.insert(service, new.clone());
        }
        Ok(new)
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

    /// Returns the least duration of a drain in a service.
    pub fn min_drain(&self, service: &ServiceName) -> Duration {
        Duration::from_millis(self.get(service).map_or(0, |settings| settings.min_drain_ms).into())
    }

    /// Says why `service` cannot have the TCP port or the tag that `change` sets.
    pub fn port_obstacle(&self, service: &ServiceName, change: &SettingsChange) -> Option<String> {
        if change.calls.tcp_port.is_none() && change.calls.tcp_tag.is_none() {
            return None;
        }
        let new = self.get(service).cloned().unwrap_or_default().with(change);
        let port = new.calls.tcp_port;
        let mut others = self.iter().filter(|(other, of)| *other != service && of.calls.tcp_port > 0);
        if port == 0 {
            (!new.calls.tcp_tag.is_empty())
                .then(|| format!("{service} has no TCP port for the tag: add --tcp-port"))
        } else if !new.internal {
            Some(format!("only an internal service can have a TCP port: add --internal for {service}"))
        } else if let Some((owner, _)) =
            self.iter().find(|(other, of)| *other != service && of.calls.tcp_port == port)
        {
            Some(format!(
                "the TCP port {port} belongs to {owner}: choose another, or free it with `{set}`",
                set = command!("service set {} --tcp-port none", owner),
            ))
        } else {
            others
                .nth(TCP_PORTS_MAX - 1)
                .map(|_| format!("{TCP_PORTS_MAX} services have a TCP port, the limit: close one"))
        }
    }

    /// Iterates over the services that have settings, in name order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&ServiceName, &Settings)> {
        self.services.iter()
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

    /// Stores the settings of a service at a new revision, even if they are unchanged or exceed the size limit.
    pub(crate) fn replace(&mut self, service: &ServiceName, settings: Settings) {
        self.revision += 1;
        self.insert(service, settings);
    }

    /// Returns whether the settings have reached their size limit.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= SETTINGS_BYTES_MAX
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
    let versions = [&settings.traffic].into_iter().chain(&settings.previous_traffic).flat_map(Traffic::keys);
    let names = versions.map(String::as_str).chain([service.as_str()]);
    names.map(|name| name.len() + 16).sum::<usize>() + settings.calls.tcp_tag.len()
}

/// Each group of fields counts only if it is set, as in the hashes that nodes have stored. The 6 tells the second group from
/// the first.
fn settings_hash(service: &ServiceName, settings: &Settings) -> u64 {
    let Settings {
        min_ready,
        traffic,
        min_drain_ms,
        previous_traffic,
        internal,
        max_requests,
        calls,
        alerts_off,
    } = settings;
    let hash = item_hash(tag::SETTINGS, &(service.as_str(), min_ready, traffic));
    let hash = match settings.has_v5_fields() {
        true => chain(&[hash, item_hash(tag::SETTINGS, &(min_drain_ms, previous_traffic))]),
        false => hash,
    };
    let hash = match settings.has_v7_fields() {
        true => chain(&[hash, item_hash(tag::SETTINGS, &(max_requests, internal, 6_u32))]),
        false => hash,
    };
    let hash = if calls.is_default() { hash } else { chain(&[hash, item_hash(tag::SETTINGS, calls)]) };
    if *alerts_off { chain(&[hash, item_hash(tag::SETTINGS, &"alerts off")]) } else { hash }
}
