//! The limits of the key store, and the validation of commands against them.

use std::time::Duration;

use super::{Action, KeyCommand, Op, SessionSpec};
use crate::{Invalid, check_label};

/// Maximum length of a key.
pub const KEY_BYTES_MAX: usize = 1_024;
/// Maximum length of a value, as in Consul.
pub const VALUE_BYTES_MAX: usize = 512 << 10;
/// Maximum length of the value of [`KeyCommand::Lock`].
pub const LOCK_VALUE_BYTES_MAX: usize = 4 << 10;
/// Maximum number of operations in a transaction, as in Consul.
pub const OPS_MAX: usize = 128;
/// Maximum length of a transaction's keys and values. In base64, they still fit a request of 1 MiB.
pub const TXN_BYTES_MAX: usize = 640 << 10;
/// Maximum size of the keys that a read-only transaction returns. gRPC clients accept 4 MiB by default.
pub const READ_BYTES_MAX: usize = 3 << 20;
/// The same for a transaction that writes, whose outcome every node keeps for a retry.
pub const READ_BYTES_MAX_WRITING: usize = 16 << 10;
/// The default limit of [`Keys::bytes`](super::Keys::bytes).
pub const STORE_BYTES_DEFAULT: u64 = 64 << 20;
/// How far locks may take the store beyond its limit. It is room for a lock with a short name for every session.
pub const LOCK_RESERVE_BYTES: u64 = 4 << 20;
/// What a key counts besides its name and value: about the memory that it takes.
pub const ENTRY_OVERHEAD_BYTES: usize = 192;
/// Maximum number of timers in one expiry, which must fit a proposal.
pub const EXPIRE_MAX: usize = 256;
/// The shortest TTL of a session.
pub const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest TTL of a session, and the longest lock delay of a native one.
pub const TTL_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The longest lock delay of a Consul session.
pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

const SESSION_ID_BYTES_MAX: usize = 64;
/// Maximum size of a session's checks and attributes.
const SESSION_BYTES_MAX: usize = 4 << 10;
/// JavaScript reads numbers exactly up to this one. The time in microseconds reaches it in 2255.
const REVISION_MAX: u64 = 1 << 53;
/// The flags with which Consul's clients mark the keys of a semaphore.
const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

/// Why a command must not be proposed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// A field is malformed or out of range.
    #[error("{0}")]
    Invalid(Invalid),
    /// A key, a value or the transaction is past its limit.
    #[error("{0}")]
    TooLarge(Invalid),
}

impl From<KeyError> for Invalid {
    fn from((KeyError::Invalid(invalid) | KeyError::TooLarge(invalid)): KeyError) -> Invalid {
        invalid
    }
}

/// Returns what a key counts towards the limits on size.
pub(super) fn size(key: &str, value: &[u8]) -> u64 {
    (key.len() + value.len() + ENTRY_OVERHEAD_BYTES) as u64
}

impl KeyCommand {
    /// Checks what does not depend on the store's contents.
    pub fn validate(&self) -> Result<(), KeyError> {
        match self {
            KeyCommand::Txn { ops, .. } => validate_ops(ops),
            KeyCommand::CreateSession { id, spec } => check_session(id).and(check_spec(spec)),
            KeyCommand::EndSession { id, delay_ms, .. } => {
                check_session(id).and(check_time("delay_ms", *delay_ms, Duration::ZERO, TTL_MAX))
            }
            KeyCommand::Lock { key, value, session, .. } => {
                check_key(key)?;
                check_session(session)?;
                check_size("value", value.len(), LOCK_VALUE_BYTES_MAX, "bytes")
            }
            KeyCommand::Unlock { key, session } => check_key(key).and(check_session(session)),
            KeyCommand::Expire { timers, .. } => check_size("timers", timers.len(), EXPIRE_MAX, "entries"),
            KeyCommand::SetRemaining { timers, .. } => {
                check_size("timers", timers.len(), EXPIRE_MAX, "entries")
            }
            KeyCommand::Resume { revision, .. } if *revision > REVISION_MAX => {
                Err(invalid("revision", format!("is {revision}; at most {REVISION_MAX} is allowed")))
            }
            KeyCommand::Resume { lifetime_ms, .. } => {
                check_time("lifetime", *lifetime_ms, Duration::ZERO, 2 * TTL_MAX)
            }
            KeyCommand::EndDelay { key } => check_key(key),
            KeyCommand::EndWait | KeyCommand::Stage { .. } | KeyCommand::Commit { .. } => Ok(()),
        }
    }
}

/// Checks the operations of a transaction.
pub fn validate_ops(ops: &[Op]) -> Result<(), KeyError> {
    check_size("transaction", ops.len(), OPS_MAX, "operations")?;
    for Op { key, action } in ops {
        if action.is_prefix() {
            check_text("prefix", key, KEY_BYTES_MAX)?;
        } else {
            check_key(key)?;
        }
        check_size("value", action.value().map_or(0, |value| value.len()), VALUE_BYTES_MAX, "bytes")?;
        action.session().map_or(Ok(()), |id| check_session(id))?;
    }
    check_size("transaction", ops.iter().map(Op::bytes).sum(), TXN_BYTES_MAX, "bytes of keys and values")
}

/// Returns whether a transaction may use [`LOCK_RESERVE_BYTES`]: all that it stores are locks with small values.
pub fn stores_only_locks(ops: &[Op]) -> bool {
    ops.iter().all(|op| match &op.action {
        Action::Acquire { value, .. }
        | Action::Release { value, .. }
        | Action::Put { value, flags: SEMAPHORE_FLAGS, expected: Some(_) } => {
            value.len() <= LOCK_VALUE_BYTES_MAX
        }
        other => other.value().is_none(),
    })
}

/// Checks a key: 1 to [`KEY_BYTES_MAX`] bytes without control characters.
pub fn check_key(key: &str) -> Result<(), KeyError> {
    if key.is_empty() {
        return Err(invalid("key", "is empty"));
    }
    check_text("key", key, KEY_BYTES_MAX)
}

fn check_session(id: &str) -> Result<(), KeyError> {
    check_text("session", id, SESSION_ID_BYTES_MAX).map_err(|error| KeyError::Invalid(error.into()))
}

fn check_spec(spec: &SessionSpec) -> Result<(), KeyError> {
    // `consul lock` names its session after its command, which may be a script of several lines.
    check_size("name", spec.name.len(), SESSION_BYTES_MAX, "bytes")?;
    check_label("node", &spec.node).map_err(KeyError::Invalid)?;
    if spec.ttl_ms > 0 {
        check_time("ttl_ms", spec.ttl_ms, TTL_MIN, TTL_MAX)?;
    } else if spec.native {
        return Err(invalid("ttl_ms", "is missing, so the session would never end; set a TTL"));
    }
    let delay_max = if spec.native { TTL_MAX } else { LOCK_DELAY_MAX };
    check_time("lock_delay_ms", spec.lock_delay_ms, Duration::ZERO, delay_max)?;
    let bytes = registry_envelope::encode(&(&spec.checks, &spec.attributes)).len();
    check_size("checks", bytes, SESSION_BYTES_MAX, "bytes")
}

fn check_text(field: &'static str, text: &str, max: usize) -> Result<(), KeyError> {
    check_size(field, text.len(), max, "bytes")?;
    if text.chars().any(char::is_control) {
        return Err(invalid(field, "contains a control character"));
    }
    Ok(())
}

fn check_size(field: &'static str, size: usize, max: usize, unit: &str) -> Result<(), KeyError> {
    if size <= max {
        return Ok(());
    }
    Err(KeyError::TooLarge(Invalid::new(field, format!("has {size} {unit}; the limit is {max}"))))
}

fn check_time(field: &'static str, ms: u32, min: Duration, max: Duration) -> Result<(), KeyError> {
    if (min..=max).contains(&Duration::from_millis(ms.into())) {
        return Ok(());
    }
    Err(invalid(
        field,
        format!("is {ms}; the allowed range is {} to {} ms", min.as_millis(), max.as_millis()),
    ))
}

fn invalid(field: &'static str, why: impl Into<String>) -> KeyError {
    KeyError::Invalid(Invalid::new(field, why))
}
