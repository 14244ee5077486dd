//! Decides when an entry of the roster ends, and which phases of the balancers the leader records.
//!
//! A new process replaces a silent one of its name that had its place or its state directory. One that has announced its end is
//! removed when it falls silent, or listed as stopped if it is a host's. Any other silent balancer is lost, and is removed
//! after a day.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use flux_records::{
    HOST_PREFIX,
    drain::{HostDrain, KEY_PREFIX},
    participant::directory,
};
use registry_catalog::{
    Catalog, Command, Moment, PARTICIPANTS_MAX, Participant, Phase, Place, tables::Table,
};

use super::{Entry, REMOVE_AFTER, State, Tracker, UNREACHABLE_AFTER};

/// A client that balances for one service is removed after this much silence.
const REMOVE_CLIENT_AFTER: Duration = Duration::from_mins(1);
/// The new process of an upgrade in place has failed if the old one still serves this long after the new one has joined. It is
/// twice the default of the balancer's `upgradeTimeout`.
const TAKEOVER_MAX: Duration = Duration::from_mins(1);
/// Above this roster size, lost participants are removed early, so that a crash loop cannot fill the roster.
pub(super) const CROWDED: usize = PARTICIPANTS_MAX / 8 * 7;

/// A balancer that is recorded as lost or stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentBalancer {
    /// Its id.
    pub id: String,
    /// The name shown to operators.
    pub name: String,
    /// Whether it has stopped gracefully. Otherwise it is lost.
    pub is_stopped: bool,
    /// When that was recorded. It knows no instance that has first registered later.
    pub since: Moment,
    /// Whether its host is drained, so that it is not missed.
    pub is_drained: bool,
}

/// Lists those balancers in id order.
pub fn absent_balancers(catalog: &Catalog) -> Vec<AbsentBalancer> {
    let drained = drained_hosts(catalog);
    let mut absent = Vec::new();
    for (id, participant) in catalog.roster().iter() {
        if let Some(presence) = &participant.presence
            && matches!(presence.phase, Phase::Lost | Phase::Stopped)
        {
            let is_stopped = presence.phase == Phase::Stopped;
            absent.push(AbsentBalancer {
                id: id.clone(),
                name: participant.name.clone(),
                is_stopped,
                since: presence.since,
                is_drained: drained.contains(&participant.name),
            });
        }
    }
    absent
}

pub(super) fn drained_hosts(catalog: &Catalog) -> BTreeSet<String> {
    let rows = catalog.table(Table::Pauses).with_prefix(KEY_PREFIX);
    let drained = rows.filter(|(_, row)| HostDrain::decode(&row.value).is_drained());
    drained.filter_map(|(key, _)| HostDrain::host_of(key)).map(str::to_owned).collect()
}

/// Returns the IP address of a balancer. A caller has none.
pub(super) fn address_of(catalog: &Catalog, participant: &Participant) -> Option<String> {
    match &participant.presence.as_ref()?.place {
        Place::Machine(address) => Some(address.clone()),
        Place::Host => {
            let row = catalog.table(Table::Hosts).get(&format!("{HOST_PREFIX}{}", participant.name))?;
            let row: serde_json::Value = serde_json::from_slice(&row.value).ok()?;
            row["host"]["address"].as_str().map(str::to_owned)
        }
    }
}

pub(super) fn stopped_names(catalog: &Catalog) -> Vec<String> {
    let stopped = catalog.roster().iter().filter(|(_, participant)| participant.phase() == Phase::Stopped);
    stopped.map(|(_, participant)| participant.name.clone()).collect()
}

impl Tracker {
    /// Returns whether `entry` is the lost balancer of a drained host. The drain declares that such a host is off.
    pub(super) fn is_off(&self, entry: &Entry) -> bool {
        entry.state == State::Lost && self.drained.contains(&entry.participant.name)
    }

    /// Returns the names of the balancers that have reported to this leader within `period`.
    pub(crate) fn heard_balancers(&self, period: Duration, now: Instant) -> BTreeSet<&str> {
        let is_heard = |entry: &&Entry| entry.is_balancer() && entry.seen > 0 && entry.silence(now) < period;
        self.entries.values().filter(is_heard).map(|entry| entry.participant.name.as_str()).collect()
    }

    /// Names the stopped balancers, which a barrier passes over. One may have started again without reaching the registry.
    pub(super) fn stopped_warnings(&self) -> impl Iterator<Item = String> {
        self.stopped.iter().map(|name| {
            format!(
                "the balancer {name} has stopped, and applies this only once it reaches the registry again"
            )
        })
    }

    /// Returns the commands that bring the roster up to date, each with its reason. The removals are first.
    pub fn roster_changes(&self, now: Instant) -> Vec<(Command, &'static str)> {
        let mut live = BTreeMap::<&str, Vec<(&String, &Entry)>>::new();
        for (id, entry) in
            self.entries.iter().filter(|(_, entry)| entry.state == State::Connected && entry.report.is_some())
        {
            live.entry(&entry.participant.name).or_default().push((id, entry));
        }
        let leave = |id: &String, why| (Command::Leave { id: id.clone() }, why);
        let mut removals =
            BTreeMap::from_iter(self.overdue(now).into_iter().map(|id| (id, "the participant is lost")));
        let mut phases = Vec::new();
        for (id, entry) in &self.entries {
            let mut namesakes = live.get(entry.participant.name.as_str()).into_iter().flatten();
            let shares_directory = |other: &str| directory(id).is_some() && directory(id) == directory(other);
            if entry.state != State::Connected
                && namesakes.any(|(other_id, other)| other.replaces(entry, shares_directory(other_id)))
            {
                removals.insert(id, "a new process has replaced the balancer");
                continue;
            }
            let (phase, why) = match entry.state {
                _ if entry.is_closing() && entry.silence(now) >= self.lost_after => {
                    (Phase::Stopped, "the balancer has shut down")
                }
                _ if entry.is_closing() => (Phase::Closing, "the balancer is shutting down"),
                State::Lost => (Phase::Lost, "the balancer is silent"),
                State::Connected | State::Unreachable => (Phase::Serving, "the balancer has returned"),
            };
            let participant = &entry.participant;
            if phase == Phase::Stopped && !participant.is_of_host() {
                removals.insert(id, why);
            } else if participant.presence.is_some() && participant.phase() != phase {
                phases.push((Command::SetPhase { id: id.clone(), version: participant.version, phase }, why));
            }
        }
        removals.into_iter().map(|(id, why)| leave(id, why)).chain(phases).collect()
    }

    /// Returns the ids of the lost participants that are due for removal. Only the silence that this leader has seen counts,
    /// because the time before it comes from wall clocks, which may jump.
    fn overdue(&self, now: Instant) -> Vec<&String> {
        let left = |entry: &Entry| {
            let limit = if entry.is_balancer() { REMOVE_AFTER } else { REMOVE_CLIENT_AFTER };
            limit.saturating_sub(now.saturating_duration_since(entry.heard))
        };
        let lost = self.entries.iter().filter(|(_, entry)| entry.state == State::Lost);
        let mut lost: Vec<_> = lost.map(|(id, entry)| (left(entry), id)).collect();
        lost.sort_unstable();
        let old = lost.partition_point(|(left, _)| left.is_zero());
        let excess = self.entries.len().saturating_sub(CROWDED);
        lost.into_iter().take(old.max(excess)).map(|(_, id)| id).collect()
    }
}

impl Entry {
    /// Returns whether this process serves instead of `silent`. A host has one balancer. Elsewhere, two processes that have
    /// served side by side are two balancers, which may share a name, an address behind NAT and a copied state directory.
    fn replaces(&self, silent: &Entry, shares_directory: bool) -> bool {
        let is_later = self.participant.version > silent.participant.version;
        let outlasts = match self.participant.is_of_host() {
            true => is_later || self.heard > silent.joined + TAKEOVER_MAX,
            false => is_later && silent.heard <= self.joined + UNREACHABLE_AFTER,
        };
        outlasts
            && !self.is_closing()
            && (shares_directory || self.participant.has_place_of(&silent.participant))
    }
}
