//! Combines the rows of the table `certificates` with the balancers' reports into one entry for each name.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use flux_client::certificates::{ACCOUNT_PREFIX, BalancerReport, Notice, STATUS_PREFIX, Status, seal_key_of};
use flux_client::tables::Table;
use flux_client::{Client, Error};
use flux_session::output::unix_ms;
use serde::{Serialize, Serializer};

/// An attempt that is this late has no balancer to make it, or waits for the order limit.
const OVERDUE_MS: u64 = 15 * 60 * 1_000;

/// The state of all automatic certificates.
#[derive(Debug, Serialize)]
pub(crate) struct Overview {
    /// By name.
    pub certificates: Vec<Entry>,
    /// The ids of the keys that seal the certificates and accounts.
    pub seal_keys: BTreeSet<String>,
    /// The number of running balancers that have `acme`.
    pub balancers: usize,
    /// Describes each expired file that a listener without `tls.auto` serves.
    pub expired_files: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Entry {
    pub name: String,
    pub state: State,
    pub expires_ms: Option<u64>,
    /// The length of the validity period of an automatic certificate.
    #[serde(skip)]
    pub lifetime_ms: Option<u64>,
    pub next_attempt_ms: Option<u64>,
    pub last_error: Option<String>,
    pub warning: Option<String>,
    pub directory: Option<String>,
    /// The key of its row, if it has one.
    #[serde(skip)]
    pub key: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Valid,
    Ordering,
    /// The certificate is valid, but cannot be renewed, or a balancer cannot use it.
    Failing,
    /// There is no certificate, or it has expired.
    Missing,
    /// No route names it.
    Unused,
    /// The balancers' settings do not permit an order.
    Excluded,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            State::Valid => "valid",
            State::Ordering => "ordering",
            State::Failing => "failing",
            State::Missing => "missing",
            State::Unused => "unused",
            State::Excluded => "excluded",
        }
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl Overview {
    pub async fn read(client: &Client) -> Result<Overview, Error> {
        let (statuses, accounts, reports) = tokio::try_join!(
            Box::pin(client.read_table(Table::Certificates, STATUS_PREFIX)),
            Box::pin(client.read_table(Table::Certificates, ACCOUNT_PREFIX)),
            Box::pin(client.certificate_reports()),
        )?;
        let statuses =
            statuses.rows.into_iter().filter_map(|(key, row)| Some((key, Status::decode(&row?.value))));
        let mut overview = Overview::of(statuses.collect(), reports, unix_ms(SystemTime::now()));
        for row in accounts.rows.into_values().flatten() {
            overview.seal_keys.insert(seal_key_of(&String::from_utf8_lossy(&row.value)).to_owned());
        }
        Ok(overview)
    }

    fn of(statuses: BTreeMap<String, Status>, mut reports: Vec<BalancerReport>, now_ms: u64) -> Overview {
        let mut expired_files = Vec::new();
        for report in &reports {
            for notice in report.notices() {
                if let Notice::ExpiredFile { reason, .. } = notice {
                    expired_files.push(format!("{}: {reason}", report.holder.name));
                }
            }
        }
        reports.retain(|report| report.follows == Some(true));
        let summaries = statuses.values().filter_map(|status| status.certificate.as_ref());
        let seal_keys = summaries.map(|summary| summary.seal_key.clone()).collect();
        let mut entries: Vec<Entry> =
            statuses.into_iter().map(|(key, it)| entry(key, it, &reports, now_ms)).collect();
        // After a change of authority, or of the settings, the old row would only confuse.
        let mut used = BTreeSet::from_iter(
            entries.iter().filter(|it| it.state != State::Unused).map(|it| it.name.clone()),
        );
        let missing = reports.iter().flat_map(|report| {
            let of_hosts = report.problems.iter().filter(|(key, _)| key.contains('.'));
            of_hosts.map(|(host, problem)| {
                (host, State::Missing, (!report.is_ordering(host)).then_some(&problem.reason))
            })
        });
        let excluded = reports.iter().flat_map(BalancerReport::notices).filter_map(|notice| match notice {
            Notice::ExcludedHost { host, reason } => Some((host, State::Excluded, Some(reason))),
            _ => None,
        });
        for (name, state, last_error) in missing.chain(excluded) {
            if used.insert(name.to_owned()) {
                let last_error = last_error.cloned();
                let expires_ms = file_expiry(name, &reports);
                let (warning, next_attempt_ms, directory, key) = Default::default();
                entries.push(Entry {
                    name: name.to_owned(),
                    state,
                    expires_ms,
                    lifetime_ms: None,
                    next_attempt_ms,
                    last_error,
                    warning,
                    directory,
                    key,
                });
            }
        }
        entries.retain(|entry| entry.state != State::Unused || !used.contains(&entry.name));
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Overview { certificates: entries, seal_keys, balancers: reports.len(), expired_files }
    }
}

/// Returns when the first of the files expires that an automatic certificate for `name` is to replace.
fn file_expiry(name: &str, reports: &[BalancerReport]) -> Option<u64> {
    reports.iter().filter_map(|report| report.file_expiry_ms(name)).min()
}

fn entry(key: String, status: Status, reports: &[BalancerReport], now_ms: u64) -> Entry {
    let Status { name, directory, certificate, next_attempt_ms, holder, forced, last_error, warning, .. } =
        status;
    let lifetime_ms =
        certificate.as_ref().map(|summary| summary.expires_ms.saturating_sub(summary.starts_ms));
    let expires_ms = certificate.map(|certificate| certificate.expires_ms).max(file_expiry(&name, reports));
    let reported = reports
        .iter()
        .find_map(|report| Some(format!("{}: {}", report.holder.name, report.own_failure(&name)?)));
    let overdue = (holder.is_none() && next_attempt_ms + OVERDUE_MS < now_ms)
        .then(|| "no balancer has made the attempt; either none runs, or many names wait for the authority's order limit".to_owned());
    let last_error = reported.or(last_error).or(overdue);
    let state = match expires_ms {
        _ if !reports.is_empty() && reports.iter().all(|report| !report.uses(&key)) => State::Unused,
        _ if (holder.is_some() || forced) && last_error.is_none() => State::Ordering,
        Some(expiry) if expiry >= now_ms && last_error.is_some() => State::Failing,
        Some(expiry) if expiry >= now_ms => State::Valid,
        _ => State::Missing,
    };
    let next_attempt_ms = if forced || holder.is_some() { now_ms } else { next_attempt_ms };
    let is_used = state != State::Unused;
    Entry {
        name,
        state,
        expires_ms,
        lifetime_ms,
        next_attempt_ms: is_used.then_some(next_attempt_ms),
        last_error: last_error.filter(|_| is_used),
        warning: warning.filter(|_| is_used),
        directory: Some(directory),
        key: Some(key),
    }
}
