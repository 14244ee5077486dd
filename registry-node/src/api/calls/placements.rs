//! The `Placements` service.

use proto::registry::v1 as pb;
use registry_catalog::{ServiceName, check_name};
use registry_core::registry::{Answer, Error};
use registry_deploys::engine::Placement;

use super::client::Client;
pub use super::rollouts::restart_service;
use crate::api::convert::{header, service_filter};

pub async fn list_placements(
    request: pb::ListPlacementsRequest,
    client: Client,
) -> Result<pb::ListPlacementsResponse, Error> {
    let list = client.registry.list_placements(service_filter(request.service)?, request.after);
    let Answer { header: from, value: (page, next) } = Box::pin(list).await?;
    let mut response = pb::ListPlacementsResponse::default();
    (response.header, response.next) = (Some(header(&from)), next);
    response.placements = page.into_iter().map(placement).collect();
    Ok(response)
}

pub async fn remove_placement(
    request: pb::RemovePlacementRequest,
    client: Client,
) -> Result<pb::RemovePlacementResponse, Error> {
    check_name("host", &request.host)?;
    let (service, caller) = (ServiceName::new(request.service)?, client.caller(request.by, request.why)?);
    let answer = Box::pin(client.registry.remove_placement(&service, &request.host, caller)).await?;
    let mut response = pb::RemovePlacementResponse::default();
    (response.header, response.found) = (Some(header(&answer.header)), answer.value);
    Ok(response)
}

pub async fn list_unserved_routes(
    _: pb::ListUnservedRoutesRequest,
    client: Client,
) -> Result<pb::ListUnservedRoutesResponse, Error> {
    let answer = Box::pin(client.registry.unserved_routes()).await?;
    let mut response =
        pb::ListUnservedRoutesResponse { header: Some(header(&answer.header)), ..Default::default() };
    for from in answer.value {
        let mut to = pb::UnservedRoutes::default();
        (to.service, to.count, to.problem) = (from.service.to_string(), from.count, from.problem);
        response.services.push(to);
    }
    Ok(response)
}

fn placement(from: Placement) -> pb::Placement {
    let mut to = pb::Placement::default();
    (to.service, to.host, to.installed, to.worker) = (from.service, from.host, from.installed, from.worker);
    (to.version, to.copies, to.ready, to.problem) = (from.version, from.copies, from.ready, from.problem);
    to.unreported = from.unreported;
    to.runs_command = from.runs_command;
    to.hung_copies = from.hung_copies;
    to.off = from.off;
    if let Some(from) = from.digests {
        let to = to.digests.insert(pb::SetupDigests::default());
        (to.key, to.flags, to.variables) = (from.key, from.flags, from.variables);
    }
    (to.restarts, to.blocks_deploys) = (from.restarts, from.blocks_deploys);
    to
}
