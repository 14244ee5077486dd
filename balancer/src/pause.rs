//! The state of a service that is paused or stopped, as the registry's table `pauses` has it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use flux_records::PauseOwner;

use crate::cidr::AddressRange;

/// The services that are paused or stopped, by name.
pub type Pauses = BTreeMap<Arc<str>, Pause>;

/// The names of the services that have a [gap](flux_records::Pause::GAP_SUFFIX).
pub type Gaps = BTreeSet<Arc<str>>;

/// What happens to the new requests of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pause {
    /// Whether they wait or are refused.
    pub mode: Mode,
    /// The paths at which the service's instances are checked. The balancer answers them itself, so that a balancer in
    /// front of it does not take it out of rotation.
    pub health_paths: BTreeSet<String>,
    /// The owner of the pause, which must end it.
    pub owner: PauseOwner,
    /// Whether internal calls pass, because the checks of a deploy's new copy may be waiting for them.
    pub passes_calls: bool,
}

/// A row of the table.
pub type Mode = flux_records::Pause<AddressRange>;

impl Pause {
    /// Whether a request of `client` passes. `is_internal` is set for one on an internal listener.
    pub fn passes(&self, client: Option<IpAddr>, is_internal: bool) -> bool {
        is_internal && self.passes_calls || self.exempts(client)
    }

    /// Whether the requests of `client` pass.
    pub fn exempts(&self, client: Option<IpAddr>) -> bool {
        match (&self.mode, client) {
            (Mode::Stopped { allow, .. }, Some(client)) => allow.iter().any(|range| range.contains(client)),
            _ => false,
        }
    }
}
