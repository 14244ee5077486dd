//! The rows of the table `pauses`. The key is the name of a service, and a running service has no row.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// What the balancers do with the new requests of a service. `Range` is a CIDR range, as text or parsed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case", rename_all_fields = "camelCase")]
pub enum Pause<Range = String> {
    /// Requests wait for the service to resume.
    Paused {
        /// The longest wait of a request.
        max_hold_ms: u32,
    },
    /// Requests get 503.
    Stopped {
        /// The text of the response, or empty for the default.
        #[serde(default)]
        message: String,
        /// The clients whose requests pass.
        #[serde(default = "Vec::new")]
        allow: Vec<Range>,
    },
}

impl Pause {
    /// Returns the value of the row, which is JSON with sorted keys. Rows are compared as bytes, so another order would
    /// turn a repeated pause into a change.
    pub fn encode(&self) -> Vec<u8> {
        let mut value = serde_json::to_value(self).expect("the fields are plain data");
        value.sort_all_objects();
        value.to_string().into_bytes()
    }
}

impl<Range> Pause<Range> {
    /// Whether no client's requests pass.
    pub fn is_total(&self) -> bool {
        !matches!(self, Pause::Stopped { allow, .. } if !allow.is_empty())
    }
}

impl<Range: fmt::Display> fmt::Display for Pause<Range> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Pause::Paused { max_hold_ms } => {
                let wait = humantime::format_duration(Duration::from_millis(u64::from(*max_hold_ms)));
                write!(f, "paused: requests wait for up to {wait}")
            }
            Pause::Stopped { allow, .. } if allow.is_empty() => write!(f, "stopped: requests get 503"),
            Pause::Stopped { allow, .. } => {
                let ranges: Vec<String> = allow.iter().map(ToString::to_string).collect();
                write!(f, "stopped: requests get 503, except from {}", ranges.join(", "))
            }
        }
    }
}
