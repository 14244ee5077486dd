//! Pipelines the calls of one client. Writes go to the proposer, and heartbeats go to the lease keeper in batches.
//! Calls need no task or timer of their own, and responses are collected as they arrive.

mod window;

use std::{pin::Pin, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use registry_catalog::{Command, Effect, InstanceId, Outcome, Record, Spec, Status};
use tokio::{
    sync::mpsc,
    time::{Instant, Sleep, sleep_until},
};

use self::window::Window;
use super::{
    proposals::Attempt,
    writes::{BEATS_MAX, Caller, refusal},
};
use crate::{
    access::{Need, REGISTER},
    consensus::{self, EncodedProposal, Reply},
    lease::Beat,
    registry::{Core, Error, Header, Registry},
};

/// The maximum bytes of pending writes in one pipeline. The largest write is 30 KiB.
const BYTES_IN_FLIGHT_MAX: usize = 4 << 20;

/// The maximum number of heartbeat batches waiting for a leader or for the outcome of an expiry.
const BEATS_IN_FLIGHT_MAX: usize = 64;

/// The maximum number of outcomes processed at once. Bounds the delay of the first response.
const OUTCOMES_AT_ONCE: usize = 1_024;

/// The in-flight calls of one client.
pub struct Pipeline {
    registry: Registry,
    core: Arc<Core>,
    window: Window,
    replies: mpsc::UnboundedSender<(u64, consensus::Outcome)>,
    /// Bounded by the length of the window.
    outcomes: mpsc::UnboundedReceiver<(u64, consensus::Outcome)>,
    taken: Vec<(u64, consensus::Outcome)>,
    /// Writes that are safe to retry. They are resubmitted when `change` completes.
    again: Vec<u64>,
    change: Option<BoxFuture<'static, ()>>,
    /// Fires no later than the oldest write's deadline. Reset only after it fires.
    late: Pin<Box<Sleep>>,
    /// Heartbeats received since the last batch. `parts` maps them to their calls.
    beats: Vec<Beat>,
    parts: Vec<Part>,
    slow: FuturesUnordered<BoxFuture<'static, Renewed>>,
    answers: Vec<CallResponse>,
}

/// The response to one call.
#[derive(Debug)]
pub struct CallResponse {
    /// The client's sequence number for the call.
    pub seq: u64,
    /// The duration of the call.
    pub took: Duration,
    /// The kind of call: `register`, `heartbeat`, `deregister` or `set_status`.
    pub operation: &'static str,
    /// The result of the call.
    pub result: Result<Done, Error>,
}

/// The result of a successful call.
#[derive(Debug)]
pub enum Done {
    /// The registered record.
    Registered(Arc<Record>),
    /// One result per heartbeat, in order. `false` means that the lease is gone.
    Renewed(Vec<bool>),
    /// The result of a deregistration.
    Deregistered {
        /// The catalog's revision after the call.
        revision: u64,
        /// Whether the instance was registered.
        found: bool,
    },
    /// The result of a status change.
    StatusSet {
        /// The catalog's revision after the call.
        revision: u64,
        /// The updated record.
        record: Arc<Record>,
    },
}

/// The calls of a heartbeat batch that had to wait, and its result.
type Renewed = (Vec<Part>, Result<Vec<bool>, Error>);

/// The heartbeats of one call.
#[derive(Debug, Clone, Copy)]
struct Part {
    seq: u64,
    beats: usize,
    begun: Instant,
}

/// A write that is waiting for its outcome.
struct Pending {
    seq: u64,
    attempt: Attempt,
    id: InstanceId,
    /// The encoded proposal, kept for retries.
    bytes: bytes::Bytes,
    deadline: Instant,
    /// Whether a retry is harmless even if an earlier attempt took effect.
    repeats: bool,
    /// The error of an attempt that may have taken effect.
    unknown_outcome: Option<consensus::Error>,
    /// The error of the last attempt, while the write waits for a retry.
    last_error: Option<consensus::Error>,
}

impl Registry {
    /// Creates a pipeline for the caller's concurrent calls. Each call is authorized separately.
    pub fn pipeline(&self) -> Result<Pipeline, Error> {
        let core = self.authorize("pipeline", Need::read(None))?;
        Ok(Pipeline::new(self.clone(), core.clone()))
    }
}

impl Pipeline {
    fn new(registry: Registry, core: Arc<Core>) -> Self {
        let (replies, outcomes) = mpsc::unbounded_channel();
        Self {
            registry,
            core,
            window: Window::default(),
            replies,
            outcomes,
            taken: Vec::new(),
            again: Vec::new(),
            change: None,
            late: Box::pin(sleep_until(Instant::now())),
            beats: Vec::new(),
            parts: Vec::new(),
            slow: FuturesUnordered::new(),
            answers: Vec::new(),
        }
    }

    /// Returns whether another call may start. Responses that have not been collected count toward the limit.
    pub fn has_capacity(&self) -> bool {
        let calls = self.window.calls.len() + self.parts.len() + self.answers.len();
        calls < self.core.limits.calls_in_flight_max
            && self.window.bytes < BYTES_IN_FLIGHT_MAX
            && self.slow.len() < BEATS_IN_FLIGHT_MAX
            && self.beats.len() < BEATS_MAX
    }

    /// Returns whether all calls have completed and their responses have been collected.
    pub fn is_idle(&self) -> bool {
        self.window.calls.is_empty()
            && self.slow.is_empty()
            && self.parts.is_empty()
            && self.answers.is_empty()
    }

    /// Starts a [`Registry::register`] call.
    pub fn register(&mut self, seq: u64, spec: Spec, expected: Option<u64>, caller: Caller) {
        let (id, command) = (spec.id.clone(), Command::Register { spec: Arc::new(spec), expected });
        self.write(seq, "register", id, command, caller);
    }

    /// Starts a [`Registry::deregister`] call.
    pub fn deregister(&mut self, seq: u64, id: InstanceId, reg_rev: Option<u64>, caller: Caller) {
        self.write(seq, "deregister", id.clone(), Command::Deregister { id, reg_rev }, caller);
    }

    /// Starts a [`Registry::set_status`] call.
    pub fn set_status(
        &mut self,
        seq: u64,
        id: InstanceId,
        status: Status,
        reg_rev: Option<u64>,
        caller: Caller,
    ) {
        self.write(seq, "set_status", id.clone(), Command::SetStatus { id, status, reg_rev }, caller);
    }

    /// Starts a [`Registry::heartbeat`] call. Heartbeats added before the next [`Pipeline::next`] form one batch.
    pub fn heartbeat(&mut self, seq: u64, beats: impl ExactSizeIterator<Item = Result<Beat, Error>>) {
        let count = beats.len();
        if count > BEATS_MAX {
            return self.refuse(seq, "heartbeat", super::writes::too_many_beats(count));
        }
        if let Err(error) = self.registry.authorize("heartbeat", Need::OneOf(REGISTER, None)) {
            return self.refuse(seq, "heartbeat", error);
        }
        let before = self.beats.len();
        for beat in beats {
            match beat {
                Ok(beat) => self.beats.push(beat),
                Err(error) => {
                    self.beats.truncate(before);
                    return self.refuse(seq, "heartbeat", error);
                }
            }
        }
        let part = Part { seq, beats: count, begun: Instant::now() };
        if self.registry.may_renew_all(&self.core, &self.beats[before..]) {
            return self.parts.push(part);
        }
        let (registry, core, beats) =
            (self.registry.clone(), self.core.clone(), self.beats.split_off(before));
        self.slow.push(Box::pin(async move { (vec![part], registry.renew_own(&core, beats).await) }));
    }

    /// Queues an error response for a call that cannot start.
    pub fn refuse(&mut self, seq: u64, operation: &'static str, error: Error) {
        self.answers.push(CallResponse { seq, took: Duration::ZERO, operation, result: Err(error) });
    }

    /// Waits for one or more responses, in any order. Never completes if no call is in flight. Cancel-safe.
    pub async fn next(&mut self) -> Vec<CallResponse> {
        loop {
            self.renew();
            if !self.answers.is_empty() {
                return std::mem::take(&mut self.answers);
            }
            tokio::select! {
                biased;
                _ = self.outcomes.recv_many(&mut self.taken, OUTCOMES_AT_ONCE) => self.settle(),
                Some((parts, result)) = self.slow.next(), if !self.slow.is_empty() => self.renewed(&parts, result),
                () = pending_or(&mut self.change), if self.change.is_some() => self.resubmit(),
                () = self.late.as_mut(), if !self.window.calls.is_empty() => self.fail_timed_out(),
            }
        }
    }

    /// Returns a response header with this node's current revision.
    pub fn header(&self) -> Header {
        self.core.header()
    }

    // ---- writes ----

    fn write(&mut self, seq: u64, operation: &'static str, id: InstanceId, command: Command, caller: Caller) {
        let deadline = Instant::now() + self.core.limits.call_timeout;
        let repeats = caller.repeats;
        let (encoded, attempt) = match self.registry.begin_instance_write(command, caller) {
            Ok((_, encoded, attempt)) => (encoded, attempt),
            Err(error) => return self.refuse(seq, operation, error),
        };
        let bytes = encoded.bytes.clone();
        let pending =
            Pending { seq, attempt, id, bytes, deadline, repeats, unknown_outcome: None, last_error: None };
        let number = self.window.push(pending);
        self.submit(number, encoded, deadline);
    }

    fn submit(&self, number: u64, encoded: EncodedProposal, deadline: Instant) {
        self.core.consensus.submit(encoded, deadline, Reply::Many(number, self.replies.clone()));
    }

    /// Processes the outcomes of writes. Each produces a response or schedules a retry.
    fn settle(&mut self) {
        let (now, core) = (Instant::now(), &self.core);
        let limit = core.limits.call_timeout;
        let mut taken = std::mem::take(&mut self.taken);
        for (number, outcome) in taken.drain(..) {
            // A write that timed out already has a response.
            let Some(pending) = self.window.get(number) else { continue };
            match outcome {
                Err(error @ consensus::Error::NoLeader)
                    if now < pending.deadline
                        && !core.consensus.is_isolated_leader(pending.deadline - limit) =>
                {
                    pending.last_error = Some(error);
                    self.again.push(number);
                }
                Err(error @ consensus::Error::Unknown { .. })
                    if pending.repeats && now < pending.deadline =>
                {
                    pending.unknown_outcome = Some(error);
                    self.again.push(number);
                }
                outcome => {
                    let pending = self.window.take(number).expect("the write is in the window");
                    self.answers.push(pending.answer(outcome, now, &self.registry, core));
                }
            }
        }
        self.taken = taken;
        if !self.again.is_empty() && self.change.is_none() {
            let consensus = self.core.consensus.clone();
            let until = now + self.core.limits.call_timeout;
            self.change = Some(Box::pin(async move { consensus.await_change(until).await }));
        }
    }

    fn resubmit(&mut self) {
        self.change = None;
        for number in std::mem::take(&mut self.again) {
            let Some(pending) = self.window.get(number) else { continue };
            pending.last_error = None;
            let (encoded, deadline) = (EncodedProposal::for_retry(&pending.bytes), pending.deadline);
            self.submit(number, encoded, deadline);
        }
    }

    fn fail_timed_out(&mut self) {
        let now = Instant::now();
        let late =
            || consensus::Error::Unknown { why: "timed out waiting for a quorum to commit the write".into() };
        while let Some(mut pending) = self.window.pop_timed_out(now) {
            let last_error = pending.last_error.take().unwrap_or_else(late);
            self.answers.push(pending.answer(Err(last_error), now, &self.registry, &self.core));
        }
        if let Some(next) = self.window.deadline() {
            self.late.as_mut().reset(next);
        }
    }

    // ---- heartbeats ----

    /// Renews the collected heartbeats, without waiting if this node is the leader.
    fn renew(&mut self) {
        if self.parts.is_empty() {
            return;
        }
        match self.core.keeper.renew_now(&self.beats) {
            Some(renewed) => {
                let parts = std::mem::take(&mut self.parts);
                self.beats.clear();
                self.renewed(&parts, Ok(renewed));
                self.parts = parts;
                self.parts.clear();
            }
            None => {
                let (parts, beats) = (std::mem::take(&mut self.parts), std::mem::take(&mut self.beats));
                let (keeper, limit) = (self.core.keeper.clone(), self.core.limits.call_timeout);
                self.slow.push(Box::pin(async move {
                    let renewed = keeper.renew(&beats, Instant::now() + limit).await;
                    (parts, renewed.map_err(Error::from))
                }));
            }
        }
    }

    fn renewed(&mut self, parts: &[Part], result: Result<Vec<bool>, Error>) {
        let now = Instant::now();
        let mut first = 0;
        for part in parts {
            let result = match &result {
                Ok(renewed) => Ok(Done::Renewed(renewed[first..first + part.beats].to_vec())),
                Err(error) => Err(error.clone()),
            };
            first += part.beats;
            let took = now.saturating_duration_since(part.begun);
            self.answers.push(CallResponse { seq: part.seq, took, operation: "heartbeat", result });
        }
    }
}

impl Pending {
    fn answer(
        self,
        outcome: consensus::Outcome,
        now: Instant,
        caller: &Registry,
        core: &Core,
    ) -> CallResponse {
        let operation = self.attempt.operation;
        // An earlier attempt may have taken effect, regardless of how the retry failed.
        let result = outcome.map_err(|error| self.unknown_outcome.unwrap_or(error).into());
        let result =
            caller.finish_write(core, self.attempt, result).and_then(|effect| done(&self.id, effect));
        let took = (now + core.limits.call_timeout).saturating_duration_since(self.deadline);
        CallResponse { seq: self.seq, took, operation, result }
    }
}

fn done(id: &InstanceId, effect: Effect) -> Result<Done, Error> {
    let revision = effect.revision;
    match effect.outcome {
        Outcome::Registered(record) => Ok(Done::Registered(record)),
        Outcome::Deregistered { found } => Ok(Done::Deregistered { revision, found }),
        Outcome::StatusSet(record) => Ok(Done::StatusSet { revision, record }),
        other => Err(refusal(id, other)),
    }
}

/// Awaits `future` if it is set. Callers poll this only when it is.
async fn pending_or(future: &mut Option<BoxFuture<'static, ()>>) {
    if let Some(future) = future {
        future.await;
    }
}

#[cfg(test)]
mod tests {
    use crate::registry::*;
    use crate::{
        config::{Config, Limits},
        consensus::test_support::SingleNode,
        lease::LeaseKeeper,
    };

    /// Calls that complete immediately count toward the limit until their responses are collected.
    #[tokio::test]
    async fn uncollected_responses_fill_the_pipeline() {
        let SingleNode { config, consensus, watchable, metrics, dir: _dir, .. } = SingleNode::start(Config {
            limits: Limits { calls_in_flight_max: 8, ..Limits::default() },
            ..Config::default()
        })
        .await;
        let (keeper, _queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics);
        let limits = Arc::new(config.limits);
        let mut calls =
            Registry::new(consensus, watchable, keeper, limits).pipeline().expect("no access control");
        let begin: [fn(&mut Pipeline, u64); 2] = [
            |calls, seq| calls.refuse(seq, "pipeline", Error::Unsupported { what: "this".into() }),
            |calls, seq| calls.heartbeat(seq, std::iter::empty()),
        ];
        for begin in begin {
            for seq in 0..8 {
                assert!(calls.has_capacity());
                begin(&mut calls, seq);
            }
            assert!(!calls.has_capacity());
            assert_eq!(calls.next().await.len(), 8);
            assert!(calls.has_capacity() && calls.is_idle());
        }
    }
}
