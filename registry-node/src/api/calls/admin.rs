//! The `Admin` service: members, leadership and backups.

use axum::{
    body::Body,
    extract::{Request, State},
    http::header,
    response::{IntoResponse, Response},
};
use futures_util::{Stream, StreamExt, future, stream};
use proto::registry::v1 as pb;
use registry_core::{
    consensus,
    registry::{Error, Registry},
};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::{client::Client, grpc, rest::respond};
use crate::{
    api::{
        Api, convert,
        request::{Input, Message, Params},
    },
    http::{
        error,
        input::{self, NoFields},
        reply::Problem,
    },
};

/// A node id as text, so that the error for a name can say what to use instead.
#[derive(Deserialize)]
pub struct MemberId {
    id: String,
}

pub async fn status(_: pb::StatusRequest, client: Client) -> Result<pb::StatusResponse, Error> {
    let status = client.registry.status()?;
    Ok(convert::node_status(&client.registry.header(), status))
}

pub async fn members(_: pb::MembersRequest, client: Client) -> Result<pb::MembersResponse, Error> {
    client.registry.members().map(convert::members)
}

pub async fn add_learner(
    request: pb::AddLearnerRequest,
    client: Client,
) -> Result<pb::MembersResponse, Error> {
    client.registry.add_learner(convert::new_member(request.member)?).await.map(convert::members)
}

pub async fn add_learner_over_rest(
    client: Client,
    Message(member): Message<pb::Member>,
) -> Result<Response, Problem> {
    respond(add_learner, pb::AddLearnerRequest { member: Some(member) }, client).await
}

pub async fn promote(request: pb::PromoteRequest, client: Client) -> Result<pb::MembersResponse, Error> {
    client.registry.promote(request.id).await.map(convert::members)
}

pub async fn promote_over_rest(
    client: Client,
    Input(MemberId { id }): Input<MemberId>,
) -> Result<Response, Problem> {
    respond(promote, pb::PromoteRequest { id: node_id(&client.api, &id)? }, client).await
}

pub async fn remove_member(
    request: pb::RemoveMemberRequest,
    client: Client,
) -> Result<pb::MembersResponse, Error> {
    client.registry.remove_member(request.id).await.map(convert::members)
}

pub async fn remove_member_over_rest(
    client: Client,
    Input(MemberId { id }): Input<MemberId>,
) -> Result<Response, Problem> {
    respond(remove_member, pb::RemoveMemberRequest { id: node_id(&client.api, &id)? }, client).await
}

pub async fn transfer_leadership(
    request: pb::TransferLeadershipRequest,
    client: Client,
) -> Result<pb::TransferLeadershipResponse, Error> {
    let answer = client.registry.transfer(Some(request.to).filter(|to| *to != 0)).await?;
    Ok(pb::TransferLeadershipResponse { header: Some(convert::header(&answer.header)) })
}

pub async fn snapshot(_: pb::SnapshotRequest, client: Client) -> Result<pb::SnapshotResponse, Error> {
    let answer = client.registry.snapshot().await?;
    Ok(pb::SnapshotResponse { header: Some(convert::header(&answer.header)), snapshot_index: answer.value })
}

pub async fn release_leases(
    _: pb::ReleaseLeasesRequest,
    client: Client,
) -> Result<pb::ReleaseLeasesResponse, Error> {
    client.registry.release_leases().map(convert::released)
}

pub async fn restore(request: pb::RestoreRequest, client: Client) -> Result<pb::RestoreResponse, Error> {
    let records = convert::restored(request.instances, &client.api.limits)?;
    Ok(convert::restore(&client.registry.restore(records, convert::restore_mode(request.mode)?).await?))
}

pub async fn backup_over_grpc(State(api): State<Api>, request: Request) -> Response {
    let (mut server, request) = (grpc::server(&api, ProstCodec::default()), grpc::timed(&api, request));
    let call = service_fn(move |request| backup_stream(api.clone(), request));
    server.server_streaming(call, request).await.map(Body::new)
}

async fn backup_stream(
    api: Api,
    mut request: tonic::Request<pb::BackupRequest>,
) -> Result<tonic::Response<tonic::codegen::BoxStream<pb::BackupResponse>>, tonic::Status> {
    let Client { api, registry, stop, .. } = Client::over_grpc(api, request.extensions_mut())?;
    let answer = registry.backup().await.map_err(|error| api.status(error))?;
    let data = until_stopped(convert::backup(answer), &registry, stop).map(|piece| match piece {
        Ok(data) => Ok(pb::BackupResponse { data: data.into() }),
        Err(stopped) => Err(error::status(&stopped, None)),
    });
    Ok(tonic::Response::new(data.boxed()))
}

pub async fn backup_over_rest(
    Client { api, registry, stop, .. }: Client,
    _: Params<NoFields>,
) -> Result<Response, Problem> {
    let answer = registry.backup().await.map_err(|error| api.problem(error))?;
    let name = format!("attachment; filename=\"registry-{}.snapshot\"", answer.header.revision);
    let body = Body::from_stream(until_stopped(convert::backup(answer), &registry, stop));
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream".to_owned()), (header::CONTENT_DISPOSITION, name)];
    Ok((headers, body).into_response())
}

/// Forwards `pieces`, and ends with an error if the node shuts down or the caller's access ends first.
fn until_stopped<S: Stream<Item: Send> + Send>(
    pieces: S,
    registry: &Registry,
    stop: CancellationToken,
) -> impl Stream<Item = Result<S::Item, Error>> + Send + use<S> {
    let ended = registry.ended();
    let stopped = stream::once(async move {
        let shutdown = || consensus::Error::NotReady { why: "this node is shutting down".into() }.into();
        Err(stop.run_until_cancelled(ended).await.unwrap_or_else(shutdown))
    });
    let pieces = pieces.map(Ok).map(Some).chain(stream::once(future::ready(None)));
    stream::select(stopped.map(Some), pieces).scan(false, |failed, piece| {
        let piece = piece.filter(|_| !*failed);
        *failed |= matches!(piece, Some(Err(_)));
        future::ready(piece)
    })
}

fn node_id(api: &Api, id: &str) -> Result<u64, Problem> {
    let why = || format!("is {}; a node id is a number, as listed by GET /v1/members", input::quote(id));
    id.parse().map_err(|_| api.problem(convert::invalid("id", why())))
}
