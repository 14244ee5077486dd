//! The configuration error, and the range checks that produce it.

use std::cmp::Ordering;
use std::fmt;
use std::time::Duration;

use super::yaml::Problem;

/// The number of characters of a value that a message quotes.
const QUOTE_CHARS_MAX: usize = 80;

/// The same limit for a word outside quotes, such as a file path.
const WORD_CHARS_MAX: usize = 200;

/// Maximum length of a message. The longest ordinary message lists all top-level keys.
const MESSAGE_CHARS_MAX: usize = 2000;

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

/// Keeps a message to one short line, whatever the values in it.
pub fn shorten(message: &str) -> String {
    let (mut short, mut length) = (String::new(), 0);
    let (mut in_quotes, mut is_escaped) = (false, false);
    for c in message.chars() {
        let is_quote = c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        in_quotes ^= is_quote;
        length = if is_quote || c == ' ' && !in_quotes { 0 } else { length + 1 };
        match length.cmp(&if in_quotes { QUOTE_CHARS_MAX } else { WORD_CHARS_MAX }) {
            Ordering::Less if flux_input::escape::is_unsafe(c) => short.extend(c.escape_default()),
            Ordering::Less => short.push(c),
            Ordering::Equal => short += "...",
            Ordering::Greater => {}
        }
    }
    short.chars().take(MESSAGE_CHARS_MAX).collect()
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
