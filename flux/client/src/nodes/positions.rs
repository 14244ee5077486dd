//! The history positions of the tables that a client follows apart from its feed. Does no I/O.
//!
//! A participant sends each acknowledged revision with its position, so that a revision which a rollback has lost
//! confirms nothing. It also sends the lost positions that resets have replaced, which are evidence of the rollback.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use flux_records::Table;
use flux_records::history::EARLIER_HISTORIES_MAX;

/// The history of one update.
#[derive(Clone, Debug, Default)]
pub(crate) struct Delivery {
    pub(crate) revision: u64,
    pub(crate) history: String,
    /// Whether the update is unrelated to the earlier ones.
    pub(crate) is_reset: bool,
    /// Whether the registry lacks the position of the earlier ones.
    pub(crate) history_lost: bool,
}

/// The last update of a feed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Held {
    pub(crate) last: Delivery,
    /// The revision of the last reset.
    since: u64,
}

impl Held {
    /// Moves on to `next`. If that follows a lost position, the position is added to the evidence in `positions`.
    fn advance(&mut self, next: Delivery, positions: &Positions) {
        if next.history_lost {
            positions.add_earlier(&self.last.history);
        }
        self.since = if next.is_reset { next.revision } else { self.since };
        self.last = next;
    }

    /// Sets `history` to the position of `revision`, unless that is from before the last reset.
    pub(crate) fn label(&self, revision: u64, history: &mut String) {
        if (self.since..=self.last.revision).contains(&revision) {
            history.clone_from(&self.last.history);
        }
    }
}

/// The positions of one client.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    feeds: Mutex<BTreeMap<Table, Held>>,
    /// The positions that may be lost, and that the registry has not been sent yet.
    earlier: Mutex<Vec<String>>,
}

impl Positions {
    pub(crate) fn get(&self, table: Table) -> Held {
        lock(&self.feeds).get(&table).cloned().unwrap_or_default()
    }

    /// Records the update that the application is about to get.
    pub(crate) fn deliver(&self, table: Table, next: Delivery) {
        lock(&self.feeds).entry(table).or_default().advance(next, self);
    }

    /// Replaces the position of `sent` with `history`, a later position of the same revision, so that a feed which rarely
    /// changes does not age out of the registry's history. Does nothing until the application has got `sent`.
    pub(crate) fn refresh(&self, table: Table, sent: &mut Delivery, history: &str) {
        let mut feeds = lock(&self.feeds);
        let Some(Held { last, .. }) = feeds.get_mut(&table) else { return };
        if (last.revision, &last.history) == (sent.revision, &sent.history) {
            (last.history, sent.history) = (history.to_owned(), history.to_owned());
        }
    }

    pub(crate) fn earlier(&self) -> Vec<String> {
        lock(&self.earlier).clone()
    }

    pub(crate) fn add_earlier(&self, history: &str) {
        let mut earlier = lock(&self.earlier);
        if !history.is_empty() && earlier.len() < EARLIER_HISTORIES_MAX {
            earlier.push(history.to_owned());
        }
    }

    /// Forgets the earlier positions that the registry has seen.
    pub(crate) fn forget_earlier(&self, sent: &[String]) {
        lock(&self.earlier).retain(|history| !sent.contains(history));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn position_is_refreshed_once_its_update_is_delivered() {
        let positions = Positions::default();
        let update = |history: &str| Delivery { revision: 4, history: history.into(), ..Delivery::default() };
        let mut sent = update("second");
        for (delivered, expected) in [("first", "first"), ("second", "later")] {
            positions.deliver(Table::Certificates, update(delivered));
            positions.refresh(Table::Certificates, &mut sent, "later");
            assert_eq!(positions.get(Table::Certificates).last.history, expected);
        }
    }

    #[test]
    fn revision_from_before_a_reset_keeps_its_lost_position() {
        let (positions, mut label) = (Positions::default(), String::new());
        let deliver = |revision, history: &str, history_lost| {
            let next = Delivery { revision, history: history.into(), is_reset: history_lost, history_lost };
            positions.deliver(Table::Certificates, next);
            positions.get(Table::Certificates)
        };
        deliver(9, "lost", false).label(9, &mut label);
        let held = deliver(4, "new", true);
        held.label(9, &mut label);
        assert_eq!((&*label, positions.earlier()), ("lost", vec!["lost".to_owned()]));
        held.label(4, &mut label);
        positions.forget_earlier(&positions.earlier());
        assert_eq!((&*label, positions.earlier().len()), ("new", 0));
    }
}
