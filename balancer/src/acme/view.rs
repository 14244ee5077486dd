//! This balancer's copy of the table `certificates`, and what it reports about it. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Instant;

use bytes::Bytes;
use flux_client::certificates::{ACCOUNT_PREFIX, STATUS_PREFIX, Status, seal_key_of};
use flux_client::tables::{Problem, ProblemKind, Row, TableUpdate};
use flux_records::Notice;

use super::rows::{self, RECORD_PREFIX, name_of};
use super::schedule::Budget;
use super::seal::{Keys, lacks};
use super::served::Served;

/// The rows, and the names that this balancer's routes need.
pub struct View {
    /// Whether the registry has sent the table. Until then, no certificate counts as missing.
    pub is_loaded: bool,
    /// Whether the registry refuses to send it to this balancer.
    pub is_denied: bool,
    /// By id.
    pub statuses: BTreeMap<String, Entry>,
    /// The accounts, budgets and rollovers, by key.
    pub shared: BTreeMap<String, Row>,
    pub served: Served,
    /// The ids of the certificates that the routes need.
    pub needed: BTreeSet<String>,
    /// The routed hosts that get no certificate, each with the reason.
    pub excluded: BTreeMap<String, &'static str>,
    /// When the certificate file of a needed or excluded host expires.
    pub files: BTreeMap<String, u64>,
    /// The notices about listeners without `tls.auto`.
    pub expired_files: Vec<Notice>,
}

/// The row of a status.
pub struct Entry {
    pub status: Status,
    pub mod_rev: u64,
    /// When this balancer received it.
    pub received: Instant,
}

/// The state of the needed names.
#[derive(Default)]
pub struct Report {
    pub problems: Vec<(String, Problem)>,
    pub notices: Vec<Notice>,
    /// The number of names that are valid, failing and missing.
    pub counts: [i64; 3],
    pub earliest_expiry_ms: Option<u64>,
}

impl View {
    pub fn new(served: Served) -> View {
        View {
            is_loaded: false,
            is_denied: false,
            statuses: BTreeMap::new(),
            shared: BTreeMap::new(),
            served,
            needed: BTreeSet::new(),
            excluded: BTreeMap::new(),
            files: BTreeMap::new(),
            expired_files: Vec::new(),
        }
    }

    pub fn apply(&mut self, update: TableUpdate, keys: &Keys, now: Instant, now_ms: u64) {
        self.is_loaded = true;
        if update.reset {
            self.statuses.clear();
            self.shared.clear();
        }
        for (key, row) in update.rows {
            if let Some(id) = key.strip_prefix(STATUS_PREFIX) {
                let entry = |row: Row| Entry {
                    status: Status::decode(&row.value),
                    mod_rev: row.mod_rev,
                    received: now,
                };
                set(&mut self.statuses, id, row.map(entry));
            } else if let Some(id) = key.strip_prefix(RECORD_PREFIX) {
                if let Some(record) = row.and_then(|row| serde_json::from_slice(&row.value).ok()) {
                    self.served.install(id, record, keys, now_ms);
                }
            } else {
                set(&mut self.shared, &key, row);
            }
        }
    }

    /// Returns the answers to all challenges, by token.
    pub fn answers(&self) -> HashMap<String, Bytes> {
        let challenges = self.statuses.values().filter_map(|entry| entry.status.challenge.clone());
        challenges.map(|challenge| (challenge.token, challenge.answer.into())).collect()
    }

    /// Returns the key and the row of each account, with the id of its sealing key.
    pub fn accounts(&self) -> impl Iterator<Item = (&str, &Row, &str)> {
        let accounts = self.shared.iter().filter(|(key, _)| key.starts_with(ACCOUNT_PREFIX));
        accounts.map(|(key, row)| {
            (key.as_str(), row, seal_key_of(str::from_utf8(&row.value).unwrap_or_default()))
        })
    }

    /// Returns the id of the key that seals the account in the row `account`, if `keys` lack it.
    pub fn missing_key(&self, account: &str, keys: &Keys) -> Option<&str> {
        self.accounts().find(|(key, _, id)| *key == account && !keys.has(id)).map(|(_, _, id)| id)
    }

    /// Judges each name. `account` and `budget` are the keys of those rows.
    pub fn report(&self, account: &str, budget: Option<&str>, keys: &Keys, now_ms: u64) -> Report {
        let mut report = Report::default();
        let blocked = self.missing_key(account, keys).map(|id| format!("the ACME account {}", lacks(id)));
        let blocked = self.is_denied.then(|| DENIED.to_owned()).or(blocked);
        let budget = budget.map(|key| rows::budget(self.shared.get(key)));
        let is_limited = budget.is_some_and(|budget| budget.take(&Status::default(), now_ms).is_none());
        for id in &self.needed {
            let name = name_of(id);
            let expiry = self.served.expiry(id).max(self.files.get(name).copied());
            let is_served = expiry.is_some_and(|expiry| expiry >= now_ms);
            let own = self.served.problem(id).or(blocked.as_deref());
            let error = self.statuses.get(id).and_then(|entry| entry.status.last_error.as_deref());
            report.counts[if is_served { usize::from(own.or(error).is_some()) } else { 2 }] += 1;
            report.earliest_expiry_ms = report.earliest_expiry_ms.into_iter().chain(expiry).min();
            let (kind, reason) = match (is_served, own, error) {
                (true, None, _) => continue,
                (true, Some(own), _) => {
                    report
                        .notices
                        .push(Notice::BlockedRenewal { host: name.to_owned(), reason: own.to_owned() });
                    continue;
                }
                (false, Some(own), _) => (ProblemKind::Failed, own.to_owned()),
                (false, None, Some(error)) => (ProblemKind::Pending, error.to_owned()),
                (false, None, None) if is_limited && !self.statuses.contains_key(id) => {
                    (ProblemKind::Pending, Budget::EXHAUSTED.to_owned())
                }
                (false, None, None) if self.is_loaded => {
                    report.notices.push(Notice::Ordering { host: name.to_owned() });
                    (ProblemKind::Pending, format!("ordering {name}"))
                }
                (false, None, None) => (ProblemKind::Pending, NOT_LOADED.to_owned()),
            };
            report.problems.push((name.to_owned(), Problem { kind, reason }));
        }
        let notices = &mut report.notices;
        notices.push(Notice::SealKeys { ids: keys.ids().into_iter().map(str::to_owned).collect() });
        for id in self.statuses.keys().filter(|id| !self.needed.contains(*id)) {
            notices.push(Notice::UnusedCertificate { id: id.clone() });
        }
        for (host, &reason) in &self.excluded {
            notices.push(Notice::ExcludedHost { host: host.clone(), reason: reason.to_owned() });
        }
        for (host, &expires_ms) in &self.files {
            notices.push(Notice::ExpiringFile { host: host.clone(), expires_ms });
        }
        notices.extend(self.expired_files.iter().cloned());
        report
    }
}

const NOT_LOADED: &str = "it has not read the certificates from the registry yet";
const DENIED: &str =
    "it may not read the certificates; give it a token with the grants balance and certificates";

fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    };
}
