//! The commands of the key store.

use serde::{Deserialize, Serialize};

use super::{Key, SessionId, SessionSpec, Timer, Value};

/// A change to the key store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// Applies all operations at one revision, or none. Each sees the effect of those before it.
    Txn {
        /// The operations.
        ops: Vec<Op>,
        /// The size beyond which the store must not grow. It is in the command because the nodes' settings can differ.
        bytes_max: u64,
    },
    /// Starts a session. The outcome of a retry has the id of the first attempt.
    CreateSession {
        /// A new id.
        id: SessionId,
        /// The session's settings.
        spec: SessionSpec,
    },
    /// Ends a session, and releases or deletes its keys.
    EndSession {
        /// The session.
        id: SessionId,
        /// Whether the client has stopped using its locks. Otherwise those of a native session are delayed for its TTL.
        by_holder: bool,
        /// Whether the caller may end the sessions of other identities.
        any_owner: bool,
        /// The least lock delay of the session's keys.
        delay_ms: u32,
    },
    /// Acquires a key. It changes nothing if the session already holds the key or waits for it.
    Lock {
        /// The key.
        key: Key,
        /// The value that the key gets on acquisition. A session that deletes its keys leaves an existing value alone.
        value: Value,
        /// The session.
        session: SessionId,
        /// Whether to wait in the key's queue. The command that frees a key gives it to the first waiter.
        queue: bool,
        /// As in a transaction.
        bytes_max: u64,
    },
    /// Leaves a key's queue, or frees the key without a lock delay.
    Unlock {
        /// The key.
        key: Key,
        /// The session.
        session: SessionId,
    },
    /// Ends the timers that have run out on the leader.
    Expire {
        /// The term of that leader.
        term: u64,
        /// The timers.
        timers: Vec<Timer>,
    },
    /// Ends the wait after a rebuild or a recovery.
    EndWait,
    /// Continues the revisions of another cluster. Unless keys are held here, it also waits for that cluster's sessions.
    Resume {
        /// The last known revision of its store.
        revision: u64,
        /// The longest lifetime of its sessions.
        lifetime_ms: u32,
        /// The Unix time, which is above any revision that it can have reached.
        now_us: u64,
    },
    /// Stores a part of a large command. See [`KeyCommand::split`].
    Stage {
        /// Identifies this attempt to send the command.
        upload: u64,
        /// The position of the part.
        index: u32,
        /// The part.
        bytes: Value,
    },
    /// Applies a staged command.
    Commit {
        /// As in the parts.
        upload: u64,
        /// The digest of the command.
        digest: u64,
    },
    /// Ends the lock delay of one key.
    EndDelay {
        /// The key.
        key: Key,
    },
    /// Records the time that timers have left, so that the next leader need not start them again. It takes no revision.
    SetRemaining {
        /// The term of the leader that measured the times.
        term: u64,
        /// The timers, each with its time in milliseconds. `None` removes the record.
        timers: Vec<(Timer, Option<u32>)>,
    },
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    /// The key, or the prefix if [`Action::is_prefix`].
    pub key: Key,
    /// What to do with it.
    pub action: Action,
}

/// What an operation does. A write that leaves a key as it is takes no revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Reads the key.
    Get {
        /// Whether a missing key fails the transaction.
        required: bool,
    },
    /// Reads the keys with the prefix.
    List,
    /// Requires this `mod_rev`. 0 requires that the key does not exist.
    CheckRevision(u64),
    /// Requires that this session holds the key.
    CheckSession(SessionId),
    /// Requires that the key is held with this fencing number.
    CheckFence(u64),
    /// Writes the key, which keeps its holder.
    Put {
        /// The new value.
        value: Value,
        /// The new flags.
        flags: u64,
        /// If set, the required `mod_rev`. 0 requires that the key does not exist.
        expected: Option<u64>,
    },
    /// Deletes the key. If a native session holds it, that session ends, and its keys are delayed for its TTL.
    Delete {
        /// If set and the key exists, the required `mod_rev`.
        expected: Option<u64>,
    },
    /// Deletes the keys with the prefix, in the same way.
    DeletePrefix,
    /// Acquires and writes the key. The holder may repeat it.
    Acquire {
        /// The new value.
        value: Value,
        /// The new flags.
        flags: u64,
        /// The new holder.
        session: SessionId,
    },
    /// Releases and writes the key, without a lock delay. It fails for a native session, whose client would not notice.
    Release {
        /// The new value.
        value: Value,
        /// The new flags.
        flags: u64,
        /// The holder.
        session: SessionId,
    },
    /// Makes the key as a backup has it, unless it is held.
    Restore {
        /// The saved value. `None` deletes the key.
        value: Option<Value>,
        /// The saved flags.
        flags: u64,
        /// Whether an existing key is changed.
        replace: bool,
    },
}

impl KeyCommand {
    /// Returns the name of the command in logs.
    pub fn name(&self) -> &'static str {
        match self {
            KeyCommand::Txn { .. } => "write_keys",
            KeyCommand::CreateSession { .. } => "create_session",
            KeyCommand::EndSession { .. } => "end_session",
            KeyCommand::Lock { .. } => "lock",
            KeyCommand::Unlock { .. } => "unlock",
            KeyCommand::Expire { .. } => "expire_sessions",
            KeyCommand::EndWait => "end_lock_wait",
            KeyCommand::Resume { .. } => "resume_keys",
            KeyCommand::Stage { .. } => "stage_keys",
            KeyCommand::Commit { .. } => "commit_keys",
            KeyCommand::EndDelay { .. } => "end_lock_delay",
            KeyCommand::SetRemaining { .. } => "set_remaining_times",
        }
    }
}

impl Op {
    /// Creates an operation.
    pub fn new(key: impl Into<Key>, action: Action) -> Op {
        Op { key: key.into(), action }
    }

    /// Returns the length of the key and the value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.action.value().map_or(0, |value| value.len())
    }
}

impl Action {
    /// Returns whether the action can change a key.
    pub fn is_write(&self) -> bool {
        use Action::{CheckFence, CheckRevision, CheckSession, Get, List};
        !matches!(self, Get { .. } | List | CheckRevision(_) | CheckSession(_) | CheckFence(_))
    }

    /// Returns whether the action covers all keys with a prefix.
    pub fn is_prefix(&self) -> bool {
        matches!(self, Action::List | Action::DeletePrefix)
    }

    /// Returns the value that the action writes.
    pub fn value(&self) -> Option<&Value> {
        match self {
            Action::Put { value, .. } | Action::Acquire { value, .. } | Action::Release { value, .. } => {
                Some(value)
            }
            Action::Restore { value, .. } => value.as_ref(),
            _ => None,
        }
    }

    /// Returns the session that the action names.
    pub fn session(&self) -> Option<&SessionId> {
        match self {
            Action::CheckSession(session)
            | Action::Acquire { session, .. }
            | Action::Release { session, .. } => Some(session),
            _ => None,
        }
    }

    /// Returns the name of the action in logs.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Get { .. } => "get",
            Action::List => "list",
            Action::CheckRevision(_) => "check_revision",
            Action::CheckSession(_) => "check_session",
            Action::CheckFence(_) => "check_fence",
            Action::Put { .. } => "put",
            Action::Delete { .. } => "delete",
            Action::DeletePrefix => "delete_prefix",
            Action::Acquire { .. } => "acquire",
            Action::Release { .. } => "release",
            Action::Restore { .. } => "restore",
        }
    }
}
