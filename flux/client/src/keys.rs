//! The handle of the key store, and its reads and writes.

mod batch;
mod entry;
mod numbers;
mod polls;
mod transaction;
mod watch;

use std::sync::Arc;

use proto::registry::v1 as wire;
use tokio::time::Instant;

use self::batch::Batcher;
pub use self::entry::{KEY_BYTES_MAX, KeyEntry, VALUE_BYTES_MAX, check_key};
use self::numbers::Numbers;
use self::polls::PollPool;
pub use self::transaction::{FailedCheck, OperationResult, Transaction, TransactionOutcome};
pub use self::watch::{KeyChange, KeySelector, KeyUpdate, KeyWatch};
use crate::nodes::failover::Dispatcher;
use crate::nodes::transport::call::Call;
use crate::{Answer, Code, Error};

/// How often a list starts again because the node has dropped the revision of its first page.
const LIST_RESTARTS_MAX: u32 = 3;

/// The registry's key store. Created by [`Client::keys`](crate::Client::keys), and cheap to clone.
///
/// The store has its own revision, which these methods return in [`Answer::revision`]. Reads are linearizable. Writes
/// are repeated after a failure, and take effect at most once.
///
/// ```no_run
/// # use flux_client as flux;
/// # async fn example(client: flux::Client) -> Result<(), flux::Error> {
/// let keys = client.keys();
/// let revision = keys.put("config/web/colour", "blue").await?.value;
/// if keys.compare_and_set("config/web/colour", revision, "green").await?.value.is_none() {
///     println!("another client has changed the key");
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// Besides those of [`Client`](crate::Client): [`Code::InvalidArgument`] for a key, value or transaction above its
/// limit, and [`Code::Precondition`] if the store is full.
#[derive(Clone, Debug)]
pub struct Keys {
    pub(crate) shared: Arc<Shared>,
    why: Arc<str>,
    consistency: wire::Consistency,
}

/// What the key and lock calls of one client share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) polls: PollPool,
    numbers: Numbers,
    gets: Arc<Batcher<wire::GetKeyRequest>>,
    puts: Arc<Batcher<wire::PutKeyRequest>>,
}

impl Shared {
    pub(crate) fn new(dispatcher: &Arc<Dispatcher>) -> Shared {
        Shared {
            dispatcher: Arc::clone(dispatcher),
            polls: PollPool::new(Arc::clone(dispatcher)),
            numbers: Numbers::new(format!("{}.k", dispatcher.identity())),
            gets: Batcher::new(Arc::clone(dispatcher)),
            puts: Batcher::new(Arc::clone(dispatcher)),
        }
    }
}

impl Keys {
    pub(crate) fn new(shared: Arc<Shared>, why: Arc<str>) -> Keys {
        Keys { shared, why, consistency: wire::Consistency::Linearizable }
    }

    /// Returns a handle that reads the responding node's local state, which needs no leader. [`Answer::age`] indicates
    /// how stale a result may be. Transactions and watches are not affected.
    pub fn stale(&self) -> Keys {
        Keys { consistency: wire::Consistency::Stale, ..self.clone() }
    }

    /// Reads a key. Returns `None` if it does not exist.
    pub async fn get(&self, key: &str) -> Result<Answer<Option<KeyEntry>>, Error> {
        check_key(key)?;
        let mut request = wire::GetKeyRequest::default();
        (request.key, request.consistency) = (key.to_owned(), self.consistency.into());
        let answer = match self.consistency {
            // In a batch, it would wait with the reads that need a leader.
            wire::Consistency::Stale => self.shared.dispatcher.call(request).await?,
            _ => self.shared.gets.call(request, self.deadline()).await?,
        };
        Ok(Answer { revision: answer.value.revision, ..answer.map(|reply| reply.entry.map(KeyEntry::new)) })
    }

    /// Lists the keys that start with `prefix` and that the client may read, in byte order and at one revision.
    pub async fn list(&self, prefix: &str) -> Result<Answer<Vec<KeyEntry>>, Error> {
        self.read_pages(prefix, false).await
    }

    /// Like [`Keys::list`], but leaves each [`KeyEntry::value`] empty.
    pub async fn list_without_values(&self, prefix: &str) -> Result<Answer<Vec<KeyEntry>>, Error> {
        self.read_pages(prefix, true).await
    }

    /// Writes a key with the flags 0, and returns its [`KeyEntry::mod_rev`]. Writing the same value again changes nothing.
    pub async fn put(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<Answer<u64>, Error> {
        let (mut request, deadline) = (wire::PutKeyRequest::default(), self.deadline());
        (request.key, request.value) = (key.to_owned(), value.into());
        entry::check(key, &request.value)?;
        (request.by, request.why) = self.cause();
        let _number = self.shared.numbers.assign(&mut request.client, &mut request.seq, deadline).await?;
        let answer = self.shared.puts.call(request, deadline).await?;
        Ok(Answer { revision: answer.value.revision, ..answer.map(|reply| reply.mod_rev) })
    }

    /// Writes a key only if its [`KeyEntry::mod_rev`] is `expected`, where 0 means that it does not exist. Returns the
    /// new `mod_rev`, or `None` if the key has another revision.
    pub async fn compare_and_set(
        &self,
        key: &str,
        expected: u64,
        value: impl Into<Vec<u8>>,
    ) -> Result<Answer<Option<u64>>, Error> {
        let answer = self.transaction().check_revision(key, expected).put(key, value).commit().await?;
        Ok(answer.map(|outcome| Some(outcome.ok()?.pop()?.mod_rev)))
    }

    /// Deletes a key, and returns whether it existed. If the key is a lock, its holder loses it.
    pub async fn delete(&self, key: &str) -> Result<Answer<bool>, Error> {
        check_key(key)?;
        let request = wire::DeleteKeyRequest { key: key.to_owned(), ..Default::default() };
        Ok(self.send_delete(request).await?.map(|deleted| deleted > 0))
    }

    /// Deletes all keys that start with `prefix`, which must not be empty, and returns their number.
    pub async fn delete_prefix(&self, prefix: &str) -> Result<Answer<u64>, Error> {
        check_key(prefix)?;
        let request = wire::DeleteKeyRequest { prefix: prefix.to_owned(), ..Default::default() };
        self.send_delete(request).await
    }

    /// Deletes every key of the store, and returns their number.
    pub async fn delete_all(&self) -> Result<Answer<u64>, Error> {
        let request = wire::DeleteKeyRequest { all: true, ..Default::default() };
        self.send_delete(request).await
    }

    async fn send_delete(&self, mut request: wire::DeleteKeyRequest) -> Result<Answer<u64>, Error> {
        (request.by, request.why) = self.cause();
        let answer = self.write(request, |it| (&mut it.client, &mut it.seq)).await?;
        Ok(Answer { revision: answer.value.revision, ..answer.map(|reply| reply.deleted) })
    }

    async fn read_pages(&self, prefix: &str, keys_only: bool) -> Result<Answer<Vec<KeyEntry>>, Error> {
        let mut request = wire::ListKeysRequest::default();
        (request.prefix, request.keys_only) = (prefix.to_owned(), keys_only);
        (request.consistency, request.page_size) = (self.consistency.into(), 10_000);
        let (mut entries, mut restarts) = (Vec::new(), 0);
        loop {
            match self.shared.dispatcher.call(request.clone()).await {
                Ok(mut page) => {
                    entries.extend(page.value.entries.drain(..).map(KeyEntry::new));
                    if page.value.next_page_token.is_empty() {
                        return Ok(Answer { revision: page.value.revision, ..page.map(|_| entries) });
                    }
                    request.page_token = page.value.next_page_token;
                }
                Err(error) if error.code() == Code::Compacted && restarts < LIST_RESTARTS_MAX => {
                    restarts += 1;
                    entries.clear();
                    request.page_token.clear();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Sends a write with an idempotency key, for which `origin` returns the fields `client` and `seq`.
    pub(crate) async fn write<C: Call + prost::Message>(
        &self,
        mut request: C,
        origin: fn(&mut C) -> (&mut String, &mut u64),
    ) -> Result<Answer<C::Reply>, Error> {
        let ((client, seq), deadline) = (origin(&mut request), self.deadline());
        let _number = self.shared.numbers.assign(client, seq, deadline).await?;
        self.shared.dispatcher.upload_until(&request, request.encoded_len(), deadline).await
    }

    /// Returns the fields `by` and `why` of a write.
    pub(crate) fn cause(&self) -> (String, String) {
        (self.shared.dispatcher.name.clone(), self.why.to_string())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.shared.dispatcher.lengthen(self.shared.dispatcher.limit)
    }
}
