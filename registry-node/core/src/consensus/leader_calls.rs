//! Carries deploy calls from any node to the leader. Their content is opaque here.

use std::{
    convert::Infallible,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use proto::raft::v1::{
    self as pb,
    deploy_response::Result as Answer,
    leader_client::LeaderClient,
    leader_server::{self, LeaderServer},
    raft_server::RaftServer,
};
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, body::Body};
use tower::Service;

use super::{
    Consensus,
    error::Error,
    peer_auth::Sender,
    peer_server::PeerServer,
    peers::{MESSAGE_BYTES_MAX, Purpose, by, from_peer, to_peer},
    status::Member,
    types::LeaderState,
};

/// Serves an encoded deploy call if this node is the leader, and returns the encoded reply.
pub type ServeDeploy = Box<dyn Fn(Bytes) -> BoxFuture<'static, Result<Bytes, Error>> + Send + Sync>;

/// The gRPC services for calls between nodes.
#[derive(Clone)]
pub struct PeerService {
    pub(super) raft: RaftServer<PeerServer>,
    pub(super) leader: LeaderServer<PeerServer>,
}

impl PeerService {
    pub(super) fn new(server: &PeerServer) -> Self {
        Self {
            raft: RaftServer::new(server.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
            leader: LeaderServer::new(server.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
        }
    }
}

impl Service<http::Request<Body>> for PeerService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        match request.uri().path().starts_with("/raft.v1.Leader/") {
            true => self.leader.call(request),
            false => self.raft.call(request),
        }
    }
}

#[tonic::async_trait]
impl leader_server::Leader for PeerServer {
    async fn deploy(
        &self,
        request: Request<pb::DeployRequest>,
    ) -> Result<Response<pb::DeployResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        self.member(sender, request.header.as_ref())?;
        let serve =
            self.deploys().ok_or_else(|| Status::failed_precondition("this node is still starting"))?;
        let result = match serve(request.call).await {
            Ok(reply) => Answer::Reply(reply),
            Err(error) => Answer::Error(to_peer(&error)),
        };
        Ok(Response::new(pb::DeployResponse { result: Some(result) }))
    }
}

impl Consensus {
    /// Sends an encoded call to `member`, whatever its role. The caller sets the deadline.
    pub async fn call_member(&self, member: &Member, call: Bytes) -> Result<Bytes, Error> {
        let (peers, Member { id, peer, .. }) = (&self.0.peers, member);
        let mut client = LeaderClient::new(peers.channel(*id, peer, Purpose::Deploys));
        let request = pb::DeployRequest { header: peers.header(*id), call };
        match client.deploy(request).await.map(|response| response.into_inner().result) {
            Ok(Some(Answer::Reply(reply))) => Ok(reply),
            Ok(Some(Answer::Error(error))) => Err(from_peer(error)),
            Err(status) if status.code() == Code::Unimplemented => {
                Err(Error::Refused { why: format!("node {id} runs an older version, so call it directly") })
            }
            Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied) => {
                Err(Error::NotReady { why: format!("node {id} rejected the call: {}", status.message()) })
            }
            _ => Err(Error::Unknown { why: format!("node {id} does not respond at {peer}") }),
        }
    }

    /// Sends an encoded deploy call to the leader, if that is another node. Returns [`Error::NoLeader`] as soon as the
    /// leader changes, even though the call may have had an effect.
    pub async fn forward_deploy(&self, call: Bytes, deadline: Instant) -> Result<Bytes, Error> {
        let LeaderState::Elsewhere { id, address } = self.leader_state() else { return Err(Error::NoLeader) };
        let peers = &self.0.peers;
        let mut client = LeaderClient::new(peers.channel(id, &address.peer, Purpose::Deploys))
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let request = pb::DeployRequest { header: peers.header(id), call };
        match self.until_leader_changes(by(deadline, client.deploy(request))).await?.result {
            Some(Answer::Reply(reply)) => Ok(reply),
            Some(Answer::Error(error)) => Err(from_peer(error)),
            None => Err(Error::Unknown { why: "the leader's response is empty".into() }),
        }
    }
}
