//! The commands that change the lineage of a catalog.

use serde::{Deserialize, Serialize};

/// A change to the [`Lineage`](crate::lineage::Lineage). The encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LineageCommand {
    /// Starts a leadership.
    Begin {
        /// A random number, which makes the leadership's id unique.
        random: u64,
    },
    /// Raises the rollback alarm, and leaves the revisions and the sessions of the lost history behind.
    RecordRollback {
        /// The leadership of the lost position. The command changes nothing if that precedes the last recorded
        /// rollback. `None` if the witness named only a revision, which counts unless the alarm is raised.
        leadership: Option<u64>,
        /// Names the node or the participant that holds the lost position.
        witness: String,
        /// The Unix time in microseconds, which later fencing numbers exceed.
        now_us: u64,
    },
    /// Ends the rollback alarm.
    ClearAlarm,
}

impl LineageCommand {
    /// Returns the command's name in the audit log.
    pub fn name(&self) -> &'static str {
        match self {
            LineageCommand::Begin { .. } => "begin_leadership",
            LineageCommand::RecordRollback { .. } => "record_rollback",
            LineageCommand::ClearAlarm => "clear_alarm",
        }
    }
}
