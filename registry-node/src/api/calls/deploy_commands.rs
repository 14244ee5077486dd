//! The `DeployCommands` service.

use proto::registry::v1 as pb;
use registry_catalog::ServiceName;
use registry_core::registry::Error;
use registry_deploys::engine::Request;

use super::client::Client;
use crate::api::convert::header;

pub async fn abort_command(
    request: pb::AbortCommandRequest,
    client: Client,
) -> Result<pb::AbortCommandResponse, Error> {
    let (service, caller) = (ServiceName::new(request.service)?, client.caller(request.by, request.why)?);
    let abort = Request::AbortCommand { task: request.task };
    let answer = Box::pin(client.registry.change_deploys(service, abort, caller)).await?;
    let mut response =
        pb::AbortCommandResponse { header: Some(header(&answer.header)), ..Default::default() };
    (response.task, response.host) = answer.value.command.map(|it| (it.task, it.host)).unwrap_or_default();
    Ok(response)
}
