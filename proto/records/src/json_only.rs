//! Marks a field that the bincode format of its type lacks: `#[serde(default, with = "json_only")]`.
//!
//! bincode is positional. Releases up to 0.1.6 wrote rows of deploys in it, and nodes below feature level 11 use it for all
//! calls to the leader.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Writes the field to JSON. In bincode, it has no bytes.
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
