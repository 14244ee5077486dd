//! Spreads long polls over connections, so that they never use up the streams that writes and renewals need.

use std::sync::{Arc, Mutex, PoisonError};

use crate::nodes::failover::Dispatcher;

/// Half of the streams that a node allows on one connection.
const POLLS_PER_CONNECTION: usize = 512;

/// A dispatcher for long polls. Each watch or lock wait holds one reference.
#[derive(Debug)]
pub(crate) struct Poller {
    pub(crate) dispatcher: Arc<Dispatcher>,
}

/// The first poller uses the client's own connections.
#[derive(Debug)]
pub(crate) struct PollPool(Mutex<Vec<Arc<Poller>>>);

impl PollPool {
    pub(super) fn new(dispatcher: Arc<Dispatcher>) -> PollPool {
        PollPool(Mutex::new(vec![Arc::new(Poller { dispatcher })]))
    }

    /// Reserves room for one poll at a time. Requires a Tokio runtime.
    pub(crate) fn reserve(&self) -> Arc<Poller> {
        let mut pollers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let free = pollers.iter().find(|poller| Arc::strong_count(poller) <= POLLS_PER_CONNECTION).cloned();
        let poller = free.unwrap_or_else(|| {
            let added =
                Arc::new(Poller { dispatcher: Arc::new(pollers[0].dispatcher.with_new_connections()) });
            pollers.push(Arc::clone(&added));
            added
        });
        poller.dispatcher.start_member_refresh();
        poller
    }
}
