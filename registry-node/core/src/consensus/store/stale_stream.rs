//! Ends a replication stream whose next entry has left the log.
//!
//! openraft can purge or truncate the log while a stream that it has already abandoned is still running. The log reader
//! has no valid result for that stream: an empty one is forbidden, later entries would replicate a gap, and an error
//! stops the node. So the read never returns. Instead the stream fails as if the network had, and openraft continues
//! with its current plan, which is usually a snapshot.

use std::{
    cell::Cell,
    future, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
};

use futures_util::{Stream, StreamExt, stream};

tokio::task_local! {
    /// Present while a replication stream produces a request. The log reader sets it if the entry is missing.
    static ENTRY_MISSING: Cell<bool>;
}

/// Reports that the entry at `index` is not in the log. Within a [guarded](StaleFlag::guard) stream, this ends the
/// stream and never returns.
pub async fn entry_missing(index: u64) -> io::Error {
    if ENTRY_MISSING.try_with(|missing| missing.set(true)).is_ok() {
        future::pending::<()>().await;
    }
    io::Error::new(io::ErrorKind::NotFound, format!("entry {index} is not in the log"))
}

/// Records whether a stream ended because of a missing entry. Cheap to clone.
#[derive(Clone, Default)]
pub struct StaleFlag(Arc<AtomicBool>);

impl StaleFlag {
    /// Returns `requests`, ending early if producing one needs a missing entry.
    pub fn guard<S: Stream + Unpin>(self, mut requests: S) -> impl Stream<Item = S::Item> + Unpin {
        stream::poll_fn(move |context| {
            ENTRY_MISSING.sync_scope(Cell::new(false), || {
                let next = requests.poll_next_unpin(context);
                if !ENTRY_MISSING.with(Cell::get) {
                    return next;
                }
                self.0.store(true, Ordering::Relaxed);
                Poll::Ready(None)
            })
        })
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
