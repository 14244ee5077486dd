//! The encoding of the rows of the table `deploys`.
//!
//! A row is [`DEPLOYS_JSON`] and JSON, so the names of the fields are part of the format.

use flux_records::DEPLOYS_JSON;
use serde::{Serialize, de::DeserializeOwned};

use crate::migrate;

/// A row of the table `deploys` that this release cannot decode. It has the row's key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the record {0:?} of the deploys cannot be decoded: upgrade the registry, or restore it with `registryctl snapshot restore`"
)]
pub struct UnreadableRow(pub String);

/// Encodes a row.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    [vec![DEPLOYS_JSON], serde_json::to_vec(value).expect("the fields are plain data")].concat()
}

/// Decodes a row that any release has written.
pub fn decode<T: DeserializeOwned>(row: &[u8]) -> Option<T> {
    match row.strip_prefix(&[DEPLOYS_JSON]) {
        Some(json) => serde_json::from_slice(json).ok(),
        None => migrate::deploy_row(row),
    }
}
