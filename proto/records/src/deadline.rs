//! How long a draining instance may keep its requests. Its supervisor and the balancers apply the same rule.

use std::time::Duration;

/// The metadata key under which an instance has the `--deadline` that its supervisor was given.
pub const DEADLINE_KEY: &str = "flux-deadline";

/// The deadline of an instance, if it has one of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DrainDeadline(pub Option<Duration>);

impl DrainDeadline {
    const DEFAULT: Duration = Duration::from_secs(30);
    /// A barrier waits no longer than this.
    const MAX: Duration = Duration::from_hours(24);
    /// The longest deadline that follows from a response timeout, or from a body that keeps moving.
    pub const EXTENDED_MAX: Duration = Duration::from_mins(10);

    /// Reads the value of [`DEADLINE_KEY`]. One that is not a duration gives the longest deadline, which cuts the least.
    pub fn from_label(label: Option<&str>) -> DrainDeadline {
        DrainDeadline(label.map(|text| humantime::parse_duration(text).unwrap_or(Self::MAX)))
    }

    /// Returns the value of [`DEADLINE_KEY`].
    pub fn label(self) -> Option<String> {
        self.0.map(|given| humantime::format_duration(given).to_string())
    }

    /// Returns the time that every request has.
    pub fn duration(self) -> Duration {
        self.0.unwrap_or(Self::DEFAULT).min(Self::MAX)
    }

    /// Returns the time of a request whose body has last moved `moved` after the start of the drain.
    pub fn of_moving(self, moved: Duration) -> Duration {
        self.of_pending(moved + Self::DEFAULT)
    }

    /// Returns the time of a request that still awaits its response head, and has `response_timeout` for that.
    pub fn of_pending(self, response_timeout: Duration) -> Duration {
        match self.0 {
            Some(_) => self.duration(),
            None => response_timeout.clamp(Self::DEFAULT, Self::EXTENDED_MAX),
        }
    }
}

/// Describes `count` requests that the balancers have cut in a drain. The text follows the subject of a sentence.
pub fn describe_cut(count: impl Into<u64>) -> String {
    let what = match count.into() {
        1 => "1 call or busy TCP connection".to_owned(),
        count => format!("{count} calls or busy TCP connections"),
    };
    format!("cut {what}; for more time, raise --deadline of `run` or `install`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_timeout_lengthens_only_the_default_deadline() {
        let cases = [(None, 0, 30), (None, 120, 120), (None, 3_600, 600), (Some("1m 5s"), 120, 65)];
        for (label, timeout, expected) in cases {
            let deadline = DrainDeadline::from_label(label);
            assert_eq!(deadline.of_pending(Duration::from_secs(timeout)).as_secs(), expected);
            assert_eq!(deadline.label().as_deref(), label);
        }
    }
}
