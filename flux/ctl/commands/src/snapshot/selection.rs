//! The records that `--only` selects.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;
use flux_records::{KEY_SEPARATOR, Table};

use super::record::HOST;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    Instances,
    Settings,
    Shares,
    Routes,
    Versions,
    Pauses,
    Placements,
    Certificates,
    Hosts,
    Tokens,
    Keys,
}

impl Kind {
    /// Returns the kind of a row, and the name by which it is selected.
    pub fn of_row(table: Table, key: &str) -> (Kind, &str) {
        let service = table.service_of(key).unwrap_or_default();
        match table {
            Table::Routes => (Kind::Routes, service),
            Table::Claims => (Kind::Routes, key.split(KEY_SEPARATOR).nth(1).unwrap_or_default()),
            Table::Deploys => (Kind::Versions, service),
            Table::Pauses => (Kind::Pauses, service),
            Table::Orders => (Kind::Instances, service),
            Table::Placements | Table::Jobs => (Kind::Placements, service),
            Table::Certificates => (Kind::Certificates, key.split('/').nth(1).unwrap_or_default()),
            Table::Hosts => (Kind::Hosts, key.strip_prefix(HOST).unwrap_or_default()),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no kind is hidden").get_name())
    }
}

/// One value of `--only`.
#[derive(Clone, Debug)]
pub(super) struct Selector {
    pub kind: Kind,
    pub name: String,
    pub is_prefix: bool,
}

impl Selector {
    pub fn matches(&self, kind: Kind, name: &str) -> bool {
        kind == self.kind && if self.is_prefix { name.starts_with(&self.name) } else { name == self.name }
    }
}

impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Selector, String> {
        let (word, name) = text.split_once(':').unwrap_or((text, "*"));
        let kind = Kind::from_str(word, true).or_else(|_| Kind::from_str(&format!("{word}s"), true));
        let kind = kind.map_err(|_| {
            let kinds: Vec<String> = Kind::value_variants().iter().map(Kind::to_string).collect();
            format!("the kind must be one of {}; repeat --only for several", kinds.join(", "))
        })?;
        // An unset variable in a script must not select everything.
        if name.is_empty() {
            return Err(format!("the name after the colon is empty; to select all {kind}, omit the colon"));
        }
        let is_prefix = name.ends_with(['*', '/']);
        Ok(Selector { kind, name: name.strip_suffix('*').unwrap_or(name).to_owned(), is_prefix })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.name.as_str(), self.is_prefix) {
            ("", _) => write!(f, "{}", self.kind),
            (name, true) => write!(f, "{} whose names start with {name}", self.kind),
            (name, false) => write!(f, "{} of {name}", self.kind),
        }
    }
}
