//! Carries deploy calls from any node to the leader. Their content is opaque here.

use bytes::Bytes;
use proto::raft::v1::{
    self as pb, deploy_response::Result as Answer, leader_client::LeaderClient, leader_server,
};
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status};

use super::{
    Consensus,
    error::Error,
    peer_auth::Sender,
    peer_server::PeerServer,
    peers::{MESSAGE_BYTES_MAX, Purpose, by, from_peer, to_peer},
    status::Member,
    types::LeaderState,
};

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
