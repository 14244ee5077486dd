//! A key with its value, and the limits that the client checks before it sends one.

use std::fmt;

use proto::registry::v1 as wire;

use crate::Error;

/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 1_024;

/// The maximum size of a key's value.
pub const VALUE_BYTES_MAX: usize = 512 << 10;

/// A key and its value. `Debug` omits the value, which may be a secret.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyEntry {
    /// The key.
    pub key: String,
    /// The value.
    pub value: Vec<u8>,
    /// The size of the value, also in a list without values.
    pub value_bytes: usize,
    /// A number that the registry only stores. Consul's clients use it.
    pub flags: u64,
    /// The store's revision that created the key.
    pub create_rev: u64,
    /// The store's revision that last changed it.
    pub mod_rev: u64,
    /// The session that holds the key as a lock.
    pub session: Option<String>,
    /// The holder's fencing number, or 0.
    pub fence: u64,
}

impl KeyEntry {
    pub(super) fn new(entry: wire::KeyEntry) -> KeyEntry {
        let wire::KeyEntry { key, value, value_bytes, flags, create_rev, mod_rev, session, fence, .. } =
            entry;
        let session = Some(session).filter(|id| !id.is_empty());
        KeyEntry { key, value, value_bytes: value_bytes as usize, flags, create_rev, mod_rev, session, fence }
    }
}

impl fmt::Debug for KeyEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyEntry")
            .field("key", &self.key)
            .field("value_bytes", &self.value_bytes)
            .field("mod_rev", &self.mod_rev)
            .field("fence", &self.fence)
            .finish_non_exhaustive()
    }
}

/// Checks that `key` has 1 to [`KEY_BYTES_MAX`] bytes and no control character.
pub fn check_key(key: &str) -> Result<(), Error> {
    Err(Error::invalid(match key.len() {
        0 => "the key is empty".to_owned(),
        bytes if bytes > KEY_BYTES_MAX => {
            format!("the key has {bytes} bytes, and the limit is {KEY_BYTES_MAX}")
        }
        _ if key.contains(char::is_control) => format!("the key {key:?} has a control character"),
        _ => return Ok(()),
    }))
}

/// A much larger value would reach the transport's limit first, whose error does not name this one.
pub(super) fn check(key: &str, value: &[u8]) -> Result<(), Error> {
    check_key(key)?;
    match value.len() {
        ..=VALUE_BYTES_MAX => Ok(()),
        bytes => Err(Error::invalid(format!(
            "the value has {bytes} bytes, and the limit is {VALUE_BYTES_MAX} (512 KiB)"
        ))),
    }
}
