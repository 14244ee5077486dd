//! Serves the deploy calls that other nodes forward. Their content is opaque here.

use proto::raft::v1::{self as pb, deploy_response::Result as Answer, leader_server};
use tonic::{Request, Response, Status};

use super::{PeerServer, auth::Sender};
use crate::consensus::peer::clients::to_peer;

#[tonic::async_trait]
impl leader_server::Leader for PeerServer {
    async fn deploy(
        &self,
        request: Request<pb::DeployRequest>,
    ) -> Result<Response<pb::DeployResponse>, Status> {
        let (sender, request) = (Sender::of(&request), request.into_inner());
        self.member(sender, request.header.as_ref())?;
        let serve =
            self.0.deploys.get().ok_or_else(|| Status::failed_precondition("this node is still starting"))?;
        let result = match serve(request.call).await {
            Ok(reply) => Answer::Reply(reply),
            Err(error) => Answer::Error(to_peer(&error)),
        };
        Ok(Response::new(pb::DeployResponse { result: Some(result) }))
    }
}
