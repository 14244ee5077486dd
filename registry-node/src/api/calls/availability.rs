//! The `Availability` service.

use proto::registry::v1 as pb;
use registry_catalog::check_name;
use registry_core::{access, registry::Error};
use registry_deploys::barriers::{Need, REMOVE_AFTER};

use super::client::Client;
use crate::api::convert::{header, invalid, service_filter};

/// The most addresses in one request.
const HOSTS_MAX: usize = 256;

pub async fn list_losses(
    request: pb::ListLossesRequest,
    client: Client,
) -> Result<pb::ListLossesResponse, Error> {
    if request.hosts.len() > HOSTS_MAX {
        return Err(invalid("hosts", format!("may have at most {HOSTS_MAX} entries")));
    }
    request.hosts.iter().try_for_each(|host| check_name("hosts", host))?;
    let losses =
        client.registry.losses(service_filter(request.service)?, request.hosts.into_iter().collect());
    let answer = Box::pin(losses).await?;
    let mut response = pb::ListLossesResponse { header: Some(header(&answer.header)), ..Default::default() };
    for from in answer.value {
        let mut to = pb::Loss { service: from.service.to_string(), ..Default::default() };
        to.set_need(match from.need {
            Need::Service => pb::loss::Need::Service,
            Need::Route | Need::TagRoute => pb::loss::Need::Route,
            Need::MinReady => pb::loss::Need::MinReady,
            Need::HeldRequests => pb::loss::Need::HeldRequests,
            Need::Jobs => pb::loss::Need::Jobs,
        });
        to.uncertain = from.is_uncertain;
        to.problem = from.problem;
        response.losses.push(to);
    }
    Ok(response)
}

pub async fn list_absent_balancers(
    _: pb::ListAbsentBalancersRequest,
    client: Client,
) -> Result<pb::ListAbsentBalancersResponse, Error> {
    let answer = Box::pin(client.registry.absent_balancers()).await?;
    let mut response =
        pb::ListAbsentBalancersResponse { header: Some(header(&answer.header)), ..Default::default() };
    for from in answer.value {
        let mut to = pb::AbsentBalancer {
            id: from.id,
            name: from.name,
            stopped: from.is_stopped,
            revision: from.since.revision,
            absent_ms: access::now_ms().saturating_sub(from.since.at_ms),
            ..Default::default()
        };
        to.keeps_copies = !from.is_drained && u128::from(to.absent_ms) < REMOVE_AFTER.as_millis();
        response.balancers.push(to);
    }
    Ok(response)
}
