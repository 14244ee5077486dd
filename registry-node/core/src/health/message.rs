//! The calls about checks that a node sends to the leader. Nodes of different versions exchange them, so a change to
//! their encoding needs a new feature level.

use registry_catalog::{Health, InstanceId, Record, clip_output};
use serde::{Deserialize, Serialize};

use crate::cause::Cause;

/// A call to the leader's check keeper. Each is safe to repeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CheckCall {
    /// Applies the result of a check.
    Report(Report),
    /// Restarts the TTLs and removal delays of an incarnation.
    Restart { id: InstanceId, reg_rev: u64 },
}

/// The result of one check of an incarnation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    pub id: InstanceId,
    pub reg_rev: u64,
    pub check: String,
    pub health: Health,
    pub output: String,
    pub cause: Cause,
}

impl Report {
    /// Creates a report, with as much of `output` as a check can store.
    pub fn new(record: &Record, check: &str, health: Health, output: &str, cause: Cause) -> Report {
        let (id, reg_rev) = (record.spec.id.clone(), record.reg_rev);
        Report { id, reg_rev, check: check.to_owned(), health, output: clip_output(output).to_owned(), cause }
    }
}
