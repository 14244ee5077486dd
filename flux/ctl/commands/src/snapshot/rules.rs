//! Decides what a restore does with each record. Does no I/O. `docs/reference/backups.md` states the same rules.
//!
//! Hosts and balancers act on a restored record at once. So a rule skips what would change a running service, remove
//! protection or undo a removal, unless the flags ask for it. Only `--revert` can ask for a change that lets more
//! requests reach a service.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use flux_records::certificates::{ACCOUNT_PREFIX, STATUS_PREFIX};
use flux_records::{KEY_SEPARATOR, Table};
use flux_routes::tags::Format;
use proto::registry::v1 as wire;

use super::flags::{Restore, Revert};
use super::index::{Comparison, Digest, Row, digest};
use super::record::{Host, Route};
use super::selection::Kind;
use super::supervised::is_supervised;

#[cfg(test)]
mod tests;

const CERTIFICATE_PREFIX: &str = "certificate/";

const REMOVED: &str = "this cluster has removed it";
const DIFFERS: &str = "this cluster has another record";
const HELD: &str = "it is held as a lock";
const NOW_INTERNAL: &str = "it would publish a service that has become internal";
const STOPPED: &str = "this cluster has stopped the service";
const CLOSED: &str = "this cluster's route keeps its requests from the service";
pub(super) const TOKEN_TAKEN: &str = "this cluster has another token of that name";
pub(super) const TOKEN_REVOKED: &str = "this cluster has revoked it";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The cluster has the record.
    Keep,
    Add,
    Overwrite,
    Remove,
    /// The cluster stays as it is, for this reason.
    Skip(String),
    /// `--only` does not select the record.
    Ignore,
}

/// What the cluster has for a key of the backup.
#[derive(Clone, Copy)]
pub(super) enum KeyState {
    Missing,
    Same,
    Differs,
    /// It differs, and a session holds it.
    Held,
}

pub(super) struct Rules<'a> {
    pub flags: &'a Restore,
    pub both: Comparison,
    /// Whether the cluster has hosts, and none of them is in the backup. It then comes from another `init`.
    is_rebuilt: bool,
    /// The addresses of the cluster's hosts, and of the backup's hosts that it has removed.
    addresses: BTreeSet<Digest>,
    removed_addresses: BTreeSet<Digest>,
}

impl<'a> Rules<'a> {
    pub fn new(flags: &'a Restore, both: Comparison) -> Rules<'a> {
        let (saved, live) = (&both.saved.hosts, &both.live.hosts);
        let shares_host =
            live.iter().any(|(key, host)| saved.get(key).is_some_and(|it| it.token == host.token));
        let is_rebuilt = !live.is_empty() && !shares_host;
        let addresses: BTreeSet<Digest> = live.values().map(|host| digest(&host.address)).collect();
        let removed = saved.iter().filter(|(key, _)| both.was_removed(Table::Hosts, key));
        let removed_addresses =
            removed.map(|(_, host)| digest(&host.address)).filter(|it| !addresses.contains(it)).collect();
        Rules { flags, both, is_rebuilt, addresses, removed_addresses }
    }

    /// Decides on a row of the backup.
    #[deny(clippy::wildcard_enum_match_arm, reason = "a new table must get its own rule")]
    pub fn row(&self, table: Table, row: &wire::TableRow) -> Action {
        if !self.selects_row(table, &row.key) {
            return Action::Ignore;
        }
        let (key, saved) = (row.key.as_str(), self.both.saved.row(table, &row.key));
        let live = self.both.live.row(table, key);
        if live.zip(saved).is_some_and(|(live, saved)| live.value == saved.value) {
            return Action::Keep;
        }
        let objection = match table {
            Table::Routes => self.route(key, &Route::read(&row.value), live),
            Table::Deploys => self.deploys(table.service_of(key).unwrap_or(key)),
            Table::Pauses => self.pause(key, live),
            Table::Certificates => self.certificate(key),
            Table::Hosts => self.host(key),
            Table::Placements => self.placement(key),
            // The cluster's own runs are later than the backup's.
            Table::Jobs if live.is_some() => return Action::Keep,
            Table::Claims | Table::Orders | Table::Jobs => self.change(table, key).map(str::to_owned),
        };
        objection.map_or(if live.is_some() { Action::Overwrite } else { Action::Add }, Action::Skip)
    }

    /// Decides on a key of the backup. Running programs act on a changed key at once.
    pub fn key(&self, name: &str, state: KeyState) -> Action {
        match state {
            _ if !self.flags.selects(Kind::Keys, name) => Action::Ignore,
            KeyState::Same => Action::Keep,
            KeyState::Held => Action::Skip(HELD.to_owned()),
            KeyState::Differs if self.flags.reverts(Revert::Keys) => Action::Overwrite,
            KeyState::Differs => Action::Skip(
                "this cluster has another value; to overwrite it, add --revert keys --only keys:NAME_OR_PREFIX".to_owned(),
            ),
            KeyState::Missing
                if self.both.is_own_past() && self.flags.only.is_empty() && !self.flags.reverts(Revert::Keys) =>
            {
                Action::Skip(format!("{REMOVED}; to bring it back and overwrite no key, add --only keys:NAME_OR_PREFIX"))
            }
            KeyState::Missing => Action::Add,
        }
    }

    /// Decides on a key that only the cluster has.
    pub fn other_key(&self, name: &str, is_held: bool) -> Action {
        if !(self.flags.replace && self.flags.reverts(Revert::Keys) && self.flags.selects(Kind::Keys, name)) {
            Action::Ignore
        } else if is_held {
            Action::Skip(HELD.to_owned())
        } else {
            Action::Remove
        }
    }

    /// Decides on a token of the backup. No flag replaces or revokes one, which could lock out the cluster's clients.
    pub fn token(&self, saved: &wire::TokenInfo, live: Option<&wire::TokenInfo>, lacks_host: bool) -> Action {
        let skip = |why: &str| Action::Skip(why.to_owned());
        match live {
            _ if !self.flags.selects(Kind::Tokens, &saved.name) => Action::Ignore,
            Some(live) if live == saved => Action::Keep,
            Some(_) => skip(TOKEN_TAKEN),
            None if self.both.is_own_past() => skip(TOKEN_REVOKED),
            None if lacks_host => skip("its host is not in this cluster"),
            None => Action::Add,
        }
    }

    /// Decides on a route or pause that `--replace` finds only in the cluster.
    pub fn other_row(&self, table: Table, key: &str) -> Action {
        let Some(live) = self.both.live.row(table, key).filter(|_| self.selects_row(table, key)) else {
            return Action::Ignore;
        };
        let service = table.service_of(key).unwrap_or(key);
        let stays =
            |kind, why: &str| self.unless_named(kind, &format!("it is not in the backup, but stays {why}"));
        let objection = if table == Table::Pauses {
            let is_needed = live.is_closed && self.outlasts_replace(service);
            is_needed.then(|| stays(Revert::Pauses, "because the service would be served again")).flatten()
        } else if live.label.is_some() {
            // Its requests could fall to a route without the policy.
            stays(Revert::Policies, "for its policy")
        } else if live.is_closed {
            stays(Revert::Routes, "because its requests could reach a service")
        } else if self.both.has_removed_route(service) {
            // The service could be left without any route.
            stays(Revert::RemovedRoutes, "because the backup's routes of the service were removed")
        } else {
            None
        };
        objection.map_or(Action::Remove, Action::Skip)
    }

    /// Decides on an instance that `--replace` finds only in the cluster.
    pub fn other_instance(&self, id: &str, service: &str) -> Action {
        if !self.flags.selects(Kind::Instances, service) {
            return Action::Ignore;
        }
        if self.both.supervised.contains(id) {
            Action::Skip("it is not in the backup, but stays because `registryctl run` keeps it".to_owned())
        } else if self.keeps_version(service) {
            Action::Keep
        } else {
            Action::Remove
        }
    }

    pub fn instance(&self, instance: &wire::Instance) -> Action {
        let (service, version, live) = (&instance.service, &instance.version, &self.both.live);
        if !self.flags.selects(Kind::Instances, service) {
            return Action::Ignore;
        }
        if let Some(why) = self.exposure(instance) {
            return Action::Skip(why);
        }
        let (replace, is_held) = (self.flags.replace, self.keeps_version(service));
        if live.instances.contains(&digest(&instance.id)) {
            let stays = is_held || self.both.supervised.contains(&instance.id);
            if !replace || stays {
                return Action::Keep;
            }
            let why = "the routes in its tags have changed, and the backup's may admit more requests";
            let objection =
                self.unless_named(Revert::Routes, why).filter(|_| !live.has_route_tags_of(instance));
            return objection.map_or(Action::Overwrite, Action::Skip);
        }
        if self.both.supervised.has_successor(instance) {
            return Action::Skip("`registryctl run` has registered a newer one".to_owned());
        }
        if is_supervised(instance) && (self.both.is_same_cluster() || self.flags.rebuilds) {
            return Action::Skip("its `registryctl run` no longer registers it".to_owned());
        }
        let url = instance.url.parse::<http::Uri>().ok();
        let address = url.as_ref().and_then(http::Uri::host).unwrap_or(&instance.host);
        if self.removed_addresses.contains(&digest(address.trim_matches(['[', ']']))) {
            return Action::Skip("this cluster has removed its host".to_owned());
        }
        let is_replaced = !version.is_empty()
            && !live.has_version(service, version)
            && (is_held || (!replace && self.runs_new_version(service)));
        let objection = is_replaced.then(|| self.unless(Revert::Versions, "the service has another version"));
        objection.flatten().map_or(Action::Add, Action::Skip)
    }

    /// Returns whether a service stays at another version than the backup's. `--replace` then leaves its instances.
    pub fn keeps_version(&self, service: &str) -> bool {
        let Some(saved) = self.both.saved.row(Table::Deploys, service).filter(|row| row.has_version()) else {
            return false;
        };
        let live = self.both.live.row(Table::Deploys, service);
        (live.is_none_or(|live| live.label != saved.label) || self.runs_new_version(service))
            && self.deploys(service).is_some()
    }

    /// Returns why a service must not get these shares instead of `current`.
    pub fn shares(
        &self,
        service: &str,
        saved: &BTreeMap<String, u32>,
        current: &BTreeMap<String, u32>,
    ) -> Option<String> {
        if self.keeps_version(service) {
            return self.deploys(service);
        }
        if self.flags.keep && !current.is_empty() {
            return self.unless(Revert::Shares, DIFFERS);
        }
        let is_unaffected = |version: &str| !self.both.is_same_cluster() && saved.get(version) == Some(&100);
        if self.both.live.versions(service).all(is_unaffected) {
            return None;
        }
        self.unless(Revert::Shares, "the service is running without them")
    }

    /// Returns the hashes of the own tokens of the hosts that the cluster has after the restore.
    pub fn host_tokens(&self) -> BTreeSet<&str> {
        let is_restored = |key: &str| self.selects_row(Table::Hosts, key) && self.host(key).is_none();
        let restored = self.both.saved.hosts.iter().filter(|(key, _)| is_restored(key));
        restored.chain(&self.both.live.hosts).map(|(_, host)| &*host.token).collect()
    }

    fn selects_row(&self, table: Table, key: &str) -> bool {
        let (kind, name) = Kind::of_row(table, key);
        self.flags.selects(kind, name)
    }

    /// Returns whether the service may still have instances or routes after `--replace`.
    fn outlasts_replace(&self, service: &str) -> bool {
        let Comparison { saved, supervised, .. } = &self.both;
        saved.has_instances(service)
            || saved.routed.contains(&digest(service))
            || supervised.has_new(service)
            || self.keeps_version(service)
            || !self.flags.selects(Kind::Instances, service)
    }

    fn has_become_internal(&self, service: &str) -> bool {
        self.both.live.is_internal(service) && !self.both.saved.is_internal(service)
    }

    /// Returns why writing an instance of the backup would publish an internal service.
    fn exposure(&self, instance: &wire::Instance) -> Option<String> {
        let (Comparison { saved, live, .. }, service) = (&self.both, &instance.service);
        if !self.flags.replace && live.instances.contains(&digest(&instance.id)) {
            None
        } else if saved.is_internal(service)
            && !live.is_internal(service)
            && !live.has_instances(service)
            && !self.flags.selects(Kind::Settings, service)
        {
            Some(format!("its service is internal in the backup; add --only settings:{service}"))
        } else if self.has_become_internal(service)
            && instance.tags.iter().any(|tag| Format::of(tag).is_some())
        {
            self.unless_named(
                Revert::Routes,
                "the routes in its tags would publish a service that has become internal",
            )
        } else {
            None
        }
    }

    fn route(&self, key: &str, saved: &Route, live: Option<&Row>) -> Option<String> {
        let is_other = |policy: &&str| saved.policy.as_deref() != Some(*policy);
        let policy = match live {
            Some(live) => live.label.as_deref().filter(is_other),
            // A new route could take the requests of a protected one, or offer another way to its service.
            None => {
                let wildcards = saved
                    .hosts
                    .iter()
                    .flat_map(|host| host.match_indices('.').map(move |(at, _)| format!("*{}", &host[at..])));
                let names = saved
                    .hosts
                    .iter()
                    .cloned()
                    .chain(wildcards)
                    .chain(Table::Routes.service_of(key).map(str::to_owned));
                names
                    .filter_map(|name| self.both.new_policies.get(&digest(name)))
                    .map(String::as_str)
                    .find(is_other)
            }
        };
        if let Some(policy) = policy {
            return self.unless(Revert::Policies, &format!("it would bypass the policy {policy}"));
        }
        let service = Table::Routes.service_of(key).unwrap_or(key);
        match live {
            Some(live) if live.is_closed && !saved.is_closed => self.unless_named(Revert::Routes, CLOSED),
            Some(live) if live.conditions != Some(digest(&saved.conditions)) => self.unless_named(
                Revert::Routes,
                "its conditions have changed, and the backup's may match more requests",
            ),
            Some(_) => self.unless(Revert::Routes, DIFFERS),
            None if self.has_become_internal(service) => self.unless_named(Revert::Routes, NOW_INTERNAL),
            None if self.both.was_removed(Table::Routes, key) => self.unless(Revert::RemovedRoutes, REMOVED),
            None => {
                let lacks_stop = self.both.saved.row(Table::Pauses, service).is_some_and(|it| it.is_closed)
                    && self.change(Table::Pauses, service).is_none()
                    && !self.flags.selects(Kind::Pauses, service);
                lacks_stop
                    .then(|| format!("its service is stopped in the backup; add --only pauses:{service}"))
            }
        }
    }

    /// A service's version and its deploys are restored together, or not at all.
    fn deploys(&self, service: &str) -> Option<String> {
        let Comparison { saved, live, .. } = &self.both;
        let saved = saved.row(Table::Deploys, service)?;
        let running: Vec<&str> = live.versions(service).filter(|version| !version.is_empty()).collect();
        let runs_it = saved.label.as_deref().is_some_and(|version| running.contains(&version));
        let why = match live.row(Table::Deploys, service).filter(|row| row.has_version()) {
            Some(live) if live.value == saved.value || (self.flags.replace && running.is_empty()) => {
                return None;
            }
            Some(live) => {
                format!("this cluster has recorded {}", live.label.as_deref().unwrap_or("a version"))
            }
            None if self.both.was_removed(Table::Deploys, service) => REMOVED.to_owned(),
            None if running.is_empty() || (runs_it && !self.runs_new_version(service)) => return None,
            None => {
                format!("the service runs {}, which `registryctl deploy` can record", running.join(" and "))
            }
        };
        self.unless(Revert::Versions, &why)
    }

    fn pause(&self, service: &str, current: Option<&Row>) -> Option<String> {
        // Another stop may let more clients pass.
        if current.is_some_and(|pause| pause.is_closed) {
            return self.unless_named(Revert::Pauses, STOPPED);
        }
        let (Comparison { saved, live, .. }, name) = (&self.both, digest(service));
        // A service that gets its routes from this restore must not be published without its stop.
        let is_serving =
            live.has_instances(service) && (live.routed.contains(&name) || !saved.routed.contains(&name));
        let why = self.change(Table::Pauses, service).or(is_serving.then_some("the service is serving"))?;
        self.unless(Revert::Pauses, why)
    }

    fn certificate(&self, key: &str) -> Option<String> {
        let has = |key: &str| self.both.live.row(Table::Certificates, key).is_some();
        // An earlier certificate may have expired or leaked, and an earlier account may be deactivated.
        let is_in_use = match key.strip_prefix(STATUS_PREFIX) {
            Some(name) => has(&format!("{CERTIFICATE_PREFIX}{name}")),
            None => key.starts_with(CERTIFICATE_PREFIX) || key.starts_with(ACCOUNT_PREFIX),
        };
        if self.flags.replace && has(key) && !is_in_use {
            return None;
        }
        self.unless(Revert::Certificates, self.change(Table::Certificates, key)?)
    }

    /// No flag overwrites a host, which would lock it out, or brings back a removed one.
    fn host(&self, key: &str) -> Option<String> {
        let is_taken = |host: &Host| self.addresses.contains(&digest(&host.address));
        if let Some(why) = self.change(Table::Hosts, key) {
            Some(why.to_owned())
        } else if self.both.saved.hosts.get(key).is_some_and(is_taken) {
            Some("another host has its address".to_owned())
        } else if self.is_rebuilt {
            self.unless(Revert::Hosts, "it belongs to the cluster of another `init`, and must join again")
        } else {
            None
        }
    }

    /// A placement starts nothing, but one without its host would be reported as missing, and could hold up deploys.
    fn placement(&self, key: &str) -> Option<String> {
        let address = digest(key.split_once(KEY_SEPARATOR).unwrap_or_default().1);
        if let Some(why) = self.change(Table::Placements, key) {
            Some(why.to_owned())
        } else if self.removed_addresses.contains(&address) {
            Some("this cluster has removed its host".to_owned())
        } else if self.is_rebuilt {
            self.unless(
                Revert::Hosts,
                "it belongs to the cluster of another `init`, and must be installed again",
            )
        } else {
            None
        }
    }

    /// Returns whether the service has an instance of a version that no instance in the backup has.
    fn runs_new_version(&self, service: &str) -> bool {
        self.both
            .live
            .versions(service)
            .any(|version| !version.is_empty() && !self.both.saved.has_version(service, version))
    }

    /// Describes what the cluster has done to a row that is not as in the backup, unless it never had the row.
    fn change(&self, table: Table, key: &str) -> Option<&'static str> {
        let removed = || self.both.was_removed(table, key).then_some(REMOVED);
        self.both.live.row(table, key).map(|_| DIFFERS).or_else(removed)
    }

    /// Returns the objection `why` with its remedy, unless the flags overrule it.
    fn unless(&self, kind: Revert, why: &str) -> Option<String> {
        self.unless_named(kind, why).filter(|_| !self.flags.reverts(kind))
    }

    /// Like [`Rules::unless`], for a change that `--replace` does not imply because it widens access.
    fn unless_named(&self, kind: Revert, why: &str) -> Option<String> {
        if self.flags.names(kind) {
            return None;
        } else if self.flags.rebuilds {
            return Some(why.to_owned());
        }
        let value = kind.to_possible_value().expect("no kind is hidden");
        Some(format!("{why}; to follow the backup, add --revert {}", value.get_name()))
    }
}
