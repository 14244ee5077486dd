//! Parsers for the values of flags that several commands share.

use std::time::Duration;

/// The longest deadline, TTL or timeout that can be given.
const DURATION_MAX: Duration = Duration::from_hours(24);

/// The longest lifetime of a token or a certificate.
const LIFETIME_MAX: Duration = Duration::from_hours(36_500 * 24);

/// Parses the value of a flag that takes a duration.
pub fn duration(text: &str) -> Result<Duration, String> {
    match flux_input::duration::parse(text) {
        Ok(duration) if duration <= DURATION_MAX => Ok(duration),
        Ok(_) => Err("the limit is 24h".to_owned()),
        Err(error) => Err(format!("expected a number with a unit: {error}")),
    }
}

/// Parses the lifetime of a token or a certificate.
pub fn lifetime(text: &str) -> Result<Duration, String> {
    match flux_input::duration::parse_lifetime(text) {
        Ok(lifetime) if (Duration::from_secs(1)..=LIFETIME_MAX).contains(&lifetime) => Ok(lifetime),
        Ok(_) => Err("expected 1s to 36500d".to_owned()),
        Err(_) => Err("expected a number with a unit, such as 12h or 90d".to_owned()),
    }
}

/// Parses the value of a flag that is counted in seconds, from 1 to `MAX`. It may have a unit.
pub fn seconds<const MAX: u64>(text: &str) -> Result<u64, String> {
    match flux_input::duration::parse_in(text, Duration::from_secs(1)) {
        Ok(seconds) if (1..=MAX).contains(&seconds) => Ok(seconds),
        Ok(_) => Err(format!("expected 1 to {MAX} seconds")),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns whether `text` can name a host, a unit or a directory.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}
