//! The gRPC server for requests from other nodes. It starts before bootstrap, and serves only bootstrap requests until
//! that completes. All other requests carry the ids of the cluster, sender and recipient. A request for another cluster
//! or node is rejected before it is processed. `auth` checks the sender's certificate.

mod appends;
mod auth;
mod deploy_calls;
mod port;
mod service;
pub mod snapshot_receiver;

use std::{
    io,
    sync::{Arc, OnceLock, RwLock},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use proto::raft::v1::{self as pb, raft_server};
use registry_catalog::{HASH_VERSION, InstanceId, encode_outcome};
use registry_storage::{Full, Slot, Store};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

pub use self::service::PeerService;
use self::{
    auth::{KnownNodes, Sender},
    snapshot_receiver::{holds, receive},
};
use super::{
    Consensus,
    codec::{self, Identity},
    error::{Error, removed_id_message},
    node::Node,
    peer::{
        clients::to_peer,
        message::{self, malformed_message, missing, stopped, to_log_id, to_vote},
        metadata,
    },
    types::{EncodedProposal, LogId, Snapshot, Types, Vote},
};
use crate::config::{Config, Origin};

/// Renews leases if this node is the leader. Returns false for each lost lease.
pub type Renew =
    Box<dyn Fn(Vec<(InstanceId, Option<u64>)>) -> BoxFuture<'static, Result<Vec<bool>, Error>> + Send + Sync>;

/// Serves an encoded deploy call if this node is the leader, and returns the encoded reply.
pub type ServeDeploy = Box<dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, Error>> + Send + Sync>;

/// Timeout on the leader for a request that a follower forwarded.
const FORWARDED_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for checking whether a joining node's id is free.
const KNOWS_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum proposals or heartbeats in one forwarded call.
const FORWARDED_MAX: usize = 4_096;

/// The server on the peer port. Cheap to clone.
#[derive(Clone)]
pub struct PeerServer(Arc<Inner>);

struct Inner {
    config: Config,
    store: Store,
    identity: RwLock<Option<Identity>>,
    /// Whether this node's store holds a vote or a log.
    initialised: bool,
    /// What the node is doing or waiting for until consensus has started.
    startup_phase: RwLock<String>,
    known: KnownNodes,
    consensus: OnceLock<Consensus>,
    renew: OnceLock<Renew>,
    deploys: OnceLock<ServeDeploy>,
}

impl PeerServer {
    /// A server for a node that may not be part of a cluster yet.
    pub fn new(config: &Config, store: Store, identity: Option<Identity>, initialised: bool) -> Self {
        let identity = RwLock::new(identity);
        Self(Arc::new(Inner {
            config: config.clone(),
            store,
            identity,
            initialised,
            startup_phase: RwLock::new("contacting the other nodes".into()),
            known: KnownNodes::new(config),
            consensus: OnceLock::new(),
            renew: OnceLock::new(),
            deploys: OnceLock::new(),
        }))
    }

    /// Starts serving the requests that need a running Raft instance.
    pub fn open(&self, consensus: Consensus) {
        if self.0.config.tls.as_ref().is_some_and(|tls| tls.peer_mode.is_some()) {
            let (server, node) = (self.clone(), consensus.0.node.clone());
            consensus.spawn(async move { server.0.known.learn_members(&node).await });
        }
        assert!(self.0.consensus.set(consensus).is_ok(), "consensus is started only once");
    }

    /// Starts serving the heartbeats that followers forward.
    pub fn open_leases(&self, renew: Renew) {
        assert!(self.0.renew.set(renew).is_ok(), "the lease keeper is started only once");
    }

    /// Starts serving the deploy calls that other nodes forward.
    pub fn open_deploys(&self, serve: ServeDeploy) {
        assert!(self.0.deploys.set(serve).is_ok(), "deploys are started only once");
    }

    /// Returns what the node is doing or waiting for until consensus has started.
    pub fn startup_phase(&self) -> String {
        self.0.startup_phase.read().expect("the lock is not poisoned").clone()
    }

    pub(super) fn set_startup_phase(&self, phase: String) {
        *self.0.startup_phase.write().expect("the lock is not poisoned") = phase;
    }

    /// The cluster this node belongs to, if any.
    pub fn identity(&self) -> Option<Identity> {
        self.0.identity.read().expect("the lock is not poisoned").clone()
    }

    /// Makes this node part of a cluster, durably.
    pub async fn adopt(&self, identity: Identity) -> io::Result<()> {
        self.0.store.put(Slot::Identity, codec::encode_identity(&identity)).await?;
        *self.0.identity.write().expect("the lock is not poisoned") = Some(identity);
        Ok(())
    }

    /// Returns whether the sender's id belongs to a member, and the revision of its removal, if any. For a joining node
    /// the read is linearizable, because a lagging node could have missed that the id was added.
    async fn knows(&self, asker: &pb::IdentifyRequest) -> Result<(bool, Option<u64>), Status> {
        let Some(consensus) = self.0.consensus.get() else { return Ok((false, None)) };
        if asker.joining {
            let read = consensus.wait_for_read_index(Instant::now() + KNOWS_TIMEOUT).await;
            read.map_err(|error| {
                Status::unavailable(format!("failed to check whether the node id is free: {error}"))
            })?;
        }
        let known = consensus.members().iter().any(|member| member.id == asker.from);
        Ok((known, consensus.0.node.retired_at(asker.from)))
    }

    /// Returns the consensus handle if `header` names `sender` and addresses this cluster and this node.
    fn addressed(&self, sender: Sender, header: Option<&pb::PeerHeader>) -> Result<&Consensus, Status> {
        let header = header.ok_or_else(|| Status::invalid_argument("the call has no peer header"))?;
        sender.must_be(header.from)?;
        let consensus = self
            .0
            .consensus
            .get()
            .ok_or_else(|| Status::failed_precondition("this node is still starting"))?;
        if header.cluster_id != *consensus.cluster_id() {
            let ours = consensus.cluster_id();
            return Err(Status::failed_precondition(format!(
                "this node belongs to cluster {ours}, not {:?}",
                header.cluster_id
            )));
        }
        if header.to != self.0.config.id {
            return Err(Status::failed_precondition(format!(
                "this is node {}, not node {}",
                self.0.config.id, header.to
            )));
        }
        Ok(consensus)
    }

    /// Like `addressed`, but also rejects the certificate of a node that is not a member.
    fn checked(&self, sender: Sender, header: Option<&pb::PeerHeader>) -> Result<&Consensus, Status> {
        let consensus = self.addressed(sender, header)?;
        self.0.known.check_is_member(&consensus.0.node, sender).map(|()| consensus)
    }

    /// Like `checked`, but also rejects a removed node, which may be unaware of its removal and must not disrupt the
    /// cluster. Replication requests skip this check, because Raft rejects a stale leader by its term.
    fn member(&self, sender: Sender, header: Option<&pb::PeerHeader>) -> Result<&Consensus, Status> {
        let consensus = self.addressed(sender, header)?;
        let from = header.map_or(0, |header| header.from);
        match consensus.0.node.retired_at(from) {
            Some(revision) => Err(Status::permission_denied(removed_id_message(from, revision))),
            None => self.0.known.check_is_member(&consensus.0.node, sender).map(|()| consensus),
        }
    }

    /// Like `member`, but also fails in quarantine. A node that may have lost entries must not take part in elections.
    fn voting(&self, sender: Sender, header: Option<&pb::PeerHeader>) -> Result<&Consensus, Status> {
        let consensus = self.member(sender, header)?;
        consensus
            .0
            .node
            .quarantine()
            .check()
            .map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(consensus)
    }
}

/// Rejects a leader whose log conflicts with an applied entry. A deposed leader may legitimately conflict, so its
/// request goes on to Raft, which responds with the higher vote.
fn shares_history(node: &Node, vote: &Vote, told: impl IntoIterator<Item = LogId>) -> Result<(), Status> {
    let applied = *node.applied().borrow();
    message::check_against_applied(applied, told).or_else(|refusal| {
        let deposed = *vote < node.raft().server_metrics().borrow_watched().vote;
        if deposed { Ok(()) } else { Err(refusal) }
    })
}

/// Rejects a candidate whose log ends at `last`, if that lacks a committed entry. If this node has the entry, the request
/// goes on to Raft, which rejects it with a response that the candidate can learn from.
async fn check_candidate(node: &Node, last: Option<LogId>) -> Result<(), Status> {
    let committed = node.peers().known_commit();
    if committed.is_after(last) {
        let own = node.last_log_id().await.map_err(stopped)?;
        if committed.is_after(own) {
            return Err(Status::failed_precondition("the candidate lacks committed entries"));
        }
    }
    Ok(())
}

fn full(error: Full) -> Status {
    Status::resource_exhausted(error.to_string())
}

fn vote_response(answer: openraft::raft::VoteResponse<Types>) -> Response<pb::VoteResponse> {
    Response::new(pb::VoteResponse {
        vote: Some(to_vote(&answer.vote)),
        granted: answer.vote_granted,
        last_log: answer.last_log_id.as_ref().map(to_log_id),
    })
}

#[tonic::async_trait]
impl raft_server::Raft for PeerServer {
    type AppendStream = appends::Answers;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        self.serve_appends(request).await.map(Response::new)
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        let consensus = self.voting(sender, request.header.as_ref())?;
        let vote = message::vote(&request)?;
        sender.must_own(&vote.vote)?;
        check_candidate(&consensus.0.node, vote.last_log_id).await?;
        consensus.0.leadership.elections().vote(vote).await.map(vote_response).map_err(stopped)
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        let consensus = self.voting(sender, request.header.as_ref())?;
        let vote = message::vote(&request)?;
        sender.must_own(&vote.vote)?;
        check_candidate(&consensus.0.node, vote.last_log_id).await?;
        consensus.0.leadership.elections().pre_vote(vote).await.map(vote_response).map_err(stopped)
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        let consensus = self.voting(sender, request.header.as_ref())?;
        let transfer = message::transfer(&request)?;
        sender.must_own(transfer.from_leader())?;
        match consensus.0.node.raft().handle_transfer_leader(transfer).await.map_err(stopped)? {
            Ok(()) => Ok(Response::new(pb::TransferLeaderResponse {})),
            Err(refused) => Err(Status::failed_precondition(refused.to_string())),
        }
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotAck>, Status> {
        let (sender, mut stream) = (Sender::of(&request), request.into_inner());
        let meta = stream
            .message()
            .await?
            .and_then(|chunk| chunk.meta)
            .ok_or_else(|| missing("snapshot description"))?;
        let consensus = self.checked(sender, meta.header.as_ref())?;
        let (vote, described) = message::snapshot(&meta)?;
        sender.must_own(&vote)?;
        shares_history(&consensus.0.node, &vote, described.last_log_id)?;
        consensus.0.leadership.elections().record_contact(vote, None).await;
        if let Some(vote) = holds(&consensus.0.node, vote, described.last_log_id).await? {
            return Ok(Response::new(pb::SnapshotAck { vote: Some(to_vote(&vote)) }));
        }
        self.0.store.space().for_replication(meta.total_bytes).map_err(full)?;
        let snapshot = Snapshot { meta: described, snapshot: receive(&mut stream, meta.total_bytes).await? };
        consensus.0.integrity.history.admit_snapshot(&snapshot.snapshot).await?;
        let answer = consensus.0.node.raft().install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(Response::new(pb::SnapshotAck { vote: Some(to_vote(&answer.vote)) }))
    }

    async fn propose(
        &self,
        request: Request<pb::ProposeRequest>,
    ) -> Result<Response<pb::ProposeResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        let consensus = self.member(sender, request.header.as_ref())?;
        if request.commands.len() > FORWARDED_MAX {
            return Err(Status::resource_exhausted(format!(
                "too many proposals: the limit per call is {FORWARDED_MAX}"
            )));
        }
        let proposals: Result<Vec<_>, _> = request.commands.into_iter().map(EncodedProposal::of).collect();
        let proposals = proposals.map_err(|e| malformed_message("a proposal", e))?;
        let effects = consensus.0.writes.propose_all_here(proposals).await;
        use pb::propose_outcome::{Effect, Result as Answer};
        let outcomes = effects.into_iter().map(|effect| match effect {
            Ok(effect) => Answer::Outcome(Effect {
                revision: effect.revision,
                outcome: encode_outcome(&effect.outcome).into(),
            }),
            Err(error) => Answer::Error(to_peer(&error)),
        });
        let outcomes = outcomes.map(|result| pb::ProposeOutcome { result: Some(result) }).collect();
        Ok(Response::new(pb::ProposeResponse { outcomes }))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        let consensus = self.member(sender, request.header.as_ref())?;
        let index = consensus.0.reads.read_index_here(Instant::now() + FORWARDED_TIMEOUT).await;
        let index = index.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(pb::ReadIndexResponse { index }))
    }

    async fn heartbeat(
        &self,
        request: Request<pb::PeerHeartbeatRequest>,
    ) -> Result<Response<pb::PeerHeartbeatResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        self.member(sender, request.header.as_ref())?;
        let renew =
            self.0.renew.get().ok_or_else(|| Status::failed_precondition("this node is still starting"))?;
        if request.beats.len() > FORWARDED_MAX {
            return Err(Status::resource_exhausted(format!(
                "too many heartbeats: the limit per call is {FORWARDED_MAX}"
            )));
        }
        let beat =
            |beat: pb::PeerBeat| Ok((InstanceId::new(beat.id)?, Some(beat.reg_rev).filter(|rev| *rev > 0)));
        let beats: Result<Vec<_>, registry_catalog::Invalid> = request.beats.into_iter().map(beat).collect();
        let beats = beats.map_err(|e| malformed_message("a heartbeat", e.why))?;
        let renewed = renew(beats).await.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(pb::PeerHeartbeatResponse { renewed }))
    }

    async fn catalog_marks(
        &self,
        request: Request<pb::CatalogMarksRequest>,
    ) -> Result<Response<pb::CatalogMarksResponse>, Status> {
        let understood = metadata::feature_level(request.metadata());
        let position = metadata::position(request.metadata());
        let (sender, header) = (Sender::of(&request), request.into_inner().header);
        let consensus = self.member(sender, header.as_ref())?;
        consensus.0.members.level().admit(header.map_or(0, |header| header.from), understood)?;
        let marks = consensus.0.integrity.checkpoints().into_iter();
        let marks = marks.map(|mark| pb::CatalogMark { index: mark.index, hash: mark.hash }).collect();
        let mut answer = Response::new(pb::CatalogMarksResponse { hash_version: HASH_VERSION, marks });
        metadata::set_feature_level(answer.metadata_mut(), self.0.config.feature_level);
        metadata::set_has_space(answer.metadata_mut(), consensus.0.disk.has_space_to_lead());
        metadata::set_position(answer.metadata_mut(), consensus.0.integrity.history.position());
        metadata::set_excludes_asker(answer.metadata_mut(), consensus.0.integrity.history.excludes(position));
        Ok(answer)
    }

    async fn identify(
        &self,
        request: Request<pb::IdentifyRequest>,
    ) -> Result<Response<pb::IdentifyResponse>, Status> {
        let config = &self.0.config;
        let understood = metadata::feature_level(request.metadata());
        let padding = metadata::padding(request.metadata());
        let (sender, asker) = (Sender::of(&request), request.into_inner());
        // A node that is about to join is no member yet, so its certificate is enough.
        sender.must_be(asker.from)?;
        let (knows_you, removed_at_revision) = self.knows(&asker).await?;
        if let Some(consensus) = self.0.consensus.get().filter(|_| asker.joining) {
            consensus.0.members.level().admit(asker.from, understood)?;
        }
        let mut response = Response::new(pb::IdentifyResponse {
            node_id: config.id,
            cluster_id: self.identity().map(|identity| identity.cluster_id).unwrap_or_default(),
            knows_you,
            removed_at_revision,
            initialised: self.0.initialised
                || self.0.consensus.get().is_some_and(|consensus| consensus.0.node.is_initialised()),
            name: config.name.clone(),
            peer: config.advertise.peer.clone(),
            grpc: config.advertise.grpc.clone(),
            rest: config.advertise.rest.clone(),
        });
        if let Some(consensus) = self.0.consensus.get().filter(|_| config.tls.is_some()) {
            metadata::set_members(
                response.metadata_mut(),
                consensus.members().iter().map(|member| member.id),
            );
        }
        if let Some(padding) = padding {
            metadata::set_padding(response.metadata_mut(), padding);
            if let Some(consensus) = self.0.consensus.get() {
                metadata::set_report(response.metadata_mut(), &consensus.0.health.report());
            }
        }
        Ok(response)
    }

    async fn adopt(&self, request: Request<pb::AdoptRequest>) -> Result<Response<pb::AdoptResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        sender.must_be(request.from)?;
        let founder = match &self.0.config.origin {
            Origin::Bootstrap(members) => members.keys().next() == Some(&request.from),
            Origin::Join(_) => false,
        };
        if !founder || request.to != self.0.config.id {
            return Err(Status::failed_precondition(format!(
                "node {} rejects the bootstrap request of node {}: the sender is not the lowest id in --members, or the request is for another node",
                self.0.config.id, request.from
            )));
        }
        let identity = Identity::from_peer(request.cluster_id, self.0.config.id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        match self.identity() {
            Some(ours) if ours != identity => {
                return Err(Status::failed_precondition(format!(
                    "node {} already belongs to cluster {}",
                    ours.node_id, ours.cluster_id
                )));
            }
            Some(_) => {}
            None => PeerServer::adopt(self, identity).await.map_err(|e| Status::internal(e.to_string()))?,
        }
        Ok(Response::new(pb::AdoptResponse {}))
    }
}
