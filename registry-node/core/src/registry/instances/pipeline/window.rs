//! The writes of a pipeline that are waiting for their outcomes.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::Pending;

/// Writes by number, from the oldest pending write to the newest. Deadlines never decrease.
#[derive(Default)]
pub(super) struct Window {
    /// The number of the first entry in `calls`.
    first: u64,
    /// `None` marks a completed write.
    pub(super) calls: VecDeque<Option<Pending>>,
    /// The total size of the pending writes.
    pub(super) bytes: usize,
}

impl Window {
    pub(super) fn push(&mut self, pending: Pending) -> u64 {
        self.bytes += pending.bytes.len();
        self.calls.push_back(Some(pending));
        self.first + self.calls.len() as u64 - 1
    }

    pub(super) fn get(&mut self, number: u64) -> Option<&mut Pending> {
        let offset = number.checked_sub(self.first)?;
        self.calls.get_mut(usize::try_from(offset).ok()?)?.as_mut()
    }

    pub(super) fn take(&mut self, number: u64) -> Option<Pending> {
        let offset = number.checked_sub(self.first)?;
        let pending = self.calls.get_mut(usize::try_from(offset).ok()?)?.take()?;
        self.bytes -= pending.bytes.len();
        while matches!(self.calls.front(), Some(None)) {
            self.calls.pop_front();
            self.first += 1;
        }
        Some(pending)
    }

    /// Removes the oldest write if its deadline has passed.
    pub(super) fn pop_timed_out(&mut self, now: Instant) -> Option<Pending> {
        if self.deadline()? > now {
            return None;
        }
        self.take(self.first)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.calls.front()?.as_ref().map(|pending| pending.deadline)
    }
}
