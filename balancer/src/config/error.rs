//! The configuration error, and the range checks that produce it.

use std::fmt;
use std::time::Duration;

/// An invalid or unreadable configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read {path}: {reason}")]
    Read {
        /// The path of the file.
        path: String,
        /// The I/O error.
        reason: String,
    },
    /// The file has a syntax error, an unknown key or an invalid value.
    #[error("{path}:{place}{message}")]
    Parse {
        /// The path of the file.
        path: String,
        /// `line:column: `, or empty.
        place: String,
        /// The problem, with a suggestion where possible.
        message: String,
    },
    /// A value is out of range or conflicts with another.
    #[error("{0}")]
    Value(String),
}

pub fn positive(key: &str, value: Duration) -> Result<Duration, Error> {
    match value.is_zero() {
        true => Err(Error::Value(format!("{key} must be longer than 0"))),
        false => Ok(value),
    }
}

pub fn within<T: PartialOrd + fmt::Display>(key: &str, value: T, min: T, max: T) -> Result<T, Error> {
    if value < min || value > max {
        return Err(Error::Value(format!("{key} must be from {min} to {max}, not {value}")));
    }
    Ok(value)
}
