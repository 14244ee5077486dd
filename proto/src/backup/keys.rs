//! The key store in a backup, as the rows of a table. Numbers are little-endian.

use crate::registry::v1::TableRow;

/// The name of the table that holds the key store.
pub const KEYS_TABLE: &str = "keys";

/// The meaning of a row of [`KEYS_TABLE`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SavedKey<'a> {
    /// What a new cluster needs to continue the fencing numbers. It is the first row, and has the empty key.
    State {
        /// The store's revision.
        revision: u64,
        /// The longest lifetime of any session.
        lifetime_ms: u32,
    },
    /// A key. The row's value starts with the flags.
    Entry {
        /// The key.
        key: &'a str,
        /// The key's flags.
        flags: u64,
        /// The key's value.
        value: &'a [u8],
    },
}

impl<'a> SavedKey<'a> {
    /// Returns `None` if the row is malformed.
    pub fn read(row: &'a TableRow) -> Option<SavedKey<'a>> {
        let (number, rest) = row.value.split_first_chunk()?;
        let number = u64::from_le_bytes(*number);
        Some(match row.key.as_str() {
            "" => {
                SavedKey::State { revision: number, lifetime_ms: u32::from_le_bytes(rest.try_into().ok()?) }
            }
            key => SavedKey::Entry { key, flags: number, value: rest },
        })
    }

    /// Encodes the row.
    pub fn to_row(self) -> TableRow {
        let row = |key: &str, number: u64, rest: &[u8]| TableRow {
            key: key.to_owned(),
            value: [&number.to_le_bytes()[..], rest].concat(),
            ..TableRow::default()
        };
        match self {
            SavedKey::State { revision, lifetime_ms } => row("", revision, &lifetime_ms.to_le_bytes()),
            SavedKey::Entry { key, flags, value } => row(key, flags, value),
        }
    }
}
