//! Carries deploy calls to other nodes. Their content is opaque here.

use bytes::Bytes;
use proto::raft::v1::{self as pb, deploy_response::Result as Answer, leader_client::LeaderClient};
use tokio::time::Instant;
use tonic::Code;

use super::clients::{MESSAGE_BYTES_MAX, Peers, Purpose, by, from_peer};
use crate::consensus::{error::Error, member::Member, types::Address};

/// Sends an encoded call to `member`, whatever its role. The caller sets the deadline.
pub async fn call_member(peers: &Peers, member: &Member, call: Bytes) -> Result<Bytes, Error> {
    let Member { id, peer, .. } = member;
    let mut client = LeaderClient::new(peers.channel(*id, peer, Purpose::Deploys));
    let request = pb::DeployRequest { header: peers.header(*id), call };
    match client.deploy(request).await.map(|response| response.into_inner().result) {
        Ok(Some(Answer::Reply(reply))) => Ok(reply),
        Ok(Some(Answer::Error(error))) => Err(from_peer(error)),
        Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::PermissionDenied) => {
            Err(Error::NotReady { why: format!("node {id} rejected the call: {}", status.message()) })
        }
        _ => Err(Error::Unknown { why: format!("node {id} does not respond at {peer}") }),
    }
}

/// Sends an encoded call to the leader `id`.
pub async fn call_leader(
    peers: &Peers,
    id: u64,
    address: &Address,
    call: Bytes,
    deadline: Instant,
) -> Result<Bytes, Error> {
    let mut client = LeaderClient::new(peers.channel(id, &address.peer, Purpose::Deploys))
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    let request = pb::DeployRequest { header: peers.header(id), call };
    match by(deadline, client.deploy(request)).await?.result {
        Some(Answer::Reply(reply)) => Ok(reply),
        Some(Answer::Error(error)) => Err(from_peer(error)),
        None => Err(Error::Unknown { why: "the leader's response is empty".into() }),
    }
}
