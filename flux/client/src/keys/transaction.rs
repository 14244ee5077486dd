//! Builds and sends a transaction.

use std::fmt;

use proto::registry::v1 as wire;

use super::Keys;
use super::entry::{self, KeyEntry};
use crate::{Answer, Error};

/// The registry's limit for the keys and values of one transaction.
const BYTES_MAX: usize = 640 << 10;

/// Up to 128 operations that run in order at one revision. If a check fails, none takes effect. Created by
/// [`Keys::transaction`].
#[derive(Clone)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    keys: Keys,
    operations: Vec<wire::KeyOperation>,
}

/// One result for each operation of a [`Transaction`], or the checks that failed.
pub type TransactionOutcome = Result<Vec<OperationResult>, Vec<FailedCheck>>;

/// The result of one operation of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperationResult {
    /// What a get or a list found.
    pub entries: Vec<KeyEntry>,
    /// The key's revision after a put or a check.
    pub mod_rev: u64,
    /// The number of keys that were deleted.
    pub deleted: u64,
}

/// An operation that made a [`Transaction`] fail.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedCheck {
    /// The position of the operation, from 0.
    pub index: usize,
    /// The reason, for people.
    pub message: String,
    /// After [`Transaction::check_revision`], the key's revision, or 0 if it does not exist.
    pub current_revision: u64,
}

impl Keys {
    /// Starts a transaction without operations.
    pub fn transaction(&self) -> Transaction {
        Transaction { keys: self.clone(), operations: Vec::new() }
    }
}

impl Transaction {
    /// Requires that `key` has this [`KeyEntry::mod_rev`]. 0 requires that it does not exist.
    pub fn check_revision(self, key: &str, mod_rev: u64) -> Transaction {
        self.with("check_revision", key, |it| it.expected_revision = Some(mod_rev))
    }

    /// Requires that the lock `key` is still held with this [fencing number](crate::LockGuard::fence).
    pub fn check_fence(self, key: &str, fence: u64) -> Transaction {
        self.with("check_fence", key, |it| it.fence = fence)
    }

    /// Reads a key, if it exists.
    pub fn get(self, key: &str) -> Transaction {
        self.with("get", key, |_| {})
    }

    /// Reads the keys that start with `prefix`, which must not be empty.
    pub fn list(self, prefix: &str) -> Transaction {
        self.with("list", prefix, |_| {})
    }

    /// Writes a key with the flags 0.
    pub fn put(self, key: &str, value: impl Into<Vec<u8>>) -> Transaction {
        self.put_with_flags(key, value, 0)
    }

    /// Writes a key and its [`KeyEntry::flags`].
    pub fn put_with_flags(self, key: &str, value: impl Into<Vec<u8>>, flags: u64) -> Transaction {
        self.with("put", key, |it| (it.value, it.flags) = (value.into(), flags))
    }

    /// Like [`Transaction::put_with_flags`], but leaves a key alone if a session holds it. If that key differs, its
    /// [`OperationResult::mod_rev`] is 0.
    pub fn put_unless_held(self, key: &str, value: impl Into<Vec<u8>>, flags: u64) -> Transaction {
        self.with("put_unless_held", key, |it| (it.value, it.flags) = (value.into(), flags))
    }

    /// Deletes a key, if it exists.
    pub fn delete(self, key: &str) -> Transaction {
        self.with("delete", key, |_| {})
    }

    /// Deletes the keys that start with `prefix`, which must not be empty.
    pub fn delete_prefix(self, prefix: &str) -> Transaction {
        self.with("delete_prefix", prefix, |_| {})
    }

    /// Runs the operations. A failed check is not an [`Error`], so look at [`Answer::value`].
    pub async fn commit(self) -> Result<Answer<TransactionOutcome>, Error> {
        self.check()?;
        let mut request = wire::TransactRequest { operations: self.operations, ..Default::default() };
        (request.by, request.why) = self.keys.cause();
        let answer = self.keys.write(request, |it| (&mut it.client, &mut it.seq)).await?;
        Ok(Answer { revision: answer.value.revision, ..answer.map(outcome) })
    }

    fn check(&self) -> Result<(), Error> {
        self.operations.iter().try_for_each(|it| entry::check(&it.key, &it.value))?;
        match self.operations.iter().map(|it| it.key.len() + it.value.len()).sum::<usize>() {
            ..=BYTES_MAX => Ok(()),
            bytes => Err(Error::invalid(format!(
                "the transaction has {bytes} bytes of keys and values, and the limit is {BYTES_MAX} (640 KiB)"
            ))),
        }
    }

    fn with(mut self, action: &str, key: &str, fill: impl FnOnce(&mut wire::KeyOperation)) -> Transaction {
        let mut operation = wire::KeyOperation::default();
        (operation.action, operation.key) = (action.to_owned(), key.to_owned());
        fill(&mut operation);
        self.operations.push(operation);
        self
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.operations.iter().map(|it| (&it.action, &it.key))).finish()
    }
}

fn outcome(reply: wire::TransactResponse) -> TransactionOutcome {
    let result = |it: wire::KeyOperationResult| OperationResult {
        entries: it.entries.into_iter().map(KeyEntry::new).collect(),
        mod_rev: it.mod_rev,
        deleted: it.deleted,
    };
    let failure = |it: wire::KeyOperationFailure| FailedCheck {
        index: it.index as usize,
        message: it.message,
        current_revision: it.current_revision,
    };
    if reply.succeeded {
        Ok(reply.results.into_iter().map(result).collect())
    } else {
        Err(reply.failures.into_iter().map(failure).collect())
    }
}
