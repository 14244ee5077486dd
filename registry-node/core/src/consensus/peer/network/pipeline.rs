//! Sends a peer several appends without waiting for the responses, so that a write takes one round trip.
//!
//! A request without entries is sent only when all entries before it have been acknowledged. A follower that lacks its
//! previous entry has therefore been rolled back, which `reverts` and the follower rely on. Under load, this rule also
//! saves most updates of the commit index, because the next entries carry it.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use failpoints::Bug;
use futures_util::{StreamExt, stream};
use openraft::{
    base::BoxStream,
    errors::RPCError,
    raft::{AppendEntriesRequest, AppendResult},
};
use proto::raft::v1::{self as pb, append_response::Result as Answer};
use tokio::time::Instant;
use tonic::Status;
use tracing::warn;

use super::{Appended, Inner, Link, malformed_response, unreachable, within_since};
use crate::consensus::{
    codec,
    peer::{
        batch_size::transfer_time,
        clients::Purpose,
        message::{self, APPENDS_IN_FLIGHT, to_log_id, to_vote},
    },
    types::Types,
};

/// Minimum interval between two warnings about slow appends to one peer.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

type Requests = BoxStream<'static, AppendEntriesRequest<Types>>;

/// Sends `requests` and returns their results. The results end after the first that is not a complete success.
/// `timeout` limits the wait for each response.
pub fn replicate(link: &mut Link, requests: Requests, timeout: Duration) -> Appended<'_> {
    let pipeline =
        Pipeline { link, timeout, requests: Some(requests), waiting: None, in_flight: VecDeque::new() };
    Box::pin(stream::unfold(pipeline, async |mut pipeline| Some((pipeline.next_result().await?, pipeline))))
}

struct Pipeline<'s> {
    link: &'s mut Link,
    timeout: Duration,
    /// `None` once no further request is to be sent.
    requests: Option<Requests>,
    /// The next append, until it may be sent.
    waiting: Option<Append>,
    /// The appends that await a response, oldest first.
    in_flight: VecDeque<Sent>,
}

struct Append {
    request: AppendEntriesRequest<Types>,
    encoded_entries: Vec<Bytes>,
}

struct Sent {
    request: AppendEntriesRequest<Types>,
    at: Instant,
    bytes: usize,
    /// The bytes of entries that were in flight before this append.
    bytes_ahead: usize,
}

impl Append {
    fn bytes(&self) -> usize {
        self.encoded_entries.iter().map(Bytes::len).sum()
    }
}

impl Pipeline<'_> {
    async fn next_result(&mut self) -> Option<Result<AppendResult<Types>, RPCError<Types>>> {
        loop {
            // Any later request replaces a waiting update of the commit index.
            let has_room = self.waiting.as_ref().is_none_or(|append| append.encoded_entries.is_empty());
            let (reads, may_send) = (has_room && self.requests.is_some(), self.may_send());
            let Self { link, requests, in_flight, timeout, .. } = self;
            tokio::select! {
                biased;
                request = async { requests.as_mut()?.next().await }, if reads => self.accept(request),
                () = async {}, if may_send => {
                    if let Err(error) = self.send().await {
                        self.stop();
                        return Some(Err(error));
                    }
                }
                answer = link.oldest_answer(in_flight, *timeout), if !in_flight.is_empty() => {
                    return Some(self.conclude(answer).await);
                }
                else => return None,
            }
        }
    }

    fn accept(&mut self, request: Option<AppendEntriesRequest<Types>>) {
        let Some(mut request) = request else {
            self.requests = None;
            return;
        };
        let mut encoded_entries: Vec<Bytes> = request.entries.iter().map(codec::encode_entry).collect();
        let count = self.link.batch_size.count(encoded_entries.iter().map(Bytes::len));
        if count < encoded_entries.len() {
            // openraft starts a new stream after the last acknowledged entry.
            self.requests = None;
            encoded_entries.truncate(count);
            request.entries.truncate(count);
        }
        self.waiting = Some(Append { request, encoded_entries });
    }

    fn bytes_in_flight(&self) -> usize {
        self.in_flight.iter().map(|sent| sent.bytes).sum()
    }

    fn may_send(&self) -> bool {
        let Some(append) = &self.waiting else { return false };
        let fits = match append.bytes() {
            0 => self.bytes_in_flight() == 0,
            bytes => self.link.batch_size.allows(self.bytes_in_flight() + bytes),
        };
        self.in_flight.is_empty()
            || (fits && self.in_flight.len() < APPENDS_IN_FLIGHT && !self.link.is_silent())
    }

    async fn send(&mut self) -> Result<(), RPCError<Types>> {
        if self.in_flight.is_empty() {
            self.link.prepare(self.timeout).await?;
        }
        let append = self.waiting.take().expect("`may_send` was checked");
        let (bytes, Append { request, encoded_entries }) = (append.bytes(), append);
        self.link.append_stream.send(pb::AppendRequest {
            header: self.link.header.clone(),
            vote: Some(to_vote(&request.vote)),
            prev: request.prev_log_id.as_ref().map(to_log_id),
            entries: encoded_entries,
            leader_commit: request.leader_commit.as_ref().map(to_log_id),
        });
        let bytes_ahead = self.bytes_in_flight();
        self.in_flight.push_back(Sent { request, at: Instant::now(), bytes, bytes_ahead });
        Ok(())
    }

    /// Returns the result of the oldest append, which has ended with `answer`.
    async fn conclude(
        &mut self,
        answer: Result<pb::AppendResponse, RPCError<Types>>,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        if matches!(answer, Err(RPCError::Network(_))) && self.bytes_in_flight() > 0 {
            self.link.network.0.peers.links().suspect(self.link.id);
        }
        let sent = self.in_flight.pop_front().expect("an append was in flight");
        self.link.adapt(&sent, &answer);
        let result = async { self.link.interpret(&sent.request, answer?).await }.await;
        if !matches!(result, Ok(Ok(last)) if last == sent.request.last_log_id()) {
            self.stop();
        }
        match self.in_flight.back() {
            Some(newest) if failpoints::is(Bug::AckBeforeFsync) => Ok(Ok(newest.request.last_log_id())),
            _ => result,
        }
    }

    fn stop(&mut self) {
        (self.requests, self.waiting) = (None, None);
        self.in_flight.clear();
    }
}

impl Drop for Pipeline<'_> {
    fn drop(&mut self) {
        self.link.append_stream.abandon();
    }
}

impl Link {
    /// Returns whether the peer has not responded lately. It then gets one append at a time.
    fn is_silent(&self) -> bool {
        self.answered.elapsed() >= self.network.0.timers.election_max
    }

    /// Prepares for an append while none is in flight.
    async fn prepare(&mut self, timeout: Duration) -> Result<(), RPCError<Types>> {
        if self.is_silent() && self.purpose == Purpose::Log {
            self.network.wait_for_quorum(self.answered, timeout).await?;
        }
        if self.is_silent() && self.purpose == Purpose::Heartbeat {
            self.check_responses_arrive(timeout).await?;
        }
        if self.small_packets != self.network.0.peers.links().needs_small_packets(self.id) {
            self.small_packets = !self.small_packets;
            self.append_stream.close();
        }
        Ok(())
    }

    /// Waits for the response to the first of `in_flight`, whose time starts with the previous response. Cancel safe.
    async fn oldest_answer(
        &mut self,
        in_flight: &VecDeque<Sent>,
        timeout: Duration,
    ) -> Result<pb::AppendResponse, RPCError<Types>> {
        let oldest = &in_flight[0];
        let (links, has_entries) =
            (self.network.0.peers.links(), in_flight.iter().any(|sent| sent.bytes > 0));
        let answered = async {
            let client = || self.network.client(self.id, &self.peer, self.purpose);
            let answer = tokio::select! {
                biased;
                answer = self.append_stream.answer(client) => answer,
                () = links.await_small_packets(self.id), if has_entries && !self.small_packets => {
                    Err(Status::unavailable("large packets are lost"))
                }
            };
            if oldest.bytes > 0 {
                self.network.0.refusals.note(self.id, &answer);
            }
            answer
        };
        within_since(oldest.at.max(self.answered), timeout + transfer_time(oldest.bytes), answered).await
    }

    /// Learns the speed of the link from an append that has ended with `answer`.
    fn adapt<T>(&mut self, sent: &Sent, answer: &Result<T, RPCError<Types>>) {
        let (bytes, took) = (sent.bytes_ahead + sent.bytes, sent.at.elapsed());
        if matches!(answer, Ok(_) | Err(RPCError::Network(_)))
            && self.batch_size.record(bytes, took)
            && self.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            self.warned = Some(Instant::now());
            warn!(
                peer = self.id,
                bytes,
                ?took,
                timed_out = answer.is_err(),
                "the peer takes entries slowly, so it gets smaller batches: check the bandwidth of its link, and its disk"
            );
        }
    }

    /// Converts the peer's response to `request`, unless it comes from a peer that was rolled back.
    async fn interpret(
        &mut self,
        request: &AppendEntriesRequest<Types>,
        answer: pb::AppendResponse,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.answered = Instant::now();
        let appended = message::appended(request, &answer).map_err(malformed_response)?;
        let Inner { raft, reverts, .. } = &*self.network.0;
        match (raft.get(), answer.result) {
            (Some(raft), Some(Answer::Success(_))) => {
                reverts.note_success(raft, self.id, !request.entries.is_empty()).await;
            }
            (Some(raft), Some(Answer::Conflict(conflict)))
                if !reverts.accepts_conflict(raft, self.id, request, conflict.log_lost).await =>
            {
                return Err(unreachable("the peer was rolled back, and cannot be repaired yet"));
            }
            _ => {}
        }
        Ok(appended)
    }
}
