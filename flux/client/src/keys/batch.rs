//! Combines concurrent gets, or concurrent small puts, into one call. No request waits for a batch to fill.
//!
//! A request that its batch does not settle is sent again alone, so failover and errors are those of a single call.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::registry::v1 as wire;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::nodes::failover::{Dispatcher, final_error};
use crate::nodes::transport::call::Call;
use crate::{Answer, Code, Error};

/// The number of calls in flight. Further requests queue, and form the next batch.
const SENDERS_MAX: usize = 2;

/// The number of requests in a batch.
const REQUESTS_MAX: usize = 128;

/// A larger request is sent alone. This keeps a batch far below the size of the largest value.
const REQUEST_BYTES_MAX: usize = 2 << 10;

/// A request that can be a part of `BatchKeys`.
pub(super) trait Batched: Call + prost::Message {
    fn add_to(self, batch: &mut wire::BatchKeysRequest);
    fn reply(result: wire::BatchKeysResult) -> Self::Reply;
}

impl Batched for wire::GetKeyRequest {
    fn add_to(self, batch: &mut wire::BatchKeysRequest) {
        batch.gets.push(self);
    }

    fn reply(result: wire::BatchKeysResult) -> wire::GetKeyResponse {
        let mut reply = wire::GetKeyResponse::default();
        (reply.revision, reply.entry) = (result.revision, result.entry);
        reply
    }
}

impl Batched for wire::PutKeyRequest {
    fn add_to(self, batch: &mut wire::BatchKeysRequest) {
        batch.puts.push(self);
    }

    fn reply(result: wire::BatchKeysResult) -> wire::PutKeyResponse {
        let mut reply = wire::PutKeyResponse::default();
        (reply.revision, reply.mod_rev) = (result.revision, result.mod_rev);
        reply
    }
}

pub(super) struct Batcher<C: Batched> {
    dispatcher: Arc<Dispatcher>,
    queue: Mutex<Queue<C>>,
}

struct Queue<C: Batched> {
    /// One for each caller. A caller's wait ends with the calls before it, which have earlier deadlines.
    waiting: VecDeque<Waiting<C>>,
    senders: usize,
}

struct Waiting<C: Batched> {
    request: Arc<C>,
    deadline: Instant,
    outcome: oneshot::Sender<Outcome<C::Reply>>,
}

enum Outcome<R> {
    Settled(Result<Answer<R>, Error>),
    Unsettled(Error),
}

impl<C: Batched> Batcher<C> {
    pub(super) fn new(dispatcher: Arc<Dispatcher>) -> Arc<Self> {
        Arc::new(Batcher { dispatcher, queue: Mutex::new(Queue { waiting: VecDeque::new(), senders: 0 }) })
    }

    /// Sends `request`, which must be safe to repeat.
    pub(super) async fn call(
        self: &Arc<Self>,
        request: C,
        deadline: Instant,
    ) -> Result<Answer<C::Reply>, Error> {
        if request.encoded_len() > REQUEST_BYTES_MAX {
            return self.dispatcher.upload_until(&request, request.encoded_len(), deadline).await;
        }
        let (request, (outcome, received)) = (Arc::new(request), oneshot::channel());
        self.enqueue(Waiting { request: Arc::clone(&request), deadline, outcome });
        let first = match received.await {
            Ok(Outcome::Settled(result)) => return result,
            Ok(Outcome::Unsettled(error)) => error,
            Err(_) => Error::new(Code::Internal, "the batch ended without a result"),
        };
        let is_unknown = !first.had_no_effect();
        let result = if Instant::now() + self.dispatcher.limit / 10 < deadline {
            self.dispatcher.call_until(&*request, deadline).await
        } else {
            Err(first)
        };
        result.map_err(|error| final_error(error, request.policy().is_read_only, is_unknown))
    }

    fn enqueue(self: &Arc<Self>, waiting: Waiting<C>) {
        let mut queue = self.queue();
        queue.waiting.push_back(waiting);
        if queue.senders < SENDERS_MAX {
            queue.senders += 1;
            drop(queue);
            tokio::spawn(Sender { batcher: Arc::clone(self), is_counted: true }.run());
        }
    }

    async fn send(&self, mut batch: Vec<Waiting<C>>) {
        batch.retain(|waiting| !waiting.outcome.is_closed());
        let Some(deadline) = batch.iter().map(|waiting| waiting.deadline).min() else { return };
        if batch.len() == 1 {
            let only = batch.remove(0);
            let result = self.dispatcher.call_until(&*only.request, deadline).await;
            return only.end(Outcome::Settled(result));
        }
        let mut request = wire::BatchKeysRequest::default();
        batch.iter().for_each(|waiting| C::clone(&waiting.request).add_to(&mut request));
        let mut reply = wire::BatchKeysResponse::default();
        let header = match self.dispatcher.call_until(&request, deadline).await {
            Ok(answer) => answer.map(|value| reply = value),
            Err(error) => return batch.into_iter().for_each(|it| it.end(Outcome::Unsettled(error.clone()))),
        };
        for (waiting, mut result) in batch.into_iter().zip(reply.gets.into_iter().chain(reply.puts)) {
            waiting.end(match result.error.take() {
                // The response does not tell what an earlier attempt at the batch did.
                Some(error) => Outcome::Unsettled(Error::from_call(error).no_effect(Some(false))),
                None if result.omitted => {
                    Outcome::Unsettled(Error::new(Code::Timeout, "the response had no room for the value"))
                }
                None => Outcome::Settled(Ok(header.clone().map(|()| C::reply(result)))),
            });
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue<C>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C: Batched> fmt::Debug for Batcher<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batcher").finish_non_exhaustive()
    }
}

impl<C: Batched> Waiting<C> {
    fn end(self, outcome: Outcome<C::Reply>) {
        let _ = self.outcome.send(outcome); // the caller may have given up
    }
}

/// A task that sends batches until the queue is empty.
struct Sender<C: Batched> {
    batcher: Arc<Batcher<C>>,
    /// Whether `Queue::senders` includes it.
    is_counted: bool,
}

impl<C: Batched> Sender<C> {
    async fn run(mut self) {
        while let Some(batch) = self.take() {
            self.batcher.send(batch).await;
            // Lets the callers that were just woken join the next batch.
            tokio::task::yield_now().await;
        }
    }

    fn take(&mut self) -> Option<Vec<Waiting<C>>> {
        let mut queue = self.batcher.queue();
        let count = queue.waiting.len().min(REQUESTS_MAX);
        if count == 0 {
            queue.senders -= 1;
            self.is_counted = false;
            return None;
        }
        Some(queue.waiting.drain(..count).collect())
    }
}

impl<C: Batched> Drop for Sender<C> {
    /// If the task's runtime shuts down, callers on other runtimes send their requests alone.
    fn drop(&mut self) {
        if self.is_counted {
            let mut queue = self.batcher.queue();
            queue.senders -= 1;
            queue.waiting.clear();
        }
    }
}
