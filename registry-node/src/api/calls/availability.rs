//! The `Availability` service.

use proto::registry::v1 as pb;
use registry_catalog::check_name;
use registry_core::{access, registry::Error};
use registry_deploys::{
    barriers::{Need, REMOVE_AFTER},
    service_states::{Cause, Problem, ServiceState, State},
};

use super::{client::Client, jobs};
use crate::api::convert::{header, invalid, service_filter};

/// The most addresses in one request.
const HOSTS_MAX: usize = 256;

pub async fn list_service_states(
    request: pb::ListServiceStatesRequest,
    client: Client,
) -> Result<pb::ListServiceStatesResponse, Error> {
    let answer =
        Box::pin(client.registry.service_states(service_filter(request.service)?, request.after)).await?;
    let (page, next) = answer.value;
    let convert = |from: ServiceState| pb::ServiceState {
        service: from.service.to_string(),
        state: state(from.state).into(),
        problems: from.problems.into_iter().map(problem).collect(),
        alerts_off: from.alerts_off,
        job: from.job.map(jobs::job),
    };
    let services = page.into_iter().map(convert).collect();
    Ok(pb::ListServiceStatesResponse { header: Some(header(&answer.header)), services, next })
}

pub(super) fn state(from: State) -> pb::service_state::State {
    use pb::service_state::State as To;
    match from {
        State::Idle => To::Idle,
        State::Ok => To::Ok,
        State::Warning => To::Warning,
        State::Unknown => To::Unknown,
        State::Paused => To::Paused,
        State::Stopped => To::Stopped,
        State::Degraded => To::Degraded,
        State::Failing => To::Failing,
    }
}

pub(super) fn problem(from: Problem) -> pb::ServiceProblem {
    use pb::service_problem::Cause as To;
    let cause = match from.cause {
        Cause::Pause => To::Pause,
        Cause::NoBalancer => To::NoBalancer,
        Cause::Dependency => To::Dependency,
        Cause::Crash => To::Crash,
        Cause::Hang => To::Hang,
        Cause::FailedCheck => To::FailedCheck,
        Cause::MissingCopy => To::MissingCopy,
        Cause::FailedRun => To::FailedRun,
        Cause::LostRun => To::LostRun,
        Cause::OverdueRun => To::OverdueRun,
        Cause::RejectedRoute => To::RejectedRoute,
        Cause::ClosedPort => To::ClosedPort,
        Cause::NoInstance => To::NoInstance,
        Cause::Expired => To::Expired,
        Cause::Overload => To::Overload,
        Cause::FailedRequests => To::FailedRequests,
        Cause::Deploy => To::Deploy,
        Cause::DifferentSetup => To::DifferentSetup,
        Cause::NewLeader => To::NewLeader,
    };
    pb::ServiceProblem {
        cause: cause.into(),
        state: state(from.state).into(),
        message: from.message,
        remedy: from.remedy,
        hosts: from.hosts.into_iter().collect(),
        instances: from.instances.into_iter().collect(),
        output: from.output,
    }
}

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
