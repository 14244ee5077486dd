//! The error type of consensus operations, and constructors that several modules share.

use tokio::sync::mpsc::error::TrySendError;

/// Why a consensus operation failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// This node cannot serve the request now. The request had no effect.
    #[error("this node is not ready: {why}")]
    NotReady {
        /// The condition that the node is waiting for.
        why: String,
    },
    /// No leader was available in time. The request had no effect.
    #[error("the cluster has no leader")]
    NoLeader,
    /// No response arrived in time. The request may have taken effect.
    #[error("the outcome is unknown: {why}")]
    Unknown {
        /// The cause.
        why: String,
    },
    /// A queue is full. The request had no effect.
    #[error("too many {what}")]
    Overloaded {
        /// A description of the queued items.
        what: String,
    },
    /// The disk of the leader, this node or too many voters is nearly full. The request had no effect.
    #[error("{why}")]
    DiskFull {
        /// The affected disk, its free space and the remedy.
        why: String,
    },
    /// The request is not allowed in the current state and had no effect.
    #[error("refused: {why}")]
    Refused {
        /// The reason.
        why: String,
    },
}

pub(super) fn stopped() -> Error {
    Error::Unknown { why: "the node stopped".into() }
}

pub(super) fn stopping() -> Error {
    Error::NotReady { why: "shutdown is in progress".into() }
}

/// Returns the item that a queue rejected, and the matching error.
pub(super) fn rejected_by_queue<T>(refused: TrySendError<T>, what: &str) -> (T, Error) {
    match refused {
        TrySendError::Full(one) => (one, Error::Overloaded { what: what.into() }),
        TrySendError::Closed(one) => (one, stopping()),
    }
}

/// Builds the error message for a node whose id was removed.
pub(super) fn removed_id_message(id: u64, revision: u64) -> String {
    format!(
        "node {id} was removed at revision {revision}, and its id cannot be reused, because a new node would not have the \
         old node's votes. Use an id that no member ever had"
    )
}
