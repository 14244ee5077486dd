//! Replays the pauses that the leaders of 0.1.6 and earlier have ordered for deploys and supervisors. A later leader only
//! ends them.

use crate::{
    Catalog, Outcome, ServiceName,
    tables::{RowChange, RowWrite, Table},
};

/// The row of such a pause.
const HOLD: &[u8] = br#"{"deploy":true,"maxHoldMs":120000,"state":"paused"}"#;

/// Follows a service's name in the key of a row that has held only the requests that found no instance.
const GAP_SUFFIX: &str = "\tgap";

/// Returns whether a row of the table `pauses` is such a pause, and not that of an operator.
pub fn is_leftover_hold(row: &[u8]) -> bool {
    row == HOLD
}

impl Catalog {
    /// Applies a change of a service's orders `paused` and `has_gap` to the table `pauses`.
    pub(crate) fn replay_holds(&mut self, service: &ServiceName, before: [bool; 2], after: [bool; 2]) {
        for (index, suffix) in ["", GAP_SUFFIX].into_iter().enumerate() {
            if before[index] != after[index] {
                self.set_hold(&format!("{service}{suffix}"), after[index]);
            }
        }
    }

    /// An operator's pause or stop stays as it is.
    fn set_hold(&mut self, key: &str, is_held: bool) {
        let write = match self.table(Table::Pauses).get(key) {
            None if is_held => RowWrite::put(key, HOLD),
            Some(row) if !is_held && is_leftover_hold(&row.value) => RowWrite::delete(key),
            _ => return,
        };
        let _ = self.write_rows(Table::Pauses, &[write]); // the table may be full
    }

    /// Writes rows of the table `pauses`. A service that an operator resumes keeps such a pause.
    pub(crate) fn write_pauses(&mut self, writes: &[RowWrite]) -> Outcome {
        let mut writes = writes.to_vec();
        for write in writes.iter_mut().filter(|write| write.change == RowChange::Delete) {
            if ServiceName::new(&*write.key).is_ok_and(|service| self.versions(&service).orders.paused) {
                write.change = RowChange::Put(HOLD.into());
            }
        }
        self.write_rows(Table::Pauses, &writes).map_or_else(Outcome::Refused, Outcome::RowsWritten)
    }
}
