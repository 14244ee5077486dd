//! The pipeline handle, which queues writes and heartbeats for one shared gRPC stream.

mod queue;
pub(crate) mod sequence_window;
mod stream_task;

use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use wire::pipeline_request::Call;
use wire::pipeline_response::Result as Reply;

use self::queue::{Queue, QueuedCall, Response};
use self::stream_task::StreamTask;
use crate::nodes::failover::Dispatcher;
use crate::{Answer, Code, Error, Instance, Status, WriteOptions};

/// The capacity of each queue, one for heartbeats and one for writes. Callers wait while it is full.
const QUEUE_CAPACITY: usize = 1_024;

/// The maximum encoded size of a call. No registry accepts a record above 24 KiB. A message above the registry's limit,
/// which is at least 32 KiB including the fields added here, would end the stream and disrupt every other call on it.
const CALL_BYTES_MAX: usize = 28 << 10;

/// Multiplexes the writes and heartbeats of many tasks on one gRPC stream to the leader.
///
/// Use it in programs that manage many instances or write often. Clones share the stream, which closes when the last
/// clone is dropped and all calls have finished. A pipeline has no REST fallback.
///
/// ```no_run
/// # use flux_client as flux;
/// use flux::{Client, Instance, Status, WriteOptions};
///
/// # async fn example(client: Client, instance: Instance) -> Result<(), flux::Error> {
/// let pipeline = client.pipeline();
/// let record = pipeline.register(&instance, WriteOptions::default()).await?.value;
/// let renewed = pipeline.heartbeat(&record.id, record.reg_rev).await?.value;
/// pipeline.set_status(&record.id, Status::Draining, Some(record.reg_rev)).await?;
/// pipeline.deregister(&record.id, Some(record.reg_rev)).await?;
/// # Ok(())
/// # }
/// ```
///
/// # Concurrency
///
/// Up to 2,048 calls can be in flight, of which 512 can be writes. Further callers wait, but heartbeats never queue
/// behind writes. Concurrent calls may take effect in any order.
///
/// # Retries
///
/// Every write carries an idempotency key. If the stream breaks, or a node rejects a call with a retryable error
/// (overload, full disk, no leader), the call is resent until the client's call timeout elapses. It takes effect once,
/// unless 1,024 other clients have written in between. A busy pipeline counts as 16 clients.
///
/// The pipeline moves to another node after three rejections of a call at the latest. It also moves if a node does not
/// open the stream or respond to a call within 2 s, or half the call timeout if that is shorter.
///
/// # Errors
///
/// Each method has the errors of its [`Client`](crate::Client) counterpart, and also:
///
/// - [`Code::InvalidArgument`] if the encoded request exceeds 28 KiB.
/// - [`Code::ResourceExhausted`] if the queue stays full for the whole call timeout.
///
/// [`Error::had_no_effect`] covers all attempts. It is false if any attempt went unanswered or had an unknown outcome,
/// even if a later one was rejected.
#[doc(alias = "batch", alias = "multiplex")]
#[derive(Clone, Debug)]
pub struct Pipeline {
    dispatcher: Arc<Dispatcher>,
    /// The reason recorded for writes that do not specify one. May be empty.
    why: Arc<str>,
    heartbeats: mpsc::Sender<QueuedCall>,
    writes: mpsc::Sender<QueuedCall>,
}

impl Pipeline {
    pub(crate) fn begin(dispatcher: Arc<Dispatcher>, why: Arc<str>) -> Pipeline {
        dispatcher.start_member_refresh();
        let (heartbeats, waiting_heartbeats) = mpsc::channel(QUEUE_CAPACITY);
        let (writes, waiting_writes) = mpsc::channel(QUEUE_CAPACITY);
        let queue = Queue { heartbeats: waiting_heartbeats, writes: waiting_writes };
        tokio::spawn(StreamTask::new(Arc::clone(&dispatcher)).run(queue));
        Pipeline { dispatcher, why, heartbeats, writes }
    }

    /// Registers `instance` without sending heartbeats, like [`Client::put`](crate::Client::put).
    ///
    /// Returns `instance` with the `ttl`, `weight`, `reg_rev` and `mod_rev` that the registry assigned.
    pub async fn register(
        &self,
        instance: &Instance,
        options: WriteOptions,
    ) -> Result<Answer<Instance>, Error> {
        instance.check()?;
        let request = self.dispatcher.register(instance, options, &self.why);
        let response = self.call(Call::Register(request)).await?;
        let Reply::Register(reply) = response.reply else { return Err(mismatched()) };
        let set = reply.instance.ok_or_else(mismatched)?;
        let mut record = instance.clone();
        record.ttl = Duration::from_millis(set.ttl_ms.into());
        record.weight = set.weight;
        (record.reg_rev, record.mod_rev) = (set.reg_rev, set.mod_rev);
        Ok(answer(reply.header, response.cluster_id, record))
    }

    /// Renews a lease, like [`Client::heartbeat`](crate::Client::heartbeat). The value is `false` if the lease is lost.
    pub async fn heartbeat(&self, id: &str, reg_rev: u64) -> Result<Answer<bool>, Error> {
        let beats = vec![wire::Beat { id: id.to_owned(), reg_rev }];
        let response = self.call(Call::Heartbeat(wire::HeartbeatRequest { beats })).await?;
        let Reply::Heartbeat(reply) = response.reply else { return Err(mismatched()) };
        let renewed = reply.results().next() == Some(wire::BeatResult::Renewed);
        Ok(answer(reply.header, response.cluster_id, renewed))
    }

    /// Removes an instance, like [`Client::deregister`](crate::Client::deregister). The value is `false` if it was not
    /// registered.
    pub async fn deregister(&self, id: &str, reg_rev: Option<u64>) -> Result<Answer<bool>, Error> {
        let request = self.dispatcher.deregister(id, reg_rev.unwrap_or(0), &self.why);
        let response = self.call(Call::Deregister(request)).await?;
        let Reply::Deregister(reply) = response.reply else { return Err(mismatched()) };
        Ok(answer(reply.header, response.cluster_id, reply.found))
    }

    /// Sets an instance's status, like [`Client::set_status`](crate::Client::set_status).
    pub async fn set_status(
        &self,
        id: &str,
        status: Status,
        reg_rev: Option<u64>,
    ) -> Result<Answer<Instance>, Error> {
        let request = self.dispatcher.set_status(id, status, reg_rev.unwrap_or(0), &self.why);
        let response = self.call(Call::SetStatus(request)).await?;
        let Reply::SetStatus(reply) = response.reply else { return Err(mismatched()) };
        let record = reply.instance.ok_or_else(mismatched)?.into();
        Ok(answer(reply.header, response.cluster_id, record))
    }

    async fn call(&self, call: Call) -> Result<Response, Error> {
        let bytes = call.encoded_len();
        if bytes > CALL_BYTES_MAX {
            let what =
                format!("the request is {bytes} bytes, the limit is {CALL_BYTES_MAX}: shorten its fields");
            return Err(Error::invalid(what));
        }
        let deadline = Instant::now() + self.dispatcher.limit;
        let (reply, response) = oneshot::channel();
        let queue = if matches!(call, Call::Heartbeat(_)) { &self.heartbeats } else { &self.writes };
        let queued = QueuedCall { call, deadline, reply };
        let full = |_| Error::new(Code::ResourceExhausted, "the pipeline queue is full");
        let gone = || Error::new(Code::Unavailable, "the pipeline's runtime has shut down");
        timeout_at(deadline, queue.send(queued)).await.map_err(full)?.map_err(|_| gone())?;
        response.await.unwrap_or_else(|_| Err(gone().no_effect(Some(false))))
    }
}

fn mismatched() -> Error {
    Error::new(Code::Internal, "invalid response: it does not match the request")
}

fn answer<T>(header: Option<wire::ResponseHeader>, cluster_id: String, value: T) -> Answer<T> {
    Answer::new(wire::ResponseHeader { cluster_id, ..header.unwrap_or_default() }, value)
}
