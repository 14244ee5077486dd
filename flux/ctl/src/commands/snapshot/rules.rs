//! Decides what a restore does with each record. Does no I/O. `docs/reference/backups.md` states the same rules.
//!
//! Hosts and balancers act on a restored record at once. So a rule skips what would change a running service, remove
//! protection or undo a removal, unless the flags ask for it.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use flux_records::certificates::{ACCOUNT_PREFIX, STATUS_PREFIX};
use flux_records::{KEY_SEPARATOR, Table};
use proto::registry::v1 as wire;

use super::flags::{Restore, Revert};
use super::index::{Comparison, Digest, Row, digest};
use super::record::{Host, Route};
use super::supervised::is_supervised;

const CERTIFICATE_PREFIX: &str = "certificate/";

const REMOVED: &str = "this cluster has removed it";
const DIFFERS: &str = "this cluster has another record";
const HELD: &str = "it is held as a lock";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The cluster has the record.
    Keep,
    Add,
    Overwrite,
    Remove,
    /// The cluster stays as it is, for this reason.
    Skip(String),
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
        let (key, saved) = (row.key.as_str(), self.both.saved.row(table, &row.key));
        let live = self.both.live.row(table, key);
        if live.zip(saved).is_some_and(|(live, saved)| live.value == saved.value) {
            return Action::Keep;
        }
        let objection = match table {
            Table::Routes => self.route(key, &Route::read(&row.value), live),
            Table::Deploys => self.deploys(table.service_of(key).unwrap_or(key)),
            Table::Pauses => self.pause(key),
            Table::Certificates => self.certificate(key),
            Table::Hosts => self.host(key),
            Table::Placements => self.placement(key),
            Table::Claims => self.change(table, key).map(str::to_owned),
        };
        objection.map_or(if live.is_some() { Action::Overwrite } else { Action::Add }, Action::Skip)
    }

    /// Decides on a key of the backup. Running programs act on a changed key at once.
    pub fn key(&self, state: KeyState) -> Action {
        match state {
            KeyState::Same => Action::Keep,
            KeyState::Held => Action::Skip(HELD.to_owned()),
            KeyState::Differs => self
                .unless(Revert::Keys, "this cluster has another value")
                .map_or(Action::Overwrite, Action::Skip),
            KeyState::Missing if self.both.is_same_cluster() => {
                self.unless(Revert::Keys, REMOVED).map_or(Action::Add, Action::Skip)
            }
            KeyState::Missing => Action::Add,
        }
    }

    /// Decides on a key that only the cluster has, if the flags concern it.
    pub fn other_key(&self, is_held: bool) -> Option<Action> {
        let is_unwanted = self.flags.replace && self.flags.reverts(Revert::Keys);
        is_unwanted.then(|| if is_held { Action::Skip(HELD.to_owned()) } else { Action::Remove })
    }

    /// Decides on a route or pause that `--replace` finds only in the cluster.
    pub fn other_row(&self, table: Table, key: &str) -> Action {
        // Its requests could fall to a route without the policy.
        let policy = self.both.live.row(table, key).and_then(|row| row.label.as_deref());
        let objection = policy
            .and_then(|_| self.unless(Revert::Policies, "it is not in the backup, but stays for its policy"));
        objection.map_or(Action::Remove, Action::Skip)
    }

    /// Decides on an instance that `--replace` finds only in the cluster.
    pub fn other_instance(&self, id: &str, service: &str) -> Action {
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
        let (replace, is_held) = (self.flags.replace, self.keeps_version(service));
        if live.instances.contains(&digest(&instance.id)) {
            let stays = is_held || self.both.supervised.contains(&instance.id);
            return if replace && !stays { Action::Overwrite } else { Action::Keep };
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
        let restored = self.both.saved.hosts.iter().filter(|(key, _)| self.host(key).is_none());
        restored.chain(&self.both.live.hosts).map(|(_, host)| &*host.token).collect()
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
        match policy {
            Some(policy) => self.unless(Revert::Policies, &format!("it would bypass the policy {policy}")),
            None => self.unless(Revert::Routes, self.change(Table::Routes, key)?),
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

    fn pause(&self, service: &str) -> Option<String> {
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
        if self.flags.rebuilds {
            return (!self.flags.reverts(kind)).then(|| why.to_owned());
        }
        let value = kind.to_possible_value().expect("no kind is hidden");
        (!self.flags.reverts(kind))
            .then(|| format!("{why}; to follow the backup, add --revert {}", value.get_name()))
    }
}
