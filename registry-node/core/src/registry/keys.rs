//! The calls for keys, sessions and locks, on any node. The native API and Consul's share them.

mod lock_list;
mod locks;
mod reads;
mod sessions;
mod uploads;
mod waits;
mod writes;

use failpoints::Bug;
use registry_catalog::{
    Invalid, Role,
    keys::{Keys, check_key},
};

pub(super) use self::uploads::Uploads;
pub use self::{
    lock_list::{ListedLock, LockList, LockState},
    locks::{Acquisition, LockRequest},
    reads::{KeyPage, KeyPageRequest},
    writes::Transacted,
};
use super::{Answer, Consistency, Core, Error, Registry};
use crate::access::Need;

const READ_ANY: Need<'static> = Need::Keys(Role::KeyRead, None);
const WRITE_ANY: Need<'static> = Need::Keys(Role::KeyWrite, None);

/// The result of a read of keys or sessions.
#[derive(Clone, Debug)]
pub struct KeyRead<T> {
    /// The store's revision.
    pub revision: u64,
    /// A revision after which `value` has not changed. It is the index of Consul's blocking queries.
    pub index: u64,
    /// What was read.
    pub value: T,
}

impl Registry {
    /// Returns whether the caller may read `key`. Records no denial.
    pub fn may_read_key(&self, key: &str) -> bool {
        self.identity().meets(Need::Keys(Role::KeyRead, Some(key)))
    }

    /// Fails unless the caller may send a batch of calls. Each of them still needs its own grant.
    pub fn authorize_key_batch(&self) -> Result<(), Error> {
        self.authorize("batch_keys", READ_ANY).map(drop)
    }

    fn authorize_key(&self, operation: &str, role: Role, key: &str) -> Result<&Core, Error> {
        check_key(key)?;
        Ok(self.authorize(operation, Need::Keys(role, Some(key)))?)
    }

    /// Also returns the parts of `prefix` that the caller may read. Fails if there is none.
    fn authorize_prefix<'a>(
        &'a self,
        operation: &str,
        prefix: &'a str,
    ) -> Result<(&'a Core, Vec<&'a str>), Error> {
        if !prefix.is_empty() {
            let invalid = |error| Error::Invalid { field: "prefix".into(), why: Invalid::from(error).why };
            check_key(prefix).map_err(invalid)?;
        }
        let parts = self.identity().grants().readable_prefixes(prefix);
        let need = Need::Keys(Role::KeyRead, Some(parts.first().copied().unwrap_or(prefix)));
        let core: &Core = self.authorize(operation, need)?;
        Ok((core, parts))
    }

    /// Waits until a local read of keys satisfies `consistency`.
    async fn fresh_keys(&self, core: &Core, operation: &str, consistency: Consistency) -> Result<(), Error> {
        core.fresh(if failpoints::is(Bug::StaleKeyRead) { Consistency::Stale } else { consistency }, 0)
            .await?;
        self.check_not_revoked(operation)
    }
}

impl Core {
    /// Runs a local query, which returns an index and a value.
    fn read_indexed<T>(&self, query: impl FnOnce(&Keys) -> (u64, T)) -> Answer<KeyRead<T>> {
        self.read(|catalog| {
            let (index, value) = query(catalog.keys());
            KeyRead { revision: catalog.keys().revision(), index, value }
        })
    }
}

/// Returns the error for an outcome that belongs to another command.
fn reused_sequence() -> Error {
    let why = "was used for another request of this client: use a new number for each request";
    Error::Invalid { field: "seq".into(), why: why.into() }
}
