//! The error type of the registry's operations.

use flux_records::UnknownTable;
use registry_catalog::{Invalid, keys::KeyError};

use crate::consensus;

/// The reason that a call failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The node or the cluster cannot serve the call: not ready, no leader, overloaded and so on.
    #[error("{}", client_message(.0))]
    Consensus(consensus::Error),
    /// No such instance.
    #[error("instance {id} is not registered")]
    NotFound {
        /// The requested ID.
        id: String,
    },
    /// The precondition on the revision does not hold.
    #[error("the precondition does not hold: {}", match .current { Some(r) => format!("the instance is at revision {r}"), None => "the instance is not registered".into() })]
    Precondition {
        /// The record's `mod_rev`, if it is registered.
        current: Option<u64>,
    },
    /// A row of a table does not have the expected revision.
    #[error("the precondition does not hold: row {key:?} {}", match .current { 0 => "does not exist".into(), r => format!("is at revision {r}") })]
    RowChanged {
        /// The row's key.
        key: String,
        /// The row's `mod_rev`, or 0 if it does not exist.
        current: u64,
    },
    /// A key does not have the expected revision.
    #[error("the precondition does not hold: {why}")]
    KeyCondition {
        /// The key and its state.
        why: String,
    },
    /// No such session.
    #[error("session {id} has ended or never existed: create a new one")]
    NoSession {
        /// The requested ID.
        id: String,
    },
    /// The call names an incarnation that has been replaced.
    #[error("instance {id} has been registered again, at revision {current}")]
    Superseded {
        /// The instance.
        id: String,
        /// The incarnation that is registered.
        current: u64,
    },
    /// The sequence number is older than the client's deduplication window. The request may have been applied once.
    #[error("the client's sequence number is too old to deduplicate the request")]
    StaleSequence,
    /// The routes cannot be changed as requested.
    #[error("{why}")]
    RoutesRefused {
        /// One of [`flux_records::route_refusal`].
        cause: &'static str,
        /// Names the route and the remedy.
        why: String,
    },
    /// No balancer is connected that could take part in a deploy or restart.
    #[error("{why}")]
    LostBalancers {
        /// Names the balancers and the remedy.
        why: String,
    },
    /// The request is invalid.
    #[error("{field}: {why}")]
    Invalid {
        /// The name of the invalid field.
        field: String,
        /// The problem and its remedy.
        why: String,
    },
    /// The requested revision has been compacted.
    #[error("revision {asked} is compacted: the oldest revision on this node is {oldest}")]
    Compacted {
        /// The requested revision.
        asked: u64,
        /// The oldest available revision.
        oldest: u64,
    },
    /// The operation is not supported.
    #[error("{what} is not supported")]
    Unsupported {
        /// The name of the operation.
        what: String,
    },
    /// The cluster has not reached the feature level that a call needs.
    #[error(
        "the cluster needs feature level {level} for {feature}: upgrade all nodes, and start or remove those that are stopped"
    )]
    NeedsLevel {
        /// The feature level.
        level: u32,
        /// What the call asks for.
        feature: &'static str,
    },
    /// The caller has no valid token.
    #[error("{why}")]
    Unauthenticated {
        /// The problem and its remedy.
        why: String,
    },
    /// The caller's grants do not allow the call.
    #[error("{why}")]
    PermissionDenied {
        /// Names the missing grant.
        why: String,
    },
}

impl Error {
    /// Returns what tells this refusal from others with the same code, if clients act on that.
    pub fn cause(&self) -> Option<&'static str> {
        if let Self::RoutesRefused { cause, .. } = self { Some(cause) } else { None }
    }

    /// A stable name: `reason` of ErrorInfo, `code` of problem+json.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Consensus(consensus::Error::NotReady { .. }) => "NOT_READY",
            Self::Consensus(consensus::Error::NoLeader) => "NO_LEADER",
            Self::Consensus(consensus::Error::Unknown { .. }) => "UNKNOWN_OUTCOME",
            Self::NotFound { .. } | Self::NoSession { .. } => "NOT_FOUND",
            Self::Precondition { .. } | Self::RowChanged { .. } | Self::KeyCondition { .. } => "PRECONDITION",
            Self::Superseded { .. } => "SUPERSEDED",
            Self::StaleSequence => "STALE_SEQUENCE",
            Self::RoutesRefused { .. } => "REFUSED",
            Self::LostBalancers { .. } => "LOST_BALANCERS",
            Self::Invalid { .. } => "INVALID",
            Self::Compacted { .. } => "COMPACTED",
            Self::Consensus(consensus::Error::Refused { .. }) => "REFUSED",
            Self::Consensus(consensus::Error::Overloaded { .. }) => "OVERLOADED",
            Self::Consensus(consensus::Error::DiskFull { .. }) => "DISK_FULL",
            Self::Unsupported { .. } | Self::NeedsLevel { .. } => "UNSUPPORTED",
            Self::Unauthenticated { .. } => "UNAUTHENTICATED",
            Self::PermissionDenied { .. } => "PERMISSION_DENIED",
        }
    }

    /// Whether the same call can succeed later.
    pub fn is_retryable(&self) -> bool {
        matches!(self, Self::Consensus(error) if !matches!(error, consensus::Error::Refused { .. }))
    }

    /// Whether it is certain that nothing changed.
    pub fn had_no_effect(&self) -> bool {
        !matches!(self, Self::Consensus(consensus::Error::Unknown { .. }) | Self::StaleSequence)
    }
}

impl From<consensus::Error> for Error {
    fn from(error: consensus::Error) -> Self {
        Self::Consensus(error)
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid { field: invalid.field.into(), why: invalid.why }
    }
}

impl From<KeyError> for Error {
    fn from(error: KeyError) -> Self {
        Invalid::from(error).into()
    }
}

impl From<UnknownTable> for Error {
    fn from(error: UnknownTable) -> Self {
        Invalid::from(error).into()
    }
}

/// Clients receive the reason for a refusal without the `refused:` prefix.
fn client_message(error: &consensus::Error) -> String {
    match error {
        consensus::Error::Refused { why } => why.clone(),
        other => other.to_string(),
    }
}
