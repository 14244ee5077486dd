//! Where a balancer runs, and whether it still does. The log and snapshots store these types, so their encoding is frozen.

use serde::{Deserialize, Serialize};

/// The replicated state of a balancer on the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Presence {
    /// Where it runs.
    pub place: Place,
    /// What has last been recorded about it.
    pub phase: Phase,
    /// When that phase began.
    pub since: Moment,
}

/// Identifies a balancer through its restarts, together with its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// The host that has the balancer's name.
    Host,
    /// The machine with this address.
    Machine(String),
}

/// The phases of a balancer's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// It takes requests.
    Serving,
    /// It is shutting down, or a successor has taken over. It will not serve again.
    Closing,
    /// It is silent, and may still serve the instances that it knows.
    Lost,
    /// It was a host's balancer, and has exited. The next one may start from its cache without reaching the registry.
    Stopped,
}

/// A point in the history of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The catalog revision.
    pub revision: u64,
    /// Unix time in milliseconds.
    pub at_ms: u64,
}
