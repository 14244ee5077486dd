//! The `Admission` service. Its caller has an invitation instead of a token. An error omits the leader's address, because
//! the caller has not shown that it may know the members.

use axum::{
    extract::{Request, State},
    http::{Extensions, header::CACHE_CONTROL},
    response::{IntoResponse, Response},
};
use prost::Message as _;
use proto::registry::v1 as pb;
use registry_core::registry::Error;

use super::{grpc, rest::json};
use crate::{
    api::{Api, convert, request::Message},
    http::{connection::Connection, error, reply::Problem},
};

pub async fn join_host_over_grpc(State(api): State<Api>, request: Request) -> Response {
    let method = grpc::Unary::new(|api, message, extensions| {
        let request = grpc::decode(message)?;
        Ok(Box::pin(async move {
            let response = join_host(&api, &request, &extensions).await;
            response.map(|response| response.encode_to_vec()).map_err(|error| error::status(&error, None))
        }))
    });
    method.serve(api, request).await
}

pub async fn join_host_over_rest(
    State(api): State<Api>,
    extensions: Extensions,
    Message(request): Message<pb::JoinHostRequest>,
) -> Result<impl IntoResponse, Problem> {
    let response = join_host(&api, &request, &extensions).await.map_err(|error| Problem::of(&error, None))?;
    Ok(([(CACHE_CONTROL, "no-store")], json(&response)))
}

async fn join_host(
    api: &Api,
    request: &pb::JoinHostRequest,
    extensions: &Extensions,
) -> Result<pb::JoinHostResponse, Error> {
    let address = Connection::of(extensions).map(|via| via.peer.ip());
    let mut answer = Box::pin(api.gate.join_host(request, address)).await?;
    answer.value.header = Some(convert::header(&answer.header));
    answer.value.consul_port = api.inherited.consul_port.map_or(0, u32::from);
    answer.value.run_checks = api.inherited.run_checks;
    Ok(answer.value)
}
