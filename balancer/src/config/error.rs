//! The configuration error, and the range checks that produce it.

use std::fmt;
use std::time::Duration;

use flux_config::shorten;

use super::yaml::Problem;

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
    #[error("{path}:{place}{}", shorten(.message))]
    Parse {
        /// The path of the file.
        path: String,
        /// `line:column: `, or a space.
        place: String,
        /// The problem, with a suggestion where possible.
        message: String,
    },
    /// A value is out of range or conflicts with another.
    #[error("{}", shorten(.0))]
    Value(String),
}

impl Error {
    /// Reports `problem` in the file `path`.
    pub(super) fn in_file(path: &str, problem: Problem) -> Error {
        let place = problem.at.map_or(" ".to_owned(), |at| format!("{}:{}: ", at.line, at.column));
        Error::Parse { path: path.to_owned(), place, message: problem.message }
    }
}

pub fn positive(key: &str, value: Duration) -> Result<Duration, Error> {
    match value.is_zero() {
        true => Err(Error::Value(format!("{key} must be longer than 0"))),
        false => Ok(value),
    }
}

pub fn within<T: PartialOrd + fmt::Display>(key: &str, value: T, min: T, max: T) -> Result<T, Error> {
    // NaN is neither below nor above a limit.
    if !(&min..=&max).contains(&&value) {
        return Err(Error::Value(format!("{key} must be from {min} to {max}, not {value}")));
    }
    Ok(value)
}
