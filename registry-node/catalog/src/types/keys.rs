//! The records of the key store. `commands` has the changes to them, and `outcomes` the results.
//!
//! The log and snapshots hold these types as they are, so their encoding is frozen. A new variant goes at the end, and a
//! new field needs a new type.

pub(crate) mod commands;
pub(crate) mod outcomes;

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::InstanceId;

/// A key, or a prefix of keys.
pub type Key = Arc<str>;
/// The id of a session, which the proposer chooses.
pub type SessionId = Arc<str>;

/// The bytes of a value. Cheap to clone. `Debug` prints only the length, because a value may be a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Value(Arc<[u8]>);

/// A stored key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The key.
    pub key: Key,
    /// The value, which may be empty.
    pub value: Value,
    /// The revisions and the holder.
    pub meta: Meta,
}

/// What the store keeps about a key besides its value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// A number for the client's own use.
    pub flags: u64,
    /// The revision that created the key.
    pub create_rev: u64,
    /// The revision that last changed the key.
    pub mod_rev: u64,
    /// Consul's count of acquisitions. A plain write resets it, so it cannot fence.
    pub lock_index: u64,
    /// The session that holds the key.
    pub session: Option<SessionId>,
    /// The fencing number: the revision at which `session` acquired the key. It is 0 without a holder.
    pub fence: u64,
}

/// The client's description of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionSpec {
    /// The display name. May be empty.
    pub name: String,
    /// The client's host, or its Consul node. May be empty.
    pub node: String,
    /// Whether the session comes from the native API, whose clients rely on their locks for a TTL after each renewal.
    pub native: bool,
    /// The TTL, or 0 if the session does not expire.
    pub ttl_ms: u32,
    /// How long the session's keys cannot be acquired after its end, unless a native client has ended it itself.
    pub lock_delay_ms: u32,
    /// Whether the end of the session deletes its keys. Otherwise they are released.
    pub delete_keys: bool,
    /// Instances and the ids of their checks. The session ends when one is critical or gone.
    pub checks: Vec<(InstanceId, String)>,
    /// Fields of Consul's API that the catalog only stores.
    pub attributes: Vec<(String, String)>,
}

/// A session, which can hold keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The id.
    pub id: SessionId,
    /// What the client has asked for.
    pub spec: SessionSpec,
    /// The identity that created the session. Empty if authentication was off.
    pub owner: String,
    /// The revision that created the session.
    pub create_rev: u64,
}

/// Something that ends after a time. The leader measures that time, and a new leader continues from the last record of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// The lifetime of a session.
    Session(SessionId),
    /// The lock delay of some keys.
    Delay {
        /// The revision that started it.
        revision: u64,
        /// Its length.
        ms: u32,
    },
    /// The wait after a rebuild or a recovery, with the revision that started it.
    Wait(u64),
}

impl SessionSpec {
    /// Returns whether freeing a held key deletes it. A native session spares a key that is older than its lock, or that
    /// has been written since.
    pub fn deletes(&self, key: &Meta) -> bool {
        self.delete_keys && (!self.native || (key.create_rev >= key.fence && key.mod_rev == key.create_rev))
    }

    /// Returns how long the session lasts without a renewal. Consul's clients expect twice the TTL.
    pub fn lifetime(&self) -> Option<Duration> {
        let ttl = Duration::from_millis(self.ttl_ms.into());
        (self.ttl_ms > 0).then_some(if self.native { ttl } else { 2 * ttl })
    }
}

impl Session {
    /// Returns whether `identity` may use the session. Without authentication, everyone may.
    pub fn belongs_to(&self, identity: &str) -> bool {
        self.owner.is_empty() || identity.is_empty() || self.owner == identity
    }
}

impl Deref for Value {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Value {
        Value(bytes.into())
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Value {
        Value(bytes.into())
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "<{} bytes>", self.len())
    }
}

/// The derived implementation would process one byte at a time.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
        <&[u8]>::deserialize(deserializer).map(Value::from)
    }
}
