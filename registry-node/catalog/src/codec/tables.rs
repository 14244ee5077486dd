//! The frozen version 5 encoding of writes to tables.

use serde::{Deserialize, Serialize};

use crate::types::rows::{RowChange, RowWrite};

#[derive(Serialize, Deserialize)]
pub struct RowWriteV5<'a> {
    key: &'a str,
    expected: Option<u64>,
    #[serde(borrow)]
    change: RowChangeV5<'a>,
}

#[derive(Serialize, Deserialize)]
enum RowChangeV5<'a> {
    Put(&'a [u8]),
    Delete,
    Keep,
}

impl<'a> From<&'a RowWrite> for RowWriteV5<'a> {
    fn from(write: &'a RowWrite) -> RowWriteV5<'a> {
        let change = match &write.change {
            RowChange::Put(value) => RowChangeV5::Put(value),
            RowChange::Delete => RowChangeV5::Delete,
            RowChange::Keep => RowChangeV5::Keep,
        };
        RowWriteV5 { key: &write.key, expected: write.expected, change }
    }
}

impl From<RowWriteV5<'_>> for RowWrite {
    fn from(write: RowWriteV5<'_>) -> RowWrite {
        let change = match write.change {
            RowChangeV5::Put(value) => RowChange::Put(value.into()),
            RowChangeV5::Delete => RowChange::Delete,
            RowChangeV5::Keep => RowChange::Keep,
        };
        RowWrite { key: write.key.into(), expected: write.expected, change }
    }
}
