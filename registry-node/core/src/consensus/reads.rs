//! Linearizable reads. A node serves a read once it has applied the read index: the commit index at the start of the
//! read, confirmed by the leader's quorum.
//!
//! Reads share read index rounds. All reads that arrive during a round wait for the next one, so a node has one request
//! in flight to the quorum or the leader, regardless of the number of reads.
//!
//! A read must see everything committed before it began. A round therefore serves only reads that arrived before the
//! round started, and a retry requests a new read index.

use std::{
    sync::{
        Arc,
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
    error::{Error, rejected_by_queue, stopping},
    leadership::Leadership,
    node::Node,
    types::LeaderState,
};

/// Timeout of a read index round. A round needs one round trip, so a timeout indicates that there is no quorum.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum queued reads. Further reads are rejected.
const QUEUE: usize = 16 << 10;

/// The state shared by a node's reads.
pub struct Reads {
    node: Arc<Node>,
    /// Requests that this node serves as the leader, for itself and for followers.
    here: ReadPoints,
    /// Requests for a remote leader.
    elsewhere: ReadPoints,
    rounds: Arc<Rounds>,
    /// Whether this process has applied a read index at least once.
    caught_up: AtomicBool,
}

impl Reads {
    /// Spawns the tasks that run read index rounds. They end with the last handle.
    pub fn start(node: Arc<Node>, leadership: Arc<Leadership>) -> Arc<Self> {
        let ((here, for_quorum), (elsewhere, for_leader)) = (ReadPoints::new(), ReadPoints::new());
        let rounds = Arc::new(Rounds { node: node.clone(), leadership, counts: Default::default() });
        let (local, remote) = (rounds.clone(), rounds.clone());
        node.spawn(for_quorum.answer(async move || local.ask_quorum().await));
        node.spawn(for_leader.answer(async move || remote.ask_leader().await));
        Arc::new(Self { node, here, elsewhere, rounds, caught_up: AtomicBool::new(false) })
    }

    /// Returns the number of local quorum rounds, and of requests to a remote leader.
    pub fn rounds(&self) -> [u64; 2] {
        self.rounds.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns once this node has applied everything that was committed when the call began, proven by a quorum.
    pub async fn wait_for_read_index(&self, deadline: Instant) -> Result<(), Error> {
        self.node.check_serving()?;
        self.read_point(deadline).await
    }

    /// Like `wait_for_read_index`, but also works in quarantine. For internal use.
    pub async fn read_point(&self, deadline: Instant) -> Result<(), Error> {
        let since = Instant::now();
        loop {
            self.node.check_not_halted()?;
            let attempt = match self.node.leader_state() {
                LeaderState::Here { .. } => self.read_index_here(deadline).await,
                LeaderState::Elsewhere { .. } => self.elsewhere.next_by(deadline).await,
                LeaderState::Nowhere => Err(Error::NoLeader),
            };
            // A read index is valid for one attempt. A retry requests a new one.
            match attempt {
                Ok(index) => {
                    self.await_applied(index, deadline).await?;
                    self.node.await_min_level(deadline).await?;
                    self.caught_up.store(true, Ordering::Release);
                    return Ok(());
                }
                Err(_) if Instant::now() < deadline && !self.node.is_isolated_leader(since) => {
                    self.node.await_change(deadline).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the read index for a read that begins now, if this node is the leader and a quorum confirms it.
    /// Concurrent reads share one round.
    pub async fn read_index_here(&self, deadline: Instant) -> Result<u64, Error> {
        self.here.next_by(deadline).await
    }

    async fn await_applied(&self, index: u64, deadline: Instant) -> Result<(), Error> {
        let mut applied = self.node.applied().clone();
        let reached = applied.wait_for(|applied| applied.is_some_and(|id| id.index >= index));
        match tokio::time::timeout_at(deadline, reached).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::NotReady { why: format!("log index {index} has not been applied yet") }),
        }
    }

    /// Fails unless this node is in service and has caught up at least once since it started.
    pub fn caught_up(&self) -> Result<(), Error> {
        self.node.check_serving()?;
        if !self.caught_up.load(Ordering::Acquire) {
            let why = "the node has not caught up with the cluster since it started".into();
            return Err(Error::NotReady { why });
        }
        Ok(())
    }

    /// Retries until a read index has been applied. After that, this node may serve reads from its local state.
    pub async fn catch_up(self: Arc<Self>) {
        while !self.caught_up.load(Ordering::Acquire) && !self.node.stopped() {
            let deadline = Instant::now() + READ_INDEX_TIMEOUT;
            // `read_point` sets `caught_up`. It can fail without yielding, so pause to avoid a busy loop.
            if self.read_point(deadline).await.is_err() {
                self.node.await_change(deadline).await;
            }
        }
    }
}

/// Obtains read indices.
struct Rounds {
    node: Arc<Node>,
    leadership: Arc<Leadership>,
    /// The number of local quorum rounds, and of requests to a remote leader.
    counts: [AtomicU64; 2],
}

impl Rounds {
    /// Confirms leadership with a quorum and returns the read index.
    async fn ask_quorum(&self) -> Result<u64, Error> {
        self.counts[0].fetch_add(1, Ordering::Relaxed);
        if failpoints::is(Bug::ReadWithoutQuorum) {
            return (*self.node.applied().borrow()).map(|id| id.index).ok_or(Error::NoLeader);
        }
        let asked = async {
            let linearizer = self.node.raft().get_read_linearizer(ReadPolicy::ReadIndex);
            match tokio::time::timeout(READ_INDEX_TIMEOUT, linearizer).await {
                Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index()),
                _ => Err(Error::NoLeader),
            }
        };
        self.node.until_leader_changes(self.node.id(), asked).await
    }

    /// Requests a read index from the remote leader.
    async fn ask_leader(&self) -> Result<u64, Error> {
        let LeaderState::Elsewhere { id, address } = self.node.leader_state() else {
            return Err(Error::NoLeader);
        };
        self.counts[1].fetch_add(1, Ordering::Relaxed);
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        let answer =
            self.node.until_leader_changes(id, self.node.peers().read_index(id, &address, deadline)).await;
        if let Err(Error::NotReady { why }) = &answer {
            // The leader reported that this node was removed.
            self.leadership.halt(why.clone()).await;
        }
        answer
    }
}

type Waiting = oneshot::Sender<Result<u64, Error>>;

/// The sending side of a queue of read index requests.
struct ReadPoints(mpsc::Sender<Waiting>);

/// The receiving side of a queue of read index requests.
struct ReadRequests(mpsc::Receiver<Waiting>);

impl ReadPoints {
    /// Creates both sides of the queue.
    fn new() -> (Self, ReadRequests) {
        let (queue, waiting) = mpsc::channel(QUEUE);
        (Self(queue), ReadRequests(waiting))
    }

    /// Returns the result of a round that begins after this call.
    async fn next(&self) -> Result<u64, Error> {
        let (reply, answer) = oneshot::channel();
        self.0.try_send(reply).map_err(|refused| rejected_by_queue(refused, "reads waiting").1)?;
        answer.await.unwrap_or_else(|_| Err(stopping()))
    }

    /// Like `next`, but fails with [`Error::NoLeader`] at `deadline`.
    async fn next_by(&self, deadline: Instant) -> Result<u64, Error> {
        tokio::time::timeout_at(deadline, self.next()).await.unwrap_or(Err(Error::NoLeader))
    }
}

impl ReadRequests {
    /// Serves each batch of queued requests with one `round`, until the queue is closed.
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

    /// 1,000 reads that arrive during a round all share the next round.
    #[tokio::test]
    async fn concurrent_reads_share_the_next_round() {
        let (points, questions) = ReadPoints::new();
        let (rounds, gate) = (Arc::new(AtomicU64::new(0)), Arc::new(Semaphore::new(0)));
        let (counted, quorum) = (rounds.clone(), gate.clone());
        tokio::spawn(questions.answer(async move || {
            let round = counted.fetch_add(1, Ordering::SeqCst) + 1;
            quorum.acquire().await.expect("the semaphore is never closed").forget();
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
        assert!(
            late.iter().all(|point| matches!(point, Ok(2))),
            "a read was served by a round that began before it"
        );
        assert!(matches!(first.await, Ok(1)));
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn reads_return_after_cancellation_and_shutdown() {
        let (points, questions) = ReadPoints::new();
        drop(tokio::time::timeout(Duration::ZERO, points.next()).await);
        let answering = tokio::spawn(questions.answer(async || Err(Error::NoLeader)));
        assert!(matches!(points.next().await, Err(Error::NoLeader)));
        answering.abort();
        let _ = answering.await;
        assert!(matches!(points.next().await, Err(Error::NotReady { .. })));
    }
}
