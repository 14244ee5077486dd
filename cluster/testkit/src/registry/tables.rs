//! The fake registry's tables, and what its one participant reports about them.

use std::collections::BTreeMap;
use std::time::Duration;

use flux_records::{Notice, NoticeKey};
use proto::registry::v1 as wire;
use tokio::sync::watch;
use tokio::time::timeout;

/// The tables.
#[derive(Default)]
pub struct Tables(pub(super) watch::Sender<State>);

#[derive(Default)]
pub(super) struct State {
    /// Every change of each table. Their number is its revision.
    changes: BTreeMap<String, Vec<wire::TableRow>>,
    pub(super) report: TablesReport,
}

/// What the participant has reported.
#[derive(Clone, Debug, Default)]
pub struct TablesReport {
    /// The features that it supports.
    pub features: Vec<String>,
    /// The revision that it serves, for each table that it follows.
    pub revisions: BTreeMap<String, u64>,
    /// `KIND: reason` by table and key.
    pub problems: BTreeMap<(String, String), String>,
    /// Its notices.
    pub notices: BTreeMap<NoticeKey, Notice>,
    /// The sums of its attempts and failures, by version and kind, such as `v1 safe`.
    pub attempts: BTreeMap<String, (u64, u64)>,
    /// The sums of its observations that are not 0, such as `v2 safe refused` and `v2 lost`.
    pub observations: BTreeMap<String, u32>,
    pub(super) last_batch: u64,
    /// Its last call.
    pub last: wire::ReportRequest,
}

impl TablesReport {
    pub(super) fn add(&mut self, batch: &wire::TrafficBatch) {
        self.last_batch = batch.number;
        for sample in &batch.samples {
            let mut add = |name: &str, count: u32| {
                if count > 0 {
                    *self.observations.entry(format!("{} {name}", sample.version)).or_default() += count;
                }
            };
            let all = sample.observations.unwrap_or_default();
            add("served", all.served);
            add("lost", all.lost);
            add("unserved", all.unserved);
            add("missing_images", all.missing_images);
            add("cut", all.cut);
            for (kind, responses) in [("safe", all.safe), ("other", all.other)] {
                let it = responses.unwrap_or_default();
                add(&format!("{kind} succeeded"), it.succeeded);
                add(&format!("{kind} redirected"), it.redirected);
                add(&format!("{kind} refused"), it.refused);
                add(&format!("{kind} silent"), it.silent);
                add(&format!("{kind} timed_out"), it.timed_out);
            }
            for (kind, tally) in [
                ("safe", sample.safe),
                ("other", sample.other),
                ("repeats", sample.repeats),
                ("exempt", sample.exempt),
            ] {
                let Some(tally) = tally else { continue };
                let sum = self.attempts.entry(format!("{} {kind}", sample.version)).or_default();
                *sum = (sum.0 + tally.attempts, sum.1 + tally.failures);
            }
        }
    }
}

impl Tables {
    /// Sets a row and returns the table's revision.
    pub fn put(&self, table: &str, key: &str, value: impl Into<Vec<u8>>) -> u64 {
        self.change(|state| state.push(table, key, Some(value.into())))
    }

    /// Removes a row and returns the table's revision.
    pub fn delete(&self, table: &str, key: &str) -> u64 {
        self.change(|state| state.push(table, key, None))
    }

    /// Returns the value of a row.
    pub fn get(&self, table: &str, key: &str) -> Option<Vec<u8>> {
        self.0.borrow().row(table, key).map(|row| row.value.clone())
    }

    /// Returns what the participant has reported.
    pub fn report(&self) -> TablesReport {
        self.0.borrow().report.clone()
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.0.send_modify(|state| result = Some(change(state)));
        result.expect("the closure has run")
    }

    pub(super) async fn wait(&self, ms: u32, is_over: impl FnMut(&State) -> bool) -> bool {
        timeout(Duration::from_millis(ms.into()), self.0.subscribe().wait_for(is_over)).await.is_ok()
    }
}

impl State {
    pub(super) fn changes(&self, table: &str) -> &[wire::TableRow] {
        self.changes.get(table).map_or(&[], Vec::as_slice)
    }

    pub(super) fn row(&self, table: &str, key: &str) -> Option<&wire::TableRow> {
        self.changes(table).iter().rfind(|row| row.key == key).filter(|row| !row.deleted)
    }

    pub(super) fn push(&mut self, table: &str, key: &str, value: Option<Vec<u8>>) -> u64 {
        let (mut row, revision) = (wire::TableRow::default(), self.changes(table).len() as u64 + 1);
        (row.key, row.mod_rev, row.deleted) = (key.to_owned(), revision, value.is_none());
        row.value = value.unwrap_or_default();
        self.changes.entry(table.to_owned()).or_default().push(row);
        revision
    }
}
