//! An error or warning about a place in a YAML file.

/// A position in the file. Both numbers start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The line.
    pub line: usize,
    /// The column, in characters.
    pub column: usize,
}

impl From<serde_saphyr::Location> for Location {
    fn from(at: serde_saphyr::Location) -> Location {
        Location { line: at.line() as usize, column: at.column() as usize }
    }
}

/// An error or a warning.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{message}")]
pub struct Problem {
    /// The position, unless the problem concerns the whole file.
    pub at: Option<Location>,
    /// The cause and its remedy.
    pub message: String,
}

impl Problem {
    /// Creates a problem at a known position.
    pub fn new(at: Location, message: impl Into<String>) -> Problem {
        Problem { at: Some(at), message: message.into() }
    }
}
