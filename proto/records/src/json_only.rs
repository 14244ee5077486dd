//! Marks a field of a deploy's row that the bincode format of those rows lacks:
//! `#[serde(default, deserialize_with = "json_only::deserialize")]`.
//!
//! Rows are written as JSON. Releases up to 0.1.6 also wrote bincode, which is positional and must still be read.

use serde::{Deserialize, Deserializer};

/// Reads the field from JSON. From bincode, it has its default.
pub fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    if from.is_human_readable() { T::deserialize(from) } else { Ok(T::default()) }
}

/// For `skip_serializing_if`. A row that does not use a later field then has the bytes that it had before that existed.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
