//! The two log stores, with their names and directory formats.

use std::{fmt, str::FromStr};

/// Where a directory keeps its Raft log and metadata. Snapshots are always in sled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreKind {
    /// Everything is in sled.
    #[default]
    Sled,
    /// The log and the metadata are in an append-only journal, which writes faster.
    Journal,
}

impl StoreKind {
    /// All log stores.
    pub const ALL: [Self; 2] = [Self::Sled, Self::Journal];

    /// The value of `--log-store` that selects this store.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Journal => "journal",
        }
    }

    /// The format version of a directory with this store. An older binary refuses a newer format.
    pub const fn format(self) -> u32 {
        match self {
            Self::Sled => 4,
            Self::Journal => 3,
        }
    }
}

impl fmt::Display for StoreKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for StoreKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == name);
        kind.ok_or_else(|| format!("unknown log store {name:?}: expected sled or journal"))
    }
}
