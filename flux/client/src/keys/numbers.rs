//! Gives concurrent writes idempotency keys that stay within the registry's deduplication windows.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::instances::pipeline::sequence_window::{SequenceSlot, SequenceWindows};
use crate::{Code, Error};

#[derive(Debug)]
pub(super) struct Numbers {
    windows: Mutex<SequenceWindows>,
    /// Orders the writers while the windows are full. Only the first waits for `released`.
    turn: tokio::sync::Mutex<()>,
    released: Notify,
}

/// Keeps a sequence number in its window for as long as the write may be sent again.
pub(super) struct Number<'a>(&'a Numbers, SequenceSlot);

impl Numbers {
    pub(super) fn new(identity: String) -> Numbers {
        let windows = Mutex::new(SequenceWindows::new(identity));
        Numbers { windows, turn: Default::default(), released: Notify::new() }
    }

    /// Stores a new idempotency key in `client` and `seq`.
    pub(super) async fn assign(
        &self,
        client: &mut String,
        seq: &mut u64,
        deadline: Instant,
    ) -> Result<Number<'_>, Error> {
        if let Some(number) = self.try_assign(client, seq) {
            return Ok(number);
        }
        let wait = async {
            let _turn = self.turn.lock().await;
            loop {
                match self.try_assign(client, seq) {
                    Some(number) => return number,
                    None => self.released.notified().await,
                }
            }
        };
        let full = |_| Error::new(Code::ResourceExhausted, "this client has too many writes in flight");
        timeout_at(deadline, wait).await.map_err(full)
    }

    fn try_assign(&self, client: &mut String, seq: &mut u64) -> Option<Number<'_>> {
        let mut windows = self.windows();
        windows.has_capacity().then(|| Number(self, windows.assign(client, seq)))
    }

    fn windows(&self) -> MutexGuard<'_, SequenceWindows> {
        self.windows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Number<'_> {
    fn drop(&mut self) {
        self.0.windows().release(self.1);
        self.0.released.notify_one();
    }
}
