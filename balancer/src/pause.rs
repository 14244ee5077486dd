//! The state of a service that is paused or stopped, as the registry's table `pauses` has it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use crate::cidr::AddressRange;

/// The services that are paused or stopped, by name.
pub type Pauses = BTreeMap<Arc<str>, Pause>;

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
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case", rename_all_fields = "camelCase")]
pub enum Mode {
    /// Requests wait for the service to resume.
    Paused {
        /// The longest wait of a request.
        max_hold_ms: u64,
    },
    /// Requests get 503.
    Stopped {
        /// The text of the response, or empty for the default.
        #[serde(default)]
        message: String,
        /// The clients whose requests pass.
        #[serde(default)]
        allow: Vec<AddressRange>,
    },
}

impl Mode {
    /// Whether the requests of `client` pass.
    pub fn exempts(&self, client: Option<IpAddr>) -> bool {
        match (self, client) {
            (Mode::Stopped { allow, .. }, Some(client)) => allow.iter().any(|range| range.contains(client)),
            _ => false,
        }
    }

    /// Whether no client's requests pass.
    pub fn is_total(&self) -> bool {
        !matches!(self, Mode::Stopped { allow, .. } if !allow.is_empty())
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Mode::Paused { max_hold_ms } => {
                let wait = humantime::format_duration(Duration::from_millis(*max_hold_ms));
                write!(f, "paused: requests wait for up to {wait}")
            }
            Mode::Stopped { allow, .. } if allow.is_empty() => write!(f, "stopped: requests get 503"),
            Mode::Stopped { allow, .. } => {
                let ranges: Vec<String> = allow.iter().map(ToString::to_string).collect();
                write!(f, "stopped: requests get 503, except from {}", ranges.join(", "))
            }
        }
    }
}
