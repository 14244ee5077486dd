//! Marks a field that feature level 5 adds to a type that older nodes read as bincode:
//! `#[serde(default, with = "level_5")]`.
//!
//! Bincode omits the field, and so stays as it was. JSON has it, and the nodes use JSON for such types from level 5 on.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Writes the field to JSON, and nothing to bincode.
pub fn serialize<T: Serialize, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
    if to.is_human_readable() { value.serialize(to) } else { to.serialize_unit() }
}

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
