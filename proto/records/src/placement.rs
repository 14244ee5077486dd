//! The rows of the table `placements`, which records the hosts that should run each service.

use serde::{Deserialize, Serialize};

use crate::KEY_SEPARATOR;
use crate::supervision::Profile;

/// The value of a row, which is stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementRow {
    /// How the host last ran the service.
    pub profile: Profile,
    /// The name of its supervisor's token, or empty.
    pub owner: String,
}

impl PlacementRow {
    /// Returns the key of a row. With an empty `host`, it is the prefix of the service's rows.
    pub fn key(service: &str, host: &str) -> String {
        format!("{service}{KEY_SEPARATOR}{host}")
    }

    /// Returns the name of the host that has installed `service`. Its token's name is `SERVICE.HOST.SUFFIX`.
    pub fn host_name(&self, service: &str) -> Option<&str> {
        self.owner.rsplit_once('.')?.0.strip_prefix(service)?.strip_prefix('.')
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the fields are plain data")
    }

    /// Reads a row. One that is unreadable counts as not installed, and so expires.
    pub fn decode(row: &[u8]) -> PlacementRow {
        serde_json::from_slice(row).unwrap_or_default()
    }
}

/// A host that should run a service, and what it does run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Placement {
    /// The service.
    pub service: String,
    /// The address that the host's supervisor reports.
    pub host: String,
    /// Whether `registryctl install` has added it.
    pub installed: bool,
    /// Whether its copies are workers, which have no instances.
    pub worker: bool,
    /// The version that it runs, or else the one that it should run. It may be empty.
    pub version: String,
    /// The number of copies that it should run.
    pub copies: u32,
    /// The number of its ready copies of that version.
    pub ready: u32,
    /// Why it lacks ready copies of the right version. It is empty if it has them, and while a deploy has stopped
    /// them or the host is `unreported`.
    pub problem: String,
    /// Whether a new leader has yet to hear from the host, so that its copies are unknown. This ends within 8 s.
    #[serde(default)]
    pub unreported: bool,
    /// Whether it has stopped its copies in order to start new ones. Only the leader knows that.
    #[doc(hidden)]
    #[serde(skip)]
    pub is_between_copies: bool,
    /// How often its copies have exited and been started again in the last ten minutes.
    #[serde(default)]
    pub restarts: u32,
    /// Whether it still runs the `--before-deploy` of a deploy that was rolled back, which keeps the next from starting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub blocks_deploys: bool,
    /// Whether it runs a `--before-deploy`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_command: bool,
    /// How many hung copies its supervisor has replaced in the last 24 hours.
    #[serde(default, skip_serializing_if = "crate::json_only::is_default")]
    pub hung_copies: u32,
    /// Whether the host is drained, and its supervisor does not report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub off: bool,
    /// How its supervisor was set up, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digests: Option<Digests>,
}

/// Keyed digests of what a supervisor runs. Two hosts run the same if they have the same key and the same digests. The
/// registry does not have the key, so it cannot guess a variable's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digests {
    /// Identifies the key.
    pub key: u32,
    /// Covers the command, and the flags that should be the same on all hosts.
    pub flags: u32,
    /// Covers the names and values of the variables.
    pub variables: u32,
}

/// Returns the host of an instance's URL, which stands for its address if the instance names none. An IPv6 address
/// has no brackets.
pub fn host_of_url(url: &str) -> &str {
    let authority = url.split('/').nth(2).unwrap_or(url);
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => host,
        _ => authority,
    };
    host.trim_matches(['[', ']'])
}
