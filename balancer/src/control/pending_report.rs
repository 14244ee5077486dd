//! The problems and notices that the registry gets with the next acknowledgement, once the workers have their table.

use std::collections::BTreeMap;

use flux_client::tables::{Problem, Table};
use flux_records::{Notice, NoticeKey};

/// The changes since the last acknowledgement. `None` ends a problem or a notice.
#[derive(Default)]
pub struct PendingReport {
    problems: BTreeMap<(Table, String), Option<Problem>>,
    notices: BTreeMap<NoticeKey, Option<Notice>>,
}

impl PendingReport {
    /// Sets or ends the problem of one row.
    pub fn set_problem(&mut self, table: Table, key: &str, problem: Option<Problem>) {
        self.problems.insert((table, key.to_owned()), problem);
    }

    /// Adds a notice if it `holds`, and ends it otherwise.
    pub fn set_notice(&mut self, notice: Notice, holds: bool) {
        self.notices.insert(notice.key(), holds.then_some(notice));
    }

    /// Adds the later changes of `other`.
    pub fn append(&mut self, other: &mut PendingReport) {
        self.problems.extend(std::mem::take(&mut other.problems));
        self.notices.extend(std::mem::take(&mut other.notices));
    }

    /// Moves the changes to `report`.
    pub fn move_to(&mut self, report: &mut flux_client::Report) {
        for ((table, key), problem) in std::mem::take(&mut self.problems) {
            report.set_problem(table, &key, problem);
        }
        for (key, notice) in std::mem::take(&mut self.notices) {
            match notice {
                Some(notice) => report.add_notice(notice),
                None => report.remove_notice(&key),
            }
        }
    }
}
