//! The error type of consensus operations, and constructors that several modules share.

use tokio::sync::mpsc::error::TrySendError;

/// Why consensus could not do what was asked.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// This node cannot answer correctly now; nothing happened.
    #[error("this node is not ready: {why}")]
    NotReady {
        /// What it waits for.
        why: String,
    },
    /// No leader in time; nothing happened.
    #[error("the cluster has no leader")]
    NoLeader,
    /// No answer in time; it may have happened.
    #[error("the outcome is unknown: {why}")]
    Unknown {
        /// What went missing.
        why: String,
    },
    /// A queue is full; nothing happened.
    #[error("too many {what}")]
    Overloaded {
        /// Of what.
        what: String,
    },
    /// The disk of the leader, of the node that was asked, or of too many voters is nearly full; nothing happened.
    #[error("{why}")]
    DiskFull {
        /// Where, how full, and what to do.
        why: String,
    },
    /// It cannot be done as things are; nothing happened.
    #[error("refused: {why}")]
    Refused {
        /// What stands in the way.
        why: String,
    },
}

pub(super) fn stopped() -> Error {
    Error::Unknown { why: "the node stopped".into() }
}

pub(super) fn stopping() -> Error {
    Error::NotReady { why: "it is stopping".into() }
}

/// What a queue has not taken, and why.
pub(super) fn rejected_by_queue<T>(refused: TrySendError<T>, what: &str) -> (T, Error) {
    match refused {
        TrySendError::Full(one) => (one, Error::Overloaded { what: what.into() }),
        TrySendError::Closed(one) => (one, stopping()),
    }
}

/// What is said of a node whose id was removed.
pub(super) fn removed_id_message(id: u64, revision: u64) -> String {
    format!(
        "node {id} was removed at revision {revision}, and its id is spent: it may have voted for what a new node under \
         it would not know of. Use an id that no member ever had"
    )
}
