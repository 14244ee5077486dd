//! The key store: keys, sessions and locks. It has a revision of its own, which each change raises.
//!
//! | Module | Job |
//! |---|---|
//! | `limits` | Validates commands before they are proposed |
//! | `state`, `hashed_map` | The records, their indexes and their hash |
//! | `txn` | Works out what a transaction would do |
//! | `change` | Makes the changes of one revision, and hands freed keys to their waiters |
//! | `commands` | The effect of each command |
//! | `uploads` | Carries a large command through the log in parts |
//! | `items` | The store in a snapshot |

mod change;
mod commands;
mod hashed_map;
mod items;
mod limits;
mod state;
mod txn;
mod uploads;

pub use self::{
    limits::{
        ENTRY_OVERHEAD_BYTES, EXPIRE_MAX, KEY_BYTES_MAX, KeyError, LOCK_DELAY_MAX, LOCK_RESERVE_BYTES,
        LOCK_VALUE_BYTES_MAX, OPS_MAX, READ_BYTES_MAX, READ_BYTES_MAX_WRITING, STORE_BYTES_DEFAULT, TTL_MAX,
        TTL_MIN, TXN_BYTES_MAX, VALUE_BYTES_MAX, check_key, stores_only_locks, validate_ops,
    },
    state::Keys,
};
pub use crate::types::keys::{
    Entry, Key, Meta, Session, SessionId, SessionSpec, Timer, Value,
    commands::{Action, KeyCommand, Op},
    outcomes::{
        DELETED_KEYS_MAX, Failure, KeyBatch, KeyEvent, KeyOutcome, KeyRefusal, KeyResult, OpResult,
        SESSIONS_MAX, WAITERS_MAX,
    },
};
