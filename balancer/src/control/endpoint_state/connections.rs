//! Chooses between a new and an idle connection for each probe of an endpoint.

use std::time::Instant;

/// Of this many probes of an endpoint, at least one opens a new connection.
const RECONNECT_EVERY: u64 = 12;

/// The connection of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeConnection {
    /// A new one, which the probe closes.
    Single,
    /// A new one, which replaces all idle ones to that address and stays open.
    Fresh,
    /// A new one, which replaces one idle connection and stays open.
    Renewed,
    /// An idle one, if there is one.
    Reused,
}

/// What that choice depends on, if the connections of probes stay open.
#[derive(Default)]
pub struct ProbeConnections {
    /// When the next probe is due if nothing happens. A probe that is due at another time has a reason to doubt the endpoint.
    routine_due: Option<Instant>,
    /// Whether a request has failed since the last choice.
    has_failed_request: bool,
    /// The number of choices so far.
    count: u64,
}

impl ProbeConnections {
    /// Records when the next probe is due, or `None` if the last one has left a doubt.
    pub fn set_routine_due(&mut self, due: Option<Instant>) {
        self.routine_due = due;
    }

    /// Makes the next probe open a new connection.
    pub fn note_failed_request(&mut self) {
        self.has_failed_request = true;
    }

    /// Chooses the connection of the probe that is due at `due`. The endpoint's `key` spreads the reconnections of endpoints
    /// that were added together.
    pub fn choose(&mut self, due: Instant, key: u64) -> ProbeConnection {
        self.count += 1;
        let is_routine = self.routine_due.take() == Some(due);
        let has_failed_request = std::mem::take(&mut self.has_failed_request);
        if !is_routine || has_failed_request {
            ProbeConnection::Fresh
        } else if (self.count + key).is_multiple_of(RECONNECT_EVERY) {
            ProbeConnection::Renewed
        } else {
            ProbeConnection::Reused
        }
    }
}
