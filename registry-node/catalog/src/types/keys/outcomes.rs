//! The results of the key store's commands, and the changes that watchers see.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Entry, Key, Meta, Session, SessionId, Timer};

/// Maximum number of sessions.
pub const SESSIONS_MAX: usize = 16_384;
/// Maximum number of waiters in the queues of all keys.
pub const WAITERS_MAX: usize = 16_384;
/// Maximum number of keys that one transaction deletes. A node must apply it well within the election timeout.
pub const DELETED_KEYS_MAX: usize = 32_768;

/// The result of a command, and the store's revision after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyOutcome {
    /// The store's revision.
    pub revision: u64,
    /// The result.
    pub result: KeyResult,
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyResult {
    /// The transaction was applied, with one result for each operation.
    Done(Vec<OpResult>),
    /// The operations at these indexes failed, and nothing has changed.
    Failed(Vec<(u32, Failure)>),
    /// The command has changed nothing.
    Refused(KeyRefusal),
    /// The session has started.
    Session(Arc<Session>),
    /// The session holds the key.
    Locked {
        /// The fencing number.
        fence: u64,
    },
    /// The session waits for the key.
    Queued,
    /// The session, lock or timer is over.
    Ended {
        /// False if it did not exist.
        found: bool,
    },
    /// The part is stored.
    Staged,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpResult {
    /// The keys that were read.
    Entries(Vec<Arc<Entry>>),
    /// The key after a write or a check.
    Meta(Meta),
    /// The number of deleted keys.
    Deleted(u64),
    /// The key is missing as a check requires, or a restore has skipped it.
    None,
}

/// Why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The key does not exist.
    #[error("the key does not exist")]
    NotFound,
    /// The key has another `mod_rev`.
    #[error("the key's revision is {current}")]
    Revision {
        /// The `mod_rev`, or 0 if the key does not exist.
        current: u64,
    },
    /// Another session holds the key.
    #[error("the session {session} holds the key")]
    Held {
        /// The holder.
        session: SessionId,
    },
    /// The key is not held by this session, or with this fencing number.
    #[error("the key has another holder, or none")]
    NotHolder {
        /// The holder.
        session: Option<SessionId>,
    },
    /// The key is in a lock delay.
    #[error(
        "the key cannot be acquired until the lock delay or --min-hold of its last holder ends; if that holder has \
         stopped, an administrator can run `registryctl kv end-wait KEY`"
    )]
    LockDelay,
    /// The sessions of a lost cluster may still be in use.
    #[error(
        "no lock is granted until the sessions from before the rebuild or recovery have run out; if their holders have \
         stopped, run `registryctl kv end-wait`"
    )]
    RecoveryWait,
    /// The session does not exist.
    #[error("the session does not exist, or has ended")]
    NoSession,
    /// Another identity has created the session.
    #[error("the session belongs to another token")]
    NotOwner,
}

/// Why a whole command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyRefusal {
    /// The store would grow beyond its limit.
    #[error(
        "the key store is full: its limit is {bytes_max} bytes; delete keys, or raise --key-store-bytes-max on every node"
    )]
    StoreFull {
        /// The limit.
        bytes_max: u64,
    },
    /// See [`SESSIONS_MAX`].
    #[error("the limit of {} sessions is reached; end unused sessions", SESSIONS_MAX)]
    TooManySessions,
    /// See [`WAITERS_MAX`].
    #[error("the limit of {} waiters for locks is reached; try again later", WAITERS_MAX)]
    TooManyWaiters,
    /// The results of the transaction's reads are too large.
    #[error(
        "the transaction reads more than its limit of {bytes_max} bytes; read the keys in separate calls"
    )]
    ReadTooLarge {
        /// The limit.
        bytes_max: u64,
    },
    /// Another session has the id.
    #[error("another session has this id; try again")]
    SessionExists,
    /// A check of the new session is critical or does not exist.
    #[error("the check {check:?} is critical or does not exist")]
    CheckFailing {
        /// The check's id.
        check: String,
    },
    /// Another identity has created the session.
    #[error("the session belongs to another token")]
    NotOwner,
    /// Parts of a large command are missing. It can be sent again with the same sequence number.
    #[error("too many large writes are in progress; try again")]
    UploadLost,
    /// See [`DELETED_KEYS_MAX`].
    #[error("one call deletes at most {} keys; delete longer prefixes in separate calls", DELETED_KEYS_MAX)]
    TooManyDeletions,
}

/// The changes of one revision of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyBatch {
    /// The revision.
    pub revision: u64,
    /// One event for each changed key, in key order.
    pub events: Vec<KeyEvent>,
    /// The new timers, with their lengths.
    pub started: Vec<(Timer, Duration)>,
    /// The timers that are over. Every ended session is listed, also one without a TTL.
    pub ended: Vec<Timer>,
    /// Whether earlier revisions may be those of another cluster, so that no watch can resume from them.
    pub reset: bool,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEvent {
    /// The key.
    pub key: Key,
    /// The key after the change, or `None` if it was deleted.
    pub entry: Option<Arc<Entry>>,
    /// The key before the change.
    pub previous: Option<Arc<Entry>>,
}
