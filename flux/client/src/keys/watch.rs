//! Follows a key or a prefix: one read, and then long polls from its revision.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use proto::registry::v1 as wire;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::Keys;
use super::entry::{KeyEntry, check_key};
use super::polls::Poller;
use crate::log::warn;
use crate::nodes::backoff::{Backoff, should_log};
use crate::{Answer, Code, Error};

/// How long a poll waits over gRPC, whose pings detect a dead node. Long polls keep idle watches cheap.
const GRPC_WAIT_MS: u32 = 50_000;

/// How long a poll waits over REST, where only a missing response shows a dead node.
const REST_WAIT_MS: u32 = 2_000;

/// The minimum interval between polls that return nothing.
const POLL_GAP: Duration = Duration::from_millis(100);

const RETRY: Backoff = Backoff { base: Duration::from_millis(50), cap: Duration::from_secs(2) };

/// The keys that a [`KeyWatch`] follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySelector {
    text: String,
    is_prefix: bool,
}

impl KeySelector {
    /// Selects one key, which need not exist.
    pub fn key(key: impl Into<String>) -> KeySelector {
        KeySelector { text: key.into(), is_prefix: false }
    }

    /// Selects the keys that start with `prefix`. An empty prefix selects all that the client may read.
    pub fn prefix(prefix: impl Into<String>) -> KeySelector {
        KeySelector { text: prefix.into(), is_prefix: true }
    }
}

/// The changes that bring a copy of the watched keys to a revision. A transaction is never split between updates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUpdate {
    /// The cluster. Revisions of different clusters are not comparable.
    pub cluster_id: String,
    /// The store's revision after the changes.
    pub revision: u64,
    /// Whether `changes` lists all watched keys, and so replaces the copy.
    pub reset: bool,
    /// Oldest first, or in a reset in the order of the keys.
    pub changes: Vec<KeyChange>,
}

/// A write or a deletion of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyChange {
    /// The store's revision that made the change.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// `None` if the key was deleted.
    pub entry: Option<KeyEntry>,
}

impl KeyUpdate {
    /// Applies the changes to a copy of the watched keys.
    pub fn apply_to(self, copy: &mut BTreeMap<String, KeyEntry>) {
        if self.reset {
            copy.clear();
        }
        for change in self.changes {
            match change.entry {
                Some(entry) => copy.insert(change.key, entry),
                None => copy.remove(&change.key),
            };
        }
    }
}

/// A stream of changes to keys. Created by [`Keys::watch`]. Drop it to stop it.
///
/// Changes arrive in order and without gaps. After a failure, the watch resumes at its revision, on another node if
/// necessary. If the registry no longer has the missed changes, or was rolled back, the watch delivers a [reset](KeyUpdate::reset).
#[derive(Debug)]
pub struct KeyWatch {
    updates: mpsc::Receiver<Result<KeyUpdate, Error>>,
    outage: watch::Receiver<Option<Error>>,
    _task: AbortOnDropHandle<()>,
}

impl KeyWatch {
    /// Waits for the next update, also while the registry is unavailable. This method is cancel-safe.
    ///
    /// # Errors
    ///
    /// Only errors that are not retryable, such as an [access error](crate::Error::is_access_error). The watch keeps its revision,
    /// so the method can be called again.
    pub async fn next(&mut self) -> Result<KeyUpdate, Error> {
        let ended = || Err(Error::new(Code::Internal, "the runtime of the watch has shut down"));
        self.updates.recv().await.unwrap_or_else(ended)
    }

    /// Returns a receiver that holds the last error while the registry is unavailable, and otherwise `None`.
    pub fn outage(&self) -> watch::Receiver<Option<Error>> {
        self.outage.clone()
    }
}

impl Stream for KeyWatch {
    type Item = Result<KeyUpdate, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.updates.poll_recv(context)
    }
}

impl Keys {
    /// Follows keys. The first update is a reset with their current state.
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn watch(&self, selector: KeySelector) -> KeyWatch {
        self.begin_watch(selector, None)
    }

    /// Like [`Keys::watch`], but starts with the changes after the `revision` of an earlier read or update. An empty
    /// `cluster_id` stands for the current cluster. A revision does not name its history, so a rollback of the registry
    /// before the watch starts is noticed only while the store is behind `revision`.
    pub fn watch_after(&self, selector: KeySelector, cluster_id: &str, revision: u64) -> KeyWatch {
        self.begin_watch(selector, Some((cluster_id.to_owned(), revision)))
    }

    fn begin_watch(&self, selector: KeySelector, position: Option<(String, u64)>) -> KeyWatch {
        // A stale reset could take the watch backwards.
        let keys = Keys { consistency: wire::Consistency::Linearizable, ..self.clone() };
        self.shared.dispatcher.start_member_refresh();
        let reader =
            Reader { keys, poller: self.shared.polls.reserve(), selector, position, history: String::new() };
        let ((sender, updates), (errors, outage)) = (mpsc::channel(1), watch::channel(None));
        KeyWatch { updates, outage, _task: AbortOnDropHandle::new(tokio::spawn(reader.run(sender, errors))) }
    }
}

struct Reader {
    keys: Keys,
    poller: Arc<Poller>,
    selector: KeySelector,
    /// The cluster id and the revision of the last update.
    position: Option<(String, u64)>,
    /// The history position of that revision.
    history: String,
}

impl Reader {
    async fn run(
        mut self,
        updates: mpsc::Sender<Result<KeyUpdate, Error>>,
        outage: watch::Sender<Option<Error>>,
    ) {
        let (mut failures, mut rng) = (0u32, fastrand::Rng::new());
        // A slow receiver delays the next poll.
        while let Ok(slot) = updates.reserve().await {
            let next = Instant::now() + POLL_GAP;
            // A poll after a failure does not wait, so that the end of an outage shows at once.
            match self.read(failures == 0).await {
                Ok(update) => {
                    failures = 0;
                    outage.send_if_modified(|last| last.take().is_some());
                    self.position = Some((update.cluster_id.clone(), update.revision));
                    if update.reset || !update.changes.is_empty() {
                        slot.send(Ok(update));
                    } else {
                        sleep_until(next).await;
                    }
                }
                // A long poll can spend its whole timeout on one dead node. The next poll tries the others.
                Err(error)
                    if failures == 0
                        && self.position.is_some()
                        && matches!(error.code(), Code::Unavailable | Code::Timeout) =>
                {
                    failures = 1;
                    sleep(RETRY.wait(failures, &mut rng)).await;
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    if error.is_retryable() || error.code() == Code::Compacted {
                        if should_log(failures) {
                            warn!(key = %self.selector.text, %error, failures, "key watch interrupted");
                        }
                        outage.send_replace(Some(error));
                    } else {
                        slot.send(Err(error));
                    }
                    sleep(RETRY.wait(failures, &mut rng)).await;
                }
            }
        }
    }

    async fn read(&mut self, waits: bool) -> Result<KeyUpdate, Error> {
        let Some((cluster_id, after)) = self.position.clone() else { return self.reset().await };
        let answer = self.poll(cluster_id, after, &self.history, waits).await?;
        if answer.value.compacted {
            return self.reset().await;
        }
        self.history = answer.value.history;
        let change = |it: wire::KeyChange| KeyChange {
            revision: it.revision,
            key: it.key,
            entry: it.entry.map(KeyEntry::new),
        };
        Ok(KeyUpdate {
            cluster_id: answer.cluster_id,
            revision: answer.value.revision.max(after),
            reset: false,
            changes: answer.value.changes.into_iter().map(change).collect(),
        })
    }

    async fn poll(
        &self,
        cluster_id: String,
        after: u64,
        history: &str,
        waits: bool,
    ) -> Result<Answer<wire::WatchKeysResponse>, Error> {
        let (mut request, dispatcher) = (wire::WatchKeysRequest::default(), &self.poller.dispatcher);
        if self.selector.is_prefix {
            request.prefix = self.selector.text.clone();
        } else {
            // In the protocol, an empty key selects all keys.
            check_key(&self.selector.text)?;
            request.key = self.selector.text.clone();
        }
        (request.cluster_id, request.after_revision) = (cluster_id, after);
        history.clone_into(&mut request.history);
        if waits {
            let longest = if dispatcher.uses_grpc() { GRPC_WAIT_MS } else { REST_WAIT_MS };
            // Jitter spreads out watches that started together.
            request.wait_ms = fastrand::u32(longest / 2..=longest);
        }
        dispatcher.call(request).await
    }

    async fn reset(&mut self) -> Result<KeyUpdate, Error> {
        let answer = if self.selector.is_prefix {
            self.keys.list(&self.selector.text).await?
        } else {
            self.keys.get(&self.selector.text).await?.map(Vec::from_iter)
        };
        // A read has no history position, and the first long poll may not return before a rollback.
        self.history = self.poll(answer.cluster_id.clone(), answer.revision, "", false).await?.value.history;
        let change = |it: KeyEntry| KeyChange { revision: it.mod_rev, key: it.key.clone(), entry: Some(it) };
        let changes = answer.value.into_iter().map(change).collect();
        Ok(KeyUpdate { cluster_id: answer.cluster_id, revision: answer.revision, reset: true, changes })
    }
}
