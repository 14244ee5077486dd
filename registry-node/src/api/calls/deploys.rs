//! The `Deploys` service: the roster and the barriers.

use proto::registry::v1 as pb;
use registry_catalog::{InstanceId, check_label, check_name};
use registry_core::{
    consensus,
    registry::{Answer, Drained, Error},
};
use registry_deploys::barriers::Barrier;

use super::client::Client;
use crate::api::convert::{barriers as convert, header, reg_rev, service_filter};

pub async fn join(request: pb::JoinRequest, client: Client) -> Result<pb::JoinResponse, Error> {
    let pb::JoinRequest { id, name, service } = request;
    check_name("id", &id)?;
    check_label("name", &name)?;
    let name = if name.is_empty() { id.clone() } else { name };
    let caller = client.caller(String::new(), String::new())?;
    let answer = client.registry.join(id, name, service_filter(service)?, client.peer, caller).await?;
    Ok(pb::JoinResponse { header: Some(header(&answer.header)) })
}

pub async fn leave(request: pb::LeaveRequest, client: Client) -> Result<pb::LeaveResponse, Error> {
    let pb::LeaveRequest { id, by, why } = request;
    check_name("id", &id)?;
    let answer = client.registry.leave(id, client.caller(by, why)?).await?;
    Ok(pb::LeaveResponse { header: Some(header(&answer.header)), found: answer.value })
}

pub async fn acknowledge(
    mut request: pb::AcknowledgeRequest,
    client: Client,
) -> Result<pb::AcknowledgeResponse, Error> {
    let cluster_id = std::mem::take(&mut request.cluster_id);
    client.registry.acknowledge(&cluster_id, convert::acknowledgement(request)?).await.map(convert::receipt)
}

pub async fn list_participants(
    _: pb::ListParticipantsRequest,
    client: Client,
) -> Result<pb::ListParticipantsResponse, Error> {
    client.registry.participants().await.map(convert::participants)
}

pub async fn wait_ready(request: pb::WaitReadyRequest, client: Client) -> Result<pb::BarrierResponse, Error> {
    let (id, reachable_only) = (InstanceId::new(request.id)?, request.reachable_only);
    let barrier = Barrier::Ready { id, reg_rev: reg_rev(request.reg_rev), reachable_only };
    wait_for(barrier, request.deadline_ms, (request.by, String::new()), client).await
}

async fn wait_for(
    barrier: Barrier,
    deadline_ms: Option<u32>,
    (by, why): (String, String),
    client: Client,
) -> Result<pb::BarrierResponse, Error> {
    let caller = client.caller(by, why)?;
    let wait = client.registry.wait_for(barrier, convert::deadline(deadline_ms)?, (caller.by, caller.why));
    client.until_shutdown(Box::pin(wait)).await.map(convert::verdict)
}

pub async fn drain(request: pb::DrainRequest, client: Client) -> Result<pb::BarrierResponse, Error> {
    let (id, timeout) = (InstanceId::new(request.id)?, convert::deadline(request.deadline_ms)?);
    let caller = client.caller(request.by, request.why)?;
    let drain = client.registry.drain(id, reg_rev(request.reg_rev), request.force, timeout, caller);
    await_drain(&client, drain).await
}

/// Waits for `drain`, unless the node shuts down.
pub(super) async fn await_drain(
    client: &Client,
    drain: impl Future<Output = Result<Answer<Drained>, Error>>,
) -> Result<pb::BarrierResponse, Error> {
    let stopped = || {
        let why =
            "this node is shutting down; the instance may be draining, so repeat the call on another node";
        Err(consensus::Error::Unknown { why: why.into() }.into())
    };
    client.stop.run_until_cancelled(Box::pin(drain)).await.unwrap_or_else(stopped).map(convert::drained)
}

pub async fn wait_settings(
    request: pb::WaitSettingsRequest,
    client: Client,
) -> Result<pb::BarrierResponse, Error> {
    let barrier = Barrier::Settings { revision: request.settings_revision };
    wait_for(barrier, request.deadline_ms, (request.by, request.why), client).await
}
