//! Decides when the deadline of a drain that waits for `min_ready` starts again. Does no I/O.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

#[cfg(test)]
mod tests;

/// After this long, new instances no longer extend the wait. A crash loop may register a new id each time.
const EXTENSION_MAX: Duration = Duration::from_secs(3_600);

/// The progress of a wait for `min_ready`.
pub(super) struct BudgetWait {
    started: Instant,
    /// The instances that have been ready at any time. `None` unless the last response was about the budget.
    seen: Option<HashSet<String>>,
}

impl BudgetWait {
    pub(super) fn new(started: Instant) -> BudgetWait {
        BudgetWait { started, seen: None }
    }

    /// Records a response. `ready` lists the ready instances, or is `None` if the drain no longer waits for them. Returns
    /// whether the drain has just started, or an instance is ready for the first time.
    pub(super) fn restarts_deadline(&mut self, ready: Option<&[String]>, now: Instant) -> bool {
        let Some(ready) = ready else { return self.seen.take().is_some() };
        let before = self.seen.as_ref().map(HashSet::len);
        let seen = self.seen.get_or_insert_default();
        seen.extend(ready.iter().cloned());
        before.is_some_and(|before| seen.len() > before) && now < self.started + EXTENSION_MAX
    }
}
