//! The table revisions and problems that a participant reports, and their division into calls. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use proto::registry::v1 as wire;
use wire::table_problem::Kind;

use crate::deploys::tables::{Position, Problem, ProblemKind, Table};

/// The maximum number of problems in one call. With the longest keys and reasons, they stay below 256 KiB.
const PROBLEMS_PER_CALL: usize = 150;

/// The registry's limits on the key and the reason of a problem, in bytes.
const KEY_BYTES_MAX: usize = 1 << 10;
const REASON_BYTES_MAX: usize = 512;

/// The part of a [`Report`](super::Report) that is about tables.
#[derive(Debug, Default)]
pub(super) struct TablesReport {
    pub(super) listeners: Vec<String>,
    pub(super) is_closing: bool,
    pub(super) selective_routes: Vec<wire::SelectiveRoute>,
    /// The followed tables. A position is `None` until the table is served.
    positions: BTreeMap<Table, Option<Position>>,
    /// The history positions of those revisions.
    pub(super) histories: BTreeMap<Table, String>,
    problems: BTreeMap<(Table, String), Problem>,
    /// The rows whose problem has not been sent since it changed.
    changed: BTreeSet<(Table, String)>,
    /// Whether anything else is to be sent without delay.
    pub(super) is_due: bool,
    /// See [`Report::retire`](super::Report::retire).
    pub(super) is_retired: bool,
}

impl TablesReport {
    pub(super) fn follow(&mut self, table: Table) {
        self.is_due |= !self.positions.contains_key(&table);
        self.positions.entry(table).or_default();
    }

    pub(super) fn follows(&self, table: Table) -> bool {
        self.positions.contains_key(&table)
    }

    pub(super) fn unfollow(&mut self, table: Table) {
        self.is_due |= self.positions.remove(&table).is_some();
    }

    pub(super) fn set_position(&mut self, position: &Position) {
        let old = self.positions.insert(position.table, Some(position.clone()));
        self.is_due |= old.flatten().as_ref() != Some(position);
    }

    pub(super) fn retire(&mut self) {
        self.is_retired = true;
        let ended = self.problems.extract_if(.., |(table, _), problem| !is_about_requests(*table, problem));
        self.changed.extend(ended.map(|(key, _)| key));
    }

    pub(super) fn set_problem(&mut self, table: Table, key: &str, mut problem: Option<Problem>) {
        problem.take_if(|problem| self.is_retired && !is_about_requests(table, problem));
        let key = (table, clip_key(key).to_owned());
        if let Some(Problem { reason, .. }) = &mut problem {
            reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        }
        if self.problems.get(&key) != problem.as_ref() {
            match problem {
                Some(problem) => self.problems.insert(key.clone(), problem),
                None => self.problems.remove(&key),
            };
            self.changed.insert(key);
        }
    }

    pub(super) fn set_problems(
        &mut self,
        table: Table,
        problems: impl IntoIterator<Item = (String, Problem)>,
    ) {
        let later = self.problems.range((table, String::new())..).map(|(key, _)| key);
        let known = later.take_while(|(of, _)| *of == table);
        let mut ended: BTreeSet<String> = known.map(|(_, key)| key.clone()).collect();
        for (key, problem) in problems {
            ended.remove(clip_key(&key));
            self.set_problem(table, &key, Some(problem));
        }
        ended.iter().for_each(|key| self.set_problem(table, key, None));
    }

    pub(super) fn has_changes(&self) -> bool {
        self.is_due || !self.changed.is_empty()
    }

    /// Forgets what the registry has been sent, so that the next calls send every problem.
    pub(super) fn resend_all(&mut self) {
        self.changed = self.problems.keys().cloned().collect();
    }

    /// Returns the next changes to send. Only the call that completes the changes carries the revisions.
    pub(super) fn take(&mut self) -> wire::ReportRequest {
        let mut request = wire::ReportRequest { listeners: self.listeners.clone(), ..Default::default() };
        request.closing = self.is_closing;
        if !self.is_retired {
            request.selective_routes.clone_from(&self.selective_routes);
        }
        for key in std::iter::from_fn(|| self.changed.pop_first()).take(PROBLEMS_PER_CALL) {
            let mut sent = wire::TableProblem::default();
            if let Some(problem) = self.problems.get(&key) {
                sent.reason.clone_from(&problem.reason);
                sent.set_kind(match problem.kind {
                    ProblemKind::Failed => Kind::Failed,
                    ProblemKind::Pending => Kind::Pending,
                });
            }
            (sent.table, sent.key) = (key.0.as_str().to_owned(), key.1);
            request.problems.push(sent);
        }
        for (table, position) in &self.positions {
            let mut sent = wire::TablePosition { table: table.as_str().to_owned(), ..Default::default() };
            if let Some(position) = position.as_ref().filter(|_| self.changed.is_empty()) {
                (sent.cluster_id, sent.revision) = (position.cluster_id.clone(), position.revision);
                sent.history = self.histories.get(table).cloned().unwrap_or_default();
            }
            request.tables.push(sent);
        }
        self.is_due = false;
        request
    }
}

/// Whether a problem says that a paused service still has requests in flight.
fn is_about_requests(table: Table, problem: &Problem) -> bool {
    table == Table::Pauses && problem.kind == ProblemKind::Pending
}

fn clip_key(key: &str) -> &str {
    &key[..key.floor_char_boundary(KEY_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failing(keys: std::ops::Range<usize>) -> impl Iterator<Item = (String, Problem)> {
        keys.map(|key| (format!("{key:03}"), Problem { kind: ProblemKind::Failed, reason: "bad".to_owned() }))
    }

    #[test]
    fn revision_follows_its_problems_and_only_differences_are_sent() {
        let mut report = TablesReport::default();
        report.set_position(&Position { table: Table::Routes, cluster_id: "c".to_owned(), revision: 7 });
        report.set_problems(Table::Routes, failing(0..PROBLEMS_PER_CALL + 1));
        let [first, second] = [(); 2].map(|()| report.take());
        assert_eq!((first.problems.len(), first.tables[0].revision), (PROBLEMS_PER_CALL, 0));
        assert_eq!((second.problems.len(), second.tables[0].revision), (1, 7));
        assert!(!report.has_changes());

        report.set_problems(Table::Routes, failing(1..PROBLEMS_PER_CALL + 2));
        let sent = report.take().problems;
        let sent: Vec<_> = sent.iter().map(|problem| (&*problem.key, problem.kind())).collect();
        assert_eq!(sent, [("000", Kind::Unspecified), ("151", Kind::Failed)]);
    }
}
