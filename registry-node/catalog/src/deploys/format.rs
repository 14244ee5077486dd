//! The encoding of the rows of the table `deploys`.
//!
//! A row is [`FORMAT`] and the bincode encoding of its struct. If it uses a field of feature level 5 or later, it is
//! [`DEPLOYS_JSON`] and JSON instead, so the names of the fields are part of the format.

use flux_records::DEPLOYS_JSON;
use registry_envelope as envelope;
use serde::{Serialize, de::DeserializeOwned};

use crate::LEVEL_5;

/// The first byte of a row in bincode.
const FORMAT: u8 = 1;

/// A row of the table `deploys` that this release cannot decode. It has the row's key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the record {0:?} of the deploys cannot be decoded: upgrade the registry, or restore it with `registryctl snapshot restore`"
)]
pub struct UnreadableRow(pub String);

/// Encodes a row for a cluster at feature level `level`, in the oldest format that holds it.
pub fn encode<T: Serialize + DeserializeOwned + PartialEq>(value: &T, level: u32) -> Vec<u8> {
    let row = [vec![FORMAT], envelope::encode(value)].concat();
    if level < LEVEL_5 || decode::<T>(&row, level).as_ref() == Some(value) {
        return row;
    }
    [vec![DEPLOYS_JSON], serde_json::to_vec(value).expect("the fields are plain data")].concat()
}

/// Decodes a row as every node of a cluster at feature level `level` does.
pub fn decode<T: DeserializeOwned>(row: &[u8], level: u32) -> Option<T> {
    match row.split_first()? {
        (&FORMAT, rest) => envelope::decode(rest).ok(),
        (&DEPLOYS_JSON, rest) if level >= LEVEL_5 => serde_json::from_slice(rest).ok(),
        _ => None,
    }
}
