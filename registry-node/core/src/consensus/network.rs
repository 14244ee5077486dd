//! What Raft asks of the other nodes: openraft's clients, a deadline on every call, and what an answer changes here
//! while this node leads.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use futures_util::Stream;
use openraft::{
    ErrorSubject, ErrorVerb, OptionalSend, Raft, RaftMetrics, RaftNetworkFactory, RaftNetworkV2,
    StorageError,
    async_runtime::watch::WatchReceiver,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use proto::raft::v1::{self as pb, append_response::Result as Answer, raft_client::RaftClient};
use tokio::{sync::mpsc, time::Instant};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{
    append_stream::{AppendStream, coalesce_commits},
    codec,
    disk_space::Refusals,
    error::Error,
    message::{self, to_log_id, to_vote},
    peers::{Peers, Purpose, Wire},
    state_machine::StateMachine,
    types::{Address, Payload, Snapshot, Types, Vote},
};
use crate::config::{Config, Timers};

/// A snapshot of which a peer takes no further chunk for so long is begun anew. The whole takes as long as it takes.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// A peer that has it all writes it to its disk before it answers. So many bytes in a second are expected of the slowest.
const INSTALLED_PER_SECOND: u64 = 1 << 20;

/// Makes openraft's clients; they share the lasting channels. Cheap to clone.
#[derive(Clone)]
pub struct Network(Arc<Inner>);

struct Inner {
    timers: Timers,
    peers: Peers,
    /// Ours, for what a peer's answer must change here when we lead.
    raft: OnceLock<Raft<Types, StateMachine>>,
    /// Peers that may fall back behind what they had acknowledged, because they said that they lost it.
    reverting: Mutex<BTreeSet<u64>>,
    refusals: Refusals,
}

impl Network {
    pub fn new(config: &Config, peers: Peers) -> Self {
        let (raft, reverting, refusals) = (OnceLock::new(), Mutex::default(), Refusals::default());
        Self(Arc::new(Inner { timers: config.timers, peers, raft, reverting, refusals }))
    }

    /// From now on peers that have lost their log can be repaired from here.
    pub fn leads_with(&self, raft: Raft<Types, StateMachine>) {
        assert!(self.0.raft.set(raft).is_ok(), "consensus starts once");
    }

    /// Fails with [`Error::DiskFull`] while nothing can be committed from here because too few voters have room.
    pub fn check_quorum_space(&self) -> Result<(), Error> {
        self.0.raft.get().map_or(Ok(()), |raft| self.0.refusals.check(raft))
    }

    fn link(&self, id: u64, address: &Address, purpose: Purpose) -> Link {
        Link {
            client: self.0.peers.client(id, &address.peer, purpose),
            header: self.0.peers.header(id),
            append_stream: AppendStream::default(),
            network: self.clone(),
            id,
            purpose,
            answered: Instant::now(),
        }
    }

    /// A peer has lost entries that it had acknowledged: without leave openraft takes that for a broken promise
    /// and never sends them again. Must be known before openraft sees the conflict.
    async fn let_revert(&self, id: u64) {
        let Some(raft) = self.0.raft.get() else { return };
        if matches!(raft.trigger().allow_next_revert(&id, true).await, Ok(Ok(())))
            && self.0.reverting.lock().expect("no panic while it is held").insert(id)
        {
            tracing::warn!(peer = id, "the peer has lost its log and is repaired from here");
        }
    }

    /// The peer takes entries again: the leave ends.
    async fn end_revert(&self, id: u64) {
        let ended = self.0.reverting.lock().expect("no panic while it is held").remove(&id);
        if let Some(raft) = self.0.raft.get().filter(|_| ended) {
            let _ = raft.trigger().allow_next_revert(&id, false).await; // not leading any more: there is no leave
        }
    }

    /// Whether this node's log does not reach back to `index` any more. A stream of entries that was begun before
    /// would wait for them for ever: once it has failed, openraft sends a snapshot.
    fn has_purged(&self, index: u64) -> bool {
        let purged = |raft: &Raft<Types, StateMachine>| raft.data_metrics().borrow_watched().purged;
        self.0.raft.get().and_then(purged).is_some_and(|purged| purged.index >= index)
    }

    /// Returns once a quorum has answered this leader lately, or within `patience` fails. `since` counts as its
    /// last answer if there was none.
    ///
    /// To a follower whatever its leader sends is a sign of life, be it entries that nobody acknowledges or the mark of
    /// what is committed: one of them in the silence in which the others would elect, and a leader that is heard and
    /// hears nothing is not replaced. Heartbeats openraft holds back by itself.
    async fn hear_quorum(&self, since: Instant, patience: Duration) -> Result<(), RPCError<Types>> {
        let Some(raft) = self.0.raft.get() else { return Ok(()) };
        let mut metrics = raft.metrics();
        let heard = async {
            loop {
                let silence = quorum_silence(&metrics.borrow_watched());
                let silence = silence.unwrap_or_else(|| since.elapsed());
                if silence < self.0.timers.election_max || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        let silent = |_| RPCError::Network(NetworkError::from_string("no quorum has answered lately"));
        tokio::time::timeout(patience, heard).await.map_err(silent)
    }
}

/// Since a quorum answered this leader; none if none has yet.
pub fn quorum_silence(metrics: &RaftMetrics<Types>) -> Option<Duration> {
    if metrics.membership_config.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO); // it is a quorum by itself
    }
    metrics.last_quorum_acked.map(|at| openraft::Instant::elapsed(&at.into_inner()))
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, address: &Address) -> Link {
        // Every election begins with this, and what was said before it may be long past.
        self.0.refusals.forget(target);
        self.link(target, address, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, address: &Address) -> Link {
        self.link(target, address, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, address: &Address) -> Link {
        self.link(target, address, Purpose::Snapshot)
    }
}

/// What became of appends, in their order.
type Appended<'s> = BoxStream<'s, Result<StreamAppendResult<Types>, RPCError<Types>>>;

/// openraft's client of one peer for one purpose.
pub struct Link {
    client: RaftClient<Wire>,
    header: Option<pb::PeerHeader>,
    append_stream: AppendStream,
    network: Network,
    id: u64,
    purpose: Purpose,
    /// When the peer last answered an append, or since when it could have.
    answered: Instant,
}

impl Link {
    /// An append with entries waits for the follower's disk, however busy; a heartbeat must not.
    fn patience(&self, option: &RPCOption) -> Duration {
        match self.purpose {
            Purpose::Log => option.hard_ttl().max(2 * self.network.0.timers.election_max),
            _ => option.hard_ttl(),
        }
    }

    async fn vote_call(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
        pre: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = pb::VoteRequest {
            header: self.header.clone(),
            vote: Some(to_vote(&request.vote)),
            last_log: request.last_log_id.as_ref().map(to_log_id),
            leadership_transfer: request.leadership_transfer,
        };
        let patience = self.patience(&option);
        let answer = match pre {
            true => within(patience, self.client.pre_vote(request)).await?,
            false => within(patience, self.client.vote(request)).await?,
        };
        let mut answer = message::voted(&answer).map_err(garbled)?;
        if pre && !answer.vote_granted {
            // openraft takes the vote of a leader that refuses for a newer one than its own vote for that leader, and
            // gives up the round before the others have answered: who always answers first would prevent elections.
            answer.vote.committed = false;
        }
        Ok(answer)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Payload;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Types>, RPCError<Types>> {
        let (patience, replicates) = (self.patience(&option), !request.entries.is_empty());
        if self.purpose == Purpose::Log {
            let next = request.prev_log_id.as_ref().map_or(0, |id| id.index + 1);
            if !replicates && self.network.has_purged(next) {
                return Err(RPCError::Network(NetworkError::from_string("what comes next has been purged")));
            }
            if self.answered.elapsed() >= self.network.0.timers.election_max {
                self.network.hear_quorum(self.answered, patience).await?;
            }
        }
        let call = pb::AppendRequest {
            header: self.header.clone(),
            vote: Some(to_vote(&request.vote)),
            prev: request.prev_log_id.as_ref().map(to_log_id),
            entries: request.entries.iter().map(codec::encode_entry).collect(),
            leader_commit: request.leader_commit.as_ref().map(to_log_id),
        };
        let sent = async {
            let answer = self.append_stream.append(&mut self.client, call).await;
            if replicates {
                self.network.0.refusals.note(self.id, &answer);
            }
            answer
        };
        let answer = within(patience, sent).await?;
        self.answered = Instant::now();
        let appended = message::appended(&request, &answer).map_err(garbled)?;
        match answer.result {
            Some(Answer::Success(_)) if replicates => self.network.end_revert(self.id).await,
            Some(Answer::Conflict(conflict)) if conflict.log_lost => self.network.let_revert(self.id).await,
            _ => {}
        }
        Ok(appended)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Appended<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        stream_append_sequential(self, coalesce_commits(appends), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.vote_call(request, option, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.vote_call(request, option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let total_bytes = snapshot.snapshot.bytes();
        let meta = pb::SnapshotMeta {
            header: self.header.clone(),
            vote: Some(to_vote(&vote)),
            last_log: snapshot.meta.last_log_id.as_ref().map(to_log_id),
            membership: codec::encode_stored_membership(&snapshot.meta.last_membership).into(),
            total_bytes,
        };
        let (to, chunks) = mpsc::channel(1);
        let too_late = async {
            hand_over(meta, snapshot.snapshot, to).await?;
            let patience = SNAPSHOT_TIMEOUT + Duration::from_secs(total_bytes / INSTALLED_PER_SECOND);
            tokio::time::sleep(patience).await;
            Err(broken_off(format!("it is not installed after {patience:?}")))
        };
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = self.client.install_snapshot(ReceiverStream::new(chunks)) => answer,
            failure = too_late => return failure,
        };
        self.network.0.refusals.note(self.id, &answer);
        let refused = |status: Status| Unreachable::<Types>::from_string(status.to_string());
        let answer = answer.map_err(refused)?.into_inner();
        message::installed(&answer).map_err(|error| broken_off(error.message()))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = pb::TransferLeaderRequest {
            header: self.header.clone(),
            from_leader: Some(to_vote(request.from_leader())),
            to_node: *request.to_node_id(),
            last_log: request.last_log_id().map(to_log_id),
        };
        within(self.patience(&option), self.client.transfer_leader(request)).await?;
        Ok(Ok(()))
    }
}

/// A call of Raft's own, with its deadline. An unreachable peer is given a pause, others are tried again at once.
async fn within<T>(
    patience: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RPCError<Types>> {
    match tokio::time::timeout(patience, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(RPCError::Unreachable(Unreachable::from_string(status.to_string()))),
        Err(_) => Err(RPCError::Network(NetworkError::from_string(format!("no answer within {patience:?}")))),
    }
}

/// Hands a snapshot to a call, chunk by chunk as the peer takes them.
async fn hand_over(
    meta: pb::SnapshotMeta,
    payload: Payload,
    to: mpsc::Sender<pb::SnapshotChunk>,
) -> Result<(), StreamingError<Types>> {
    // For a peer that is away, which does not take even this, nothing is read; for one that refuses it, hardly anything.
    taken(&to, pb::SnapshotChunk { meta: Some(meta), ..Default::default() }).await?;
    // The rest is read at once: over a slow link the next snapshot is there before the end of this one has gone, and takes
    // its place on the disk.
    let (what, done) = (ErrorSubject::Snapshot(None), ErrorVerb::Read);
    let unreadable = |error| StorageError::<Types>::from_io_error(what, done, error);
    let chunks = payload.chunks().await.map_err(unreadable)?;
    for data in chunks.ok_or_else(|| broken_off("a newer one has taken its place"))? {
        taken(&to, pb::SnapshotChunk { data, ..Default::default() }).await?;
    }
    taken(&to, pb::SnapshotChunk { last: true, ..Default::default() }).await
}

/// Returns when the peer has taken a chunk, or when the call has ended, which then says why.
async fn taken(
    to: &mpsc::Sender<pb::SnapshotChunk>,
    chunk: pb::SnapshotChunk,
) -> Result<(), StreamingError<Types>> {
    let taken = async {
        let _ = to.send(chunk).await;
        let _ = to.reserve().await; // there is room for one: it has gone
    };
    let still = |_| broken_off(format!("nothing of it was taken for {SNAPSHOT_TIMEOUT:?}"));
    tokio::time::timeout(SNAPSHOT_TIMEOUT, taken).await.map_err(still)
}

fn broken_off(why: impl std::fmt::Display) -> StreamingError<Types> {
    StreamingError::Network(NetworkError::from_string(format!("sending a snapshot: {why}")))
}

/// An answer that Raft must not see.
fn garbled(error: Status) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(format!("the answer is garbled: {}", error.message())))
}
