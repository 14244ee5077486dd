//! The `Rollouts` service.

mod convert;
mod supervision;

use proto::registry::v1 as pb;
use registry_catalog::{ServiceName, check_label, check_name};
use registry_core::registry::{Answer, Caller, Error};
use registry_deploys::engine::{HISTORY_MAX, RESTART_HOLD_MS, Request, check_version};

pub use self::convert::routing;
use super::client::Client;
use crate::api::convert::{header, invalid, service_filter};

pub async fn start_deploy(
    request: pb::StartDeployRequest,
    client: Client,
) -> Result<pb::DeployResponse, Error> {
    check_version("version", &request.version)?;
    check_request_id(&request.request_id, request.queued_ms)?;
    let plan = convert::plan(&request)?;
    let deploy = Request::Deploy {
        version: request.version,
        plan,
        request_id: request.request_id,
        queued_ms: request.queued_ms,
    };
    change(request.service, deploy, client.caller(request.by, request.why)?, client).await
}

pub async fn restart_service(
    request: pb::RestartServiceRequest,
    client: Client,
) -> Result<pb::DeployResponse, Error> {
    check_request_id(&request.request_id, request.queued_ms)?;
    let mut settings = pb::StartDeployRequest::default();
    (settings.checks, settings.no_checks) = (request.checks, request.no_checks);
    (settings.allow_status_change, settings.start_timeout_ms) =
        (request.allow_status_change, request.start_timeout_ms);
    settings.hold_ms = request.hold_ms.or(Some(RESTART_HOLD_MS));
    settings.ignore_lost_balancers = request.ignore_lost_balancers;
    let plan = convert::plan(&settings)?;
    let restart = Request::Restart { plan, request_id: request.request_id, queued_ms: request.queued_ms };
    change(request.service, restart, client.caller(request.by, request.why)?, client).await
}

fn check_request_id(request_id: &str, queued_ms: Option<u32>) -> Result<(), Error> {
    if request_id.is_empty() && queued_ms.is_some() {
        return Err(invalid("request_id", "is empty; a request that queues needs one, to keep its place"));
    }
    Ok(check_label("request_id", request_id)?)
}

pub async fn promote_deploy(
    request: pb::PromoteDeployRequest,
    client: Client,
) -> Result<pb::DeployResponse, Error> {
    let promote = Request::Promote { id: request.deploy_id };
    change(request.service, promote, client.caller(request.by, request.why)?, client).await
}

pub async fn roll_back_deploy(
    request: pb::RollBackDeployRequest,
    client: Client,
) -> Result<pb::DeployResponse, Error> {
    check_label("to", &request.to)?;
    let roll_back =
        Request::RollBack { id: request.deploy_id, to: Some(request.to).filter(|to| !to.is_empty()) };
    change(request.service, roll_back, client.caller(request.by, request.why)?, client).await
}

async fn change(
    service: String,
    request: Request,
    caller: Caller,
    client: Client,
) -> Result<pb::DeployResponse, Error> {
    let service = ServiceName::new(service)?;
    let Answer { header: from, value } =
        Box::pin(client.registry.change_deploys(service.clone(), request, caller)).await?;
    let mut response = pb::DeployResponse::default();
    (response.header, response.changed, response.current_version) =
        (Some(header(&from)), value.changed, value.current);
    response.queued_behind = value.queued_behind;
    response.deploy = value.deploy.map(|deploy| convert::deploy(&service, deploy, None));
    Ok(response)
}

pub async fn list_deploys(
    request: pb::ListDeploysRequest,
    client: Client,
) -> Result<pb::ListDeploysResponse, Error> {
    let limit = if request.limit == 0 { HISTORY_MAX } else { request.limit as usize };
    let answer = Box::pin(client.registry.list_deploys(service_filter(request.service)?, limit)).await?;
    let mut response = pb::ListDeploysResponse::default();
    (response.header, response.more) = (Some(header(&answer.header)), answer.value.more);
    response.services = answer.value.services.into_iter().map(convert::service_deploys).collect();
    Ok(response)
}

pub async fn follow(request: pb::FollowRequest, client: Client) -> Result<pb::FollowResponse, Error> {
    check_name("id", &request.id)?;
    check_label("host", &request.host)?;
    let (service, known) = (ServiceName::new(&request.service)?, request.known_revision);
    let follow = client.registry.follow_deploys(service, supervision::report(request)?, known);
    let Answer { header: from, value } = client.until_shutdown(Box::pin(follow)).await?;
    let mut response = supervision::response(value);
    response.header = Some(header(&from));
    Ok(response)
}
