//! Replays the pauses that the leaders of 0.1.6 and earlier have ordered for deploys and supervisors. A later leader only
//! ends them.

use crate::{
    Catalog, Outcome, ServiceName,
    deploys::ServiceOrders,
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

impl ServiceOrders {
    /// Ends such pauses, and returns whether there was one.
    pub fn end_holds(&mut self) -> bool {
        let had_any = self.has_holds();
        self.paused = false;
        self.has_gap = false;
        had_any
    }

    pub(crate) fn has_holds(&self) -> bool {
        self.paused || self.has_gap
    }
}

impl Catalog {
    /// Applies a change of a service's orders to the table `pauses`.
    pub(crate) fn replay_holds(
        &mut self,
        service: &ServiceName,
        before: &ServiceOrders,
        after: &ServiceOrders,
    ) {
        if before.paused != after.paused {
            self.set_hold(service.as_str(), after.paused);
        }
        if before.has_gap != after.has_gap {
            self.set_hold(&format!("{service}{GAP_SUFFIX}"), after.has_gap);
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
