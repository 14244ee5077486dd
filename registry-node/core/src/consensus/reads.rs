//! Reads that are as good as if there were one copy. A node answers from what it has applied once that reaches a read
//! point: what was committed when the read began, proven by the leader's quorum.
//!
//! Read points are shared: whoever asks while a round is under way waits for the next one, and all who wait share it.
//! However many read at once, this node has one question on its way to the quorum or to the leader.
//!
//! A read must see what was committed when it began. A round therefore serves only those who asked before it
//! started, and a retry asks again.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use failpoints::Bug;
use openraft::ReadPolicy;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    Consensus, Inner,
    error::{Error, rejected_by_queue, stopping},
    types::LeaderState,
};
use crate::sim_context::scoped;

/// A read's confirmation by a quorum takes a round trip; longer means that there is none.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);
/// Reads that may wait; beyond it callers are told.
const QUEUE: usize = 16 << 10;

/// What a node's reads share.
pub struct Reads {
    /// Read points of this node as the leader, for itself and for followers that ask.
    here: ReadPoints,
    /// Read points asked of another leader.
    elsewhere: ReadPoints,
    /// Rounds that read points took here, and questions that they took to a leader elsewhere.
    rounds: [AtomicU64; 2],
    /// Whether this process has once applied all that was committed when it asked.
    caught_up: AtomicBool,
}

impl Reads {
    /// The asking ends, and the answering ones for [`Consensus::answer_reads`].
    pub fn new() -> (Self, [ReadRequests; 2]) {
        let (here, asked_here) = ReadPoints::new();
        let (elsewhere, asked_elsewhere) = ReadPoints::new();
        let reads = Self { here, elsewhere, rounds: Default::default(), caught_up: AtomicBool::new(false) };
        (reads, [asked_here, asked_elsewhere])
    }

    /// Rounds of this node's quorum so far, and questions to a leader elsewhere.
    pub fn rounds(&self) -> [u64; 2] {
        self.rounds.each_ref().map(|rounds| rounds.load(Ordering::Relaxed))
    }
}

impl Consensus {
    /// Returns once this node has applied everything that was committed when the call began, proven by a quorum.
    pub async fn wait_for_read_index(&self, deadline: Instant) -> Result<(), Error> {
        self.0.quarantine.check()?;
        self.read_point(deadline).await
    }

    /// The same for this node's own sake, whether it may answer others or not.
    pub(super) async fn read_point(&self, deadline: Instant) -> Result<(), Error> {
        let since = Instant::now();
        loop {
            self.check_not_halted()?;
            let attempt = match self.leader_state() {
                LeaderState::Here { .. } => self.read_index_here(deadline).await,
                LeaderState::Elsewhere { .. } => self.0.reads.elsewhere.next_by(deadline).await,
                LeaderState::Nowhere => Err(Error::NoLeader),
            };
            // A read point is good for one attempt: a retry asks for a new one.
            match attempt {
                Ok(index) => {
                    self.await_applied(index, deadline).await?;
                    self.0.reads.caught_up.store(true, Ordering::Release);
                    return Ok(());
                }
                Err(_) if Instant::now() < deadline && !self.is_isolated_leader(since) => {
                    self.await_change(deadline).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The read point of a read that begins now, if this node leads and a quorum confirms it. Reads that begin
    /// together share it.
    pub async fn read_index_here(&self, deadline: Instant) -> Result<u64, Error> {
        self.0.reads.here.next_by(deadline).await
    }

    async fn await_applied(&self, index: u64, deadline: Instant) -> Result<(), Error> {
        let mut applied = self.0.applied.clone();
        let reached = applied.wait_for(|applied| applied.is_some_and(|id| id.index >= index));
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::NotReady { why: format!("it has not applied log index {index} yet") }),
        }
    }

    /// Whether this node has once been up to date since it started: before that it answers nothing.
    pub fn caught_up(&self) -> Result<(), Error> {
        self.check_serving()?;
        if !self.0.reads.caught_up.load(Ordering::Acquire) {
            let why = "it has not caught up with the cluster since it started".into();
            return Err(Error::NotReady { why });
        }
        Ok(())
    }

    /// Asks for a read point until one is reached: from then on this node may answer from what it has applied.
    pub(super) async fn catch_up(self) {
        while !self.0.reads.caught_up.load(Ordering::Acquire) && !self.stopped() {
            let deadline = Instant::now() + READ_INDEX_TIMEOUT;
            // Sets the mark itself. Some failures are known at once: asked again without a pause they never let go.
            if self.read_point(deadline).await.is_err() {
                self.await_change(deadline).await;
            }
        }
    }

    /// Takes rounds for whoever asks, as tasks. They end with the last handle, so they hold none.
    pub(super) fn answer_reads(&self, [here, elsewhere]: [ReadRequests; 2]) {
        let (asker, forwarder) = (Arc::downgrade(&self.0), Arc::downgrade(&self.0));
        let quorum = here.answer(async move || Self::upgraded(&asker)?.ask_quorum().await);
        let leader = elsewhere.answer(async move || Self::upgraded(&forwarder)?.ask_leader().await);
        self.0.tracker.spawn(scoped(quorum));
        self.0.tracker.spawn(scoped(leader));
    }

    fn upgraded(inner: &Weak<Inner>) -> Result<Self, Error> {
        inner.upgrade().map(Self).ok_or_else(stopping)
    }

    /// One round of this leader's quorum.
    async fn ask_quorum(&self) -> Result<u64, Error> {
        self.0.reads.rounds[0].fetch_add(1, Ordering::Relaxed);
        if failpoints::is(Bug::ReadWithoutQuorum) {
            return (*self.0.applied.borrow()).map(|id| id.index).ok_or(Error::NoLeader);
        }
        let asked = async {
            let linearizer = self.0.raft.get_read_linearizer(ReadPolicy::ReadIndex);
            match tokio::time::timeout(READ_INDEX_TIMEOUT, linearizer).await {
                Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index()),
                _ => Err(Error::NoLeader),
            }
        };
        self.until_leader_changes(asked).await
    }

    /// One question to the leader elsewhere.
    async fn ask_leader(&self) -> Result<u64, Error> {
        let LeaderState::Elsewhere { id, address } = self.leader_state() else { return Err(Error::NoLeader) };
        self.0.reads.rounds[1].fetch_add(1, Ordering::Relaxed);
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        let answer = self.until_leader_changes(self.0.peers.read_index(id, &address, deadline)).await;
        if let Err(Error::NotReady { why }) = &answer {
            // It knows that this node was removed.
            self.halt(why.clone()).await;
        }
        answer
    }

    /// The answer of the leader that is asked, or that there is none because the lead has changed. Only for what may be asked
    /// twice.
    pub(super) async fn until_leader_changes<T>(
        &self,
        asked: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut lead = self.0.lead.clone();
        lead.mark_unchanged();
        tokio::select! {
            biased;
            answer = asked => answer,
            _ = lead.changed() => Err(Error::NoLeader),
        }
    }
}

type Waiting = oneshot::Sender<Result<u64, Error>>;

/// Where read points are asked for.
struct ReadPoints(mpsc::Sender<Waiting>);

/// Those who asked.
pub struct ReadRequests(mpsc::Receiver<Waiting>);

impl ReadPoints {
    /// The asking end and the answering one.
    fn new() -> (Self, ReadRequests) {
        let (queue, waiting) = mpsc::channel(QUEUE);
        (Self(queue), ReadRequests(waiting))
    }

    /// What a round that begins after this call finds.
    async fn next(&self) -> Result<u64, Error> {
        let (reply, answer) = oneshot::channel();
        self.0.try_send(reply).map_err(|refused| rejected_by_queue(refused, "reads waiting").1)?;
        answer.await.unwrap_or_else(|_| Err(stopping()))
    }

    /// The same, or that there is none in time.
    async fn next_by(&self, deadline: Instant) -> Result<u64, Error> {
        tokio::time::timeout_at(deadline, self.next()).await.unwrap_or(Err(Error::NoLeader))
    }
}

impl ReadRequests {
    /// Answers all that wait with one `round`, again and again, until nobody can ask any more.
    async fn answer(mut self, mut round: impl AsyncFnMut() -> Result<u64, Error>) {
        let (mut waiting, mut last) = (Vec::new(), None);
        while self.0.recv_many(&mut waiting, QUEUE).await > 0 {
            waiting.retain(|reply| !reply.is_closed());
            if waiting.is_empty() {
                continue;
            }
            let mut point = round().await;
            if failpoints::is(Bug::ReadPointReused) {
                point = point.or_else(|error| last.ok_or(error));
                last = point.as_ref().ok().copied();
            }
            waiting.drain(..).for_each(|reply| drop(reply.send(point.clone())));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{future::join_all, poll};
    use tokio::{sync::Semaphore, task::yield_now};

    use super::*;

    /// A thousand reads at once are two rounds: the one they find under way, and one for all who came meanwhile.
    #[tokio::test]
    async fn reads_share_rounds_and_none_takes_a_round_that_began_before_it() {
        let (points, questions) = ReadPoints::new();
        let (rounds, gate) = (Arc::new(AtomicU64::new(0)), Arc::new(Semaphore::new(0)));
        let (counted, quorum) = (rounds.clone(), gate.clone());
        tokio::spawn(questions.answer(async move || {
            let round = counted.fetch_add(1, Ordering::SeqCst) + 1;
            quorum.acquire().await.expect("it is never closed").forget();
            Ok(round)
        }));
        let mut first = Box::pin(points.next());
        assert!(poll!(&mut first).is_pending());
        while rounds.load(Ordering::SeqCst) == 0 {
            yield_now().await;
        }
        let mut late = join_all((0..1_000).map(|_| points.next()));
        assert!(poll!(&mut late).is_pending());
        gate.add_permits(10);
        let late = late.await;
        assert!(late.iter().all(|point| matches!(point, Ok(2))), "a round that began before served a read");
        assert!(matches!(first.await, Ok(1)));
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn nobody_waits_for_a_round_that_nobody_wants_and_every_wait_ends() {
        let (points, questions) = ReadPoints::new();
        drop(tokio::time::timeout(Duration::ZERO, points.next()).await);
        let answering = tokio::spawn(questions.answer(async || Err(Error::NoLeader)));
        assert!(matches!(points.next().await, Err(Error::NoLeader)));
        answering.abort();
        let _ = answering.await;
        assert!(matches!(points.next().await, Err(Error::NotReady { .. })));
    }
}
