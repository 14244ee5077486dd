//! How long a version stays on standby after a deploy that does not say so itself.

use std::time::Duration;

/// The metadata key under which an instance has the `--standby` that its supervisor was given.
pub const STANDBY_KEY: &str = "flux-standby";

/// Returns the value of [`STANDBY_KEY`].
pub fn label(standby: Duration) -> String {
    humantime::format_duration(standby).to_string()
}

/// Reads the value of [`STANDBY_KEY`].
pub fn from_label(label: &str) -> Option<Duration> {
    humantime::parse_duration(label).ok()
}
