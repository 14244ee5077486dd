//! Why the new requests of a service wait: an operator has paused or stopped it, or one of its copies is coming.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rpds::RedBlackTreeMapSync;

use crate::cidr::AddressRange;

/// The services that are paused or stopped, by name.
pub type Pauses = BTreeMap<Arc<str>, Pause>;

/// The services of which a copy is coming, by name.
pub type Waits = RedBlackTreeMapSync<Arc<str>, Wait>;

/// How long the requests of one service wait if they find no endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wait {
    /// When the wait for the copies that it has lost ends.
    pub until: Option<Instant>,
    /// The time that each request has anyway. It is zero outside a deploy that stops first.
    pub per_request: Duration,
    /// Like [`Pause::health_paths`], for the copies that are replaced on purpose.
    pub health_paths: BTreeSet<String>,
}

impl Wait {
    /// Whether a request that began at `started` may still wait.
    pub fn lasts(&self, started: Instant, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until) || now < started + self.per_request
    }
}

/// What happens to the new requests of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pause {
    /// Whether they wait or are refused.
    pub mode: Mode,
    /// The paths at which the service's instances are checked. The balancer answers them itself, so that a balancer in
    /// front of it does not take it out of rotation.
    pub health_paths: BTreeSet<String>,
}

/// A row of the table.
pub type Mode = flux_records::Pause<AddressRange>;

impl Pause {
    /// Whether the requests of `client` pass.
    pub fn exempts(&self, client: Option<IpAddr>) -> bool {
        match (&self.mode, client) {
            (Mode::Stopped { allow, .. }, Some(client)) => allow.iter().any(|range| range.contains(client)),
            _ => false,
        }
    }
}
