//! openraft's network layer: the clients for Raft RPCs, their timeouts, and the leader's handling of the responses.

mod pipeline;

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures_util::{Stream, StreamExt, stream};
use openraft::{
    ErrorSubject, ErrorVerb, OptionalSend, Raft, RaftNetworkFactory, RaftNetworkV2, StorageError,
    async_runtime::watch::WatchReceiver,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
    },
};
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use tokio::{
    sync::{Mutex, mpsc},
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::warn;

use super::{
    append_stream::AppendStream,
    batch_size::BatchSize,
    clients::{Peers, Purpose},
    dialer::Wire,
    disk_space::Refusals,
    message::{self, to_log_id, to_vote},
    reverts::Reverts,
};
use crate::{
    config::{Config, Timers},
    consensus::{
        codec,
        error::Error,
        store::{snapshot_spacing::SnapshotSpacing, state_machine::StateMachine},
        types::{Address, Chunks, LogId, Payload, Snapshot, Types, Vote, quorum_silence},
    },
};

/// A snapshot transfer restarts if the peer accepts no chunk for this long. The total duration is not limited.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest expected disk speed, in bytes per second. A peer writes the snapshot to disk before it responds.
const INSTALLED_PER_SECOND: u64 = 1 << 20;
/// The first chunks of a snapshot only fill the buffers of the connection, so they do not show that the peer gets any.
const BUFFER_FILL_TIME: Duration = Duration::from_secs(1);
/// A snapshot transfer that lasts this long is logged with its speed.
const SNAPSHOT_SLOW: Duration = Duration::from_secs(10);

/// Creates openraft's clients, which share persistent channels. Cheap to clone.
#[derive(Clone)]
pub struct Network(Arc<Inner>);

struct Inner {
    timers: Timers,
    peers: Peers,
    /// The local Raft instance, which a leader updates from its peers' responses.
    raft: OnceLock<Raft<Types, StateMachine>>,
    reverts: Reverts,
    refusals: Refusals,
    /// The last log id and the chunks of the snapshot being sent. Transfers to several peers share them.
    outgoing: Mutex<(Option<LogId>, Weak<Chunks>)>,
    /// When a peer last accepted a chunk of a snapshot.
    chunk_sent: std::sync::Mutex<Option<Instant>>,
    spacing: SnapshotSpacing,
}

impl Network {
    pub fn new(config: &Config, peers: Peers, spacing: SnapshotSpacing) -> Self {
        let (raft, reverts, refusals) = (OnceLock::new(), Reverts::default(), Refusals::default());
        Self(Arc::new(Inner {
            timers: config.timers,
            peers,
            raft,
            reverts,
            refusals,
            outgoing: Mutex::default(),
            chunk_sent: Default::default(),
            spacing,
        }))
    }

    /// Sets the local Raft instance, which is needed to repair peers that have lost their log.
    pub fn set_raft(&self, raft: Raft<Types, StateMachine>) {
        assert!(self.0.raft.set(raft).is_ok(), "consensus is started only once");
    }

    /// Fails with [`Error::DiskFull`] while too few voters have disk space for this leader to commit.
    pub fn check_quorum_space(&self) -> Result<(), Error> {
        self.0.raft.get().map_or(Ok(()), |raft| self.0.refusals.check(raft))
    }

    /// Returns whether a peer has accepted a chunk of a snapshot within `period`.
    pub fn has_sent_snapshot_within(&self, period: Duration) -> bool {
        self.0.chunk_sent.lock().expect("the lock is not poisoned").is_some_and(|at| at.elapsed() < period)
    }

    /// Returns the chunks of a snapshot, or `None` if a newer one has replaced it.
    async fn chunks_of(&self, snapshot: Snapshot) -> std::io::Result<Option<Arc<Chunks>>> {
        let (mut outgoing, last) = (self.0.outgoing.lock().await, snapshot.meta.last_log_id);
        self.0.spacing.note_transfer(last.map_or(0, |id| id.index));
        if let Some(chunks) = outgoing.1.upgrade().filter(|_| outgoing.0 == last) {
            return Ok(Some(chunks));
        }
        let chunks = snapshot.snapshot.chunks().await?.map(Arc::new);
        *outgoing = (last, chunks.as_ref().map(Arc::downgrade).unwrap_or_default());
        Ok(chunks)
    }

    fn link(&self, id: u64, address: &Address, purpose: Purpose) -> Link {
        Link {
            peer: address.peer.clone(),
            header: self.0.peers.header(id),
            append_stream: AppendStream::new(self.0.timers.election_min),
            network: self.clone(),
            id,
            purpose,
            answered: Instant::now(),
            batch_size: BatchSize::default(),
            warned: None,
            small_packets: false,
        }
    }

    /// Returns a client for the current address of member `id`, which may no longer be `peer`.
    fn client(&self, id: u64, peer: &str, purpose: Purpose) -> RaftClient<Wire> {
        let membership =
            self.0.raft.get().map(|raft| raft.server_metrics().borrow_watched().membership_config.clone());
        let current = membership.as_ref().and_then(|membership| membership.get_node(&id));
        self.0.peers.client(id, current.map_or(peer, |address| &address.peer), purpose)
    }

    /// Waits until a quorum has recently acknowledged this leader, and fails after `timeout`. If no quorum has yet,
    /// `since` counts as the last acknowledgement.
    ///
    /// Every append, even one that only carries the commit index, resets a follower's election timer. A leader that can
    /// send but not receive must therefore stop sending, or it is never replaced. openraft already suppresses
    /// heartbeats.
    async fn wait_for_quorum(&self, since: Instant, timeout: Duration) -> Result<(), RPCError<Types>> {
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
        let silent = |_| RPCError::Network(NetworkError::from_string("no recent response from a quorum"));
        tokio::time::timeout(timeout, heard).await.map_err(silent)
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, address: &Address) -> Link {
        // Called after every election. What a peer reported in an earlier term may be out of date.
        self.0.refusals.forget(target);
        self.0.reverts.forget(target);
        self.link(target, address, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, address: &Address) -> Link {
        self.link(target, address, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, address: &Address) -> Link {
        self.link(target, address, Purpose::Snapshot)
    }
}

/// The results of a stream of appends, in order.
type Appended<'s> = BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>;

/// openraft's client of one peer for one purpose.
pub struct Link {
    /// The peer's URL when this link was created.
    peer: String,
    header: Option<pb::PeerHeader>,
    append_stream: AppendStream,
    network: Network,
    id: u64,
    purpose: Purpose,
    /// The time of the last response to an append or to `check_responses_arrive`, or of this link's creation.
    answered: Instant,
    batch_size: BatchSize,
    /// When slow appends were last logged.
    warned: Option<Instant>,
    /// Whether the link needed small packets at the last append.
    small_packets: bool,
}

impl Link {
    fn client(&self, purpose: Purpose) -> RaftClient<Wire> {
        self.network.client(self.id, &self.peer, purpose)
    }

    /// Returns the RPC timeout. The response to a heartbeat confirms the leader for the maximum election timeout, so it
    /// is worth waiting that long. Appends and votes also wait for the peer's disk.
    fn timeout(&self, option: &RPCOption) -> Duration {
        let election_max = self.network.0.timers.election_max;
        option.hard_ttl().max(if self.purpose == Purpose::Log { 2 * election_max } else { election_max })
    }

    /// Succeeds if this leader has a quorum, or if the peer responds to a call that does not reset its election timer.
    ///
    /// Without a quorum, openraft alternates between silence and phases of heartbeats. If the leader can send but not
    /// receive, each phase would prevent an election for as long as it lasts.
    async fn check_responses_arrive(&mut self, timeout: Duration) -> Result<(), RPCError<Types>> {
        let Some(raft) = self.network.0.raft.get() else { return Ok(()) };
        let (from, silence) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.id, quorum_silence(&metrics))
        };
        if silence.is_none_or(|silence| silence >= self.network.0.timers.election_max) {
            within(
                timeout,
                self.client(Purpose::Heartbeat).identify(pb::IdentifyRequest { from, joining: false }),
            )
            .await?;
            self.answered = Instant::now();
        }
        Ok(())
    }

    async fn vote_call(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
        pre: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        if self.network.0.peers.known_commit().is_after(request.last_log_id) {
            return Err(unreachable("this node lacks committed entries, so it must not be elected"));
        }
        let request = pb::VoteRequest {
            header: self.header.clone(),
            vote: Some(to_vote(&request.vote)),
            last_log: request.last_log_id.as_ref().map(to_log_id),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        };
        let (timeout, mut client) = (self.timeout(&option), self.client(Purpose::Heartbeat));
        let answer = match pre {
            true => within(timeout, client.pre_vote(request)).await?,
            false => within(timeout, client.vote(request)).await?,
        };
        message::voted(&answer).map_err(malformed_response)
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Payload;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let mut results = RaftNetworkV2::stream_append(self, stream::iter([request]), option).await?;
        results.next().await.expect("the first request has a result")
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Appended<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let timeout = self.timeout(&option);
        Box::pin(async move { Ok(pipeline::replicate(self, Box::pin(appends), timeout)) })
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
        let mut client = self.client(Purpose::Snapshot);
        let too_late = async {
            send_snapshot(&self.network, meta, snapshot, to).await?;
            let timeout = SNAPSHOT_TIMEOUT + Duration::from_secs(total_bytes / INSTALLED_PER_SECOND);
            tokio::time::sleep(timeout).await;
            Err(snapshot_error(format!("the peer did not install the snapshot within {timeout:?}")))
        };
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = client.install_snapshot(ReceiverStream::new(chunks)) => answer,
            failure = too_late => return failure,
        };
        self.network.0.refusals.note(self.id, &answer);
        let refused = |status: Status| Unreachable::<Types>::from_string(status.to_string());
        let answer = answer.map_err(refused)?.into_inner();
        message::installed(&answer).map_err(|error| snapshot_error(error.message()))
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
        within(self.timeout(&option), self.client(Purpose::Heartbeat).transfer_leader(request)).await?;
        Ok(Ok(()))
    }
}

/// Runs a Raft RPC with a timeout. openraft backs off after an error status and retries immediately after a timeout.
async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RPCError<Types>> {
    within_since(Instant::now(), timeout, call).await
}

/// Like [`within`], for a timeout that has begun at `start`.
async fn within_since<T>(
    start: Instant,
    timeout: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RPCError<Types>> {
    match tokio::time::timeout_at(start + timeout, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(unreachable(status)),
        Err(_) => {
            Err(RPCError::Network(NetworkError::from_string(format!("no response within {timeout:?}"))))
        }
    }
}

/// An error after which openraft backs off.
fn unreachable(why: impl std::fmt::Display) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::from_string(why.to_string()))
}

/// Feeds a snapshot into the request stream, at the rate at which the peer accepts chunks.
async fn send_snapshot(
    network: &Network,
    meta: pb::SnapshotMeta,
    snapshot: Snapshot,
    to: mpsc::Sender<pb::SnapshotChunk>,
) -> Result<(), StreamingError<Types>> {
    let (peer, total_bytes) = (meta.header.as_ref().map(|header| header.to), meta.total_bytes);
    // Send the metadata first, so that the snapshot is not read for an unreachable peer, and rarely for one that
    // rejects it.
    taken(&to, pb::SnapshotChunk { meta: Some(meta), ..Default::default() }).await?;
    // Read all chunks now. On a slow link, the next snapshot can replace this one on disk before the transfer ends.
    let (what, done) = (ErrorSubject::Snapshot(None), ErrorVerb::Read);
    let unreadable = |error| StorageError::<Types>::from_io_error(what, done, error);
    let chunks = network.chunks_of(snapshot).await.map_err(unreadable)?;
    let began = Instant::now();
    let (mut sent_bytes, mut slow_at) = (0, Some(began + SNAPSHOT_SLOW));
    for data in chunks.ok_or_else(|| snapshot_error("replaced by a newer snapshot"))?.iter() {
        taken(&to, pb::SnapshotChunk { data: data.clone(), ..Default::default() }).await?;
        let now = Instant::now();
        if now >= began + BUFFER_FILL_TIME {
            *network.0.chunk_sent.lock().expect("the lock is not poisoned") = Some(now);
        }
        sent_bytes += data.len();
        if slow_at.take_if(|at| now >= *at).is_some() {
            warn!(
                peer,
                sent_bytes,
                total_bytes,
                "the peer receives a snapshot slowly, and has had only a part of it after {SNAPSHOT_SLOW:?}: check the bandwidth of its link"
            );
        }
    }
    taken(&to, pb::SnapshotChunk { last: true, ..Default::default() }).await
}

/// Sends a chunk and waits until it is consumed or the RPC has ended. The RPC reports its own error.
async fn taken(
    to: &mpsc::Sender<pb::SnapshotChunk>,
    chunk: pb::SnapshotChunk,
) -> Result<(), StreamingError<Types>> {
    let taken = async {
        let _ = to.send(chunk).await;
        let _ = to.reserve().await; // the capacity is 1, so the chunk has been consumed
    };
    let still = |_| snapshot_error(format!("the peer accepted no chunk for {SNAPSHOT_TIMEOUT:?}"));
    tokio::time::timeout(SNAPSHOT_TIMEOUT, taken).await.map_err(still)
}

fn snapshot_error(why: impl std::fmt::Display) -> StreamingError<Types> {
    StreamingError::Network(NetworkError::from_string(format!("failed to send a snapshot: {why}")))
}

/// The error for a malformed response, which must not reach Raft.
fn malformed_response(error: Status) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(format!("malformed response: {}", error.message())))
}
