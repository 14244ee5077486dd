//! How long requests wait for a copy that is coming. Supervisors, balancers and the SDK's callers apply the same rule.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::SUPERVISOR_KEY;

/// The metadata key under which an instance has the `--wait-time` that its supervisor was given.
pub const WAIT_TIME_KEY: &str = "flux-wait-time";

/// The metadata key of a copy that stops before its successor starts. The supervisor adds it just before the drain.
pub const REPLACED_KEY: &str = "flux-replaced";

/// The default of `--wait-time`.
pub const WAIT_TIME_DEFAULT: Duration = Duration::from_mins(2);

/// The limit of `--wait-time`.
pub const WAIT_TIME_MAX: Duration = Duration::from_hours(1);

/// The longest wait after a loss that no one has planned. A supervisor starts a copy again within 10 s.
const CRASH_WAIT: Duration = Duration::from_secs(15);

/// The part of the wait time that a drain leaves for the start of the successor.
const START_TIME: Duration = Duration::from_secs(30);

/// The time between two releases of requests that have waited. Connections that arrive together overflow the listen queue of
/// an instance, and Linux resets some of them.
const RELEASE_GAP: Duration = Duration::from_millis(1);

/// Returns when a request that has waited until `now` may continue, given the time of the `last` release.
pub fn next_release(last: Option<Instant>, now: Instant) -> Instant {
    last.map_or(now, |last| now.max(last + RELEASE_GAP))
}

/// What a supervisor's copy says about its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// How long requests wait after a planned replacement.
    pub wait_time: Duration,
    /// Whether the copy is about to stop for one.
    pub is_planned: bool,
}

impl Succession {
    /// Reads the metadata of an instance. Returns `None` if it has no supervisor, so that no other copy is coming.
    pub fn of(metadata: &BTreeMap<String, String>) -> Option<Succession> {
        let given = metadata.get(WAIT_TIME_KEY).and_then(|text| humantime::parse_duration(text).ok());
        metadata.contains_key(SUPERVISOR_KEY).then(|| Succession {
            wait_time: given.unwrap_or(WAIT_TIME_DEFAULT).min(WAIT_TIME_MAX),
            is_planned: metadata.contains_key(REPLACED_KEY),
        })
    }

    /// Returns how long requests wait after the loss of the copy.
    pub fn wait_after_loss(self) -> Duration {
        if self.is_planned { self.wait_time } else { self.wait_time.min(CRASH_WAIT) }
    }

    /// Returns the longest drain of the copy while new requests wait for its successor. It is 90 s by default.
    pub fn drain_limit(self) -> Duration {
        self.wait_time.max(WAIT_TIME_DEFAULT) - START_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_planned_replacement_has_the_whole_wait_time() {
        let times = |pairs: &[(&str, &str)]| {
            let metadata =
                pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            Succession::of(&metadata).map(|it| (it.wait_after_loss().as_secs(), it.drain_limit().as_secs()))
        };
        let (supervised, replaced) = ((SUPERVISOR_KEY, "run"), (REPLACED_KEY, "true"));
        assert_eq!(times(&[replaced]), None);
        assert_eq!(times(&[supervised]), Some((15, 90)));
        assert_eq!(times(&[supervised, replaced]), Some((120, 90)));
        assert_eq!(times(&[supervised, replaced, (WAIT_TIME_KEY, "10m")]), Some((600, 570)));
        assert_eq!(times(&[supervised, (WAIT_TIME_KEY, "0s")]), Some((0, 90)));
    }
}
