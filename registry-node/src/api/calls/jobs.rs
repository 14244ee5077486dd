//! The `Jobs` service.

use std::time::Duration;

use flux_records::supervision::{RUN_TTLS, TEXT_BYTES_MAX};
use proto::registry::v1::{self as pb, claim_run_request::Step as WireStep, job_run::State as WireState};
use registry_catalog::{ServiceName, check_label, check_name};
use registry_core::registry::{Answer, Error};
use registry_deploys::jobs::{Claim, ID_BYTES_MAX, Job, Run, RunState, Step};

use super::client::Client;
use crate::api::convert::{header, invalid};

pub async fn get_job(request: pb::GetJobRequest, client: Client) -> Result<pb::GetJobResponse, Error> {
    let answer = Box::pin(client.registry.job(&ServiceName::new(request.service)?)).await?;
    Ok(pb::GetJobResponse { header: Some(header(&answer.header)), job: answer.value.map(job) })
}

pub async fn request_run(
    request: pb::RequestRunRequest,
    client: Client,
) -> Result<pb::RequestRunResponse, Error> {
    let (service, caller) = (ServiceName::new(request.service)?, client.caller(request.by, request.why)?);
    let request_id = match request.request_id.is_empty() {
        true => uuid::Uuid::new_v4().to_string(),
        false => checked_id("request_id", request.request_id)?,
    };
    let answer = Box::pin(client.registry.request_run(service, request_id, caller)).await?;
    Ok(pb::RequestRunResponse { header: Some(header(&answer.header)), run: answer.value.run.map(run) })
}

pub async fn claim_run(request: pb::ClaimRunRequest, client: Client) -> Result<pb::ClaimRunResponse, Error> {
    let service = ServiceName::new(&request.service)?;
    let Answer { header: from, value } =
        Box::pin(client.registry.claim_run(service, claim(request)?)).await?;
    Ok(pb::ClaimRunResponse {
        header: Some(header(&from)),
        run: value.run.map(run),
        due_in_ms: value.due_in_ms,
    })
}

fn checked_id(field: &'static str, id: String) -> Result<String, Error> {
    check_name(field, &id)?;
    if id.len() > ID_BYTES_MAX {
        return Err(invalid(field, format!("may have at most {ID_BYTES_MAX} bytes")));
    }
    Ok(id)
}

fn claim(from: pb::ClaimRunRequest) -> Result<Claim, Error> {
    let step = match from.step() {
        WireStep::Unspecified => {
            return Err(invalid("step", "must be ASK, RENEW, WITHDRAW, SUCCEEDED or FAILED"));
        }
        WireStep::Ask => Step::Ask,
        WireStep::Renew => Step::Renew,
        WireStep::Withdraw => Step::Withdraw,
        WireStep::Succeeded => Step::Succeeded,
        WireStep::Failed => {
            let kept = &from.detail[..from.detail.floor_char_boundary(TEXT_BYTES_MAX)];
            Step::Failed(kept.replace(char::is_control, " "))
        }
    };
    check_name("host", &from.host)?;
    check_label("version", &from.version)?;
    if !RUN_TTLS.contains(&Duration::from_millis(from.ttl_ms.into())) {
        let (least, most) = (RUN_TTLS.start().as_millis(), RUN_TTLS.end().as_millis());
        return Err(invalid("ttl_ms", format!("must be from {least} to {most}")));
    }
    Ok(Claim {
        id: checked_id("claim", from.claim)?,
        step,
        host: from.host,
        version: from.version,
        fixed: from.fixed,
        schedule: from.schedule.parse().map_err(|flaw| invalid("schedule", format!("is invalid: {flaw}")))?,
        ttl_ms: from.ttl_ms,
    })
}

pub(super) fn job(from: Job) -> pb::Job {
    pb::Job { schedule: from.schedule, next_ms: from.next_ms, runs: from.runs.into_iter().map(run).collect() }
}

fn run(from: Run) -> pb::JobRun {
    let state = match from.state {
        RunState::Waiting => WireState::Waiting,
        RunState::Running => WireState::Running,
        RunState::Succeeded => WireState::Succeeded,
        RunState::Failed => WireState::Failed,
        RunState::Lost => WireState::Lost,
    };
    pb::JobRun {
        id: from.id,
        state: state.into(),
        due_ms: from.due_ms,
        requested: from.request_id.is_some(),
        started_ms: from.started_ms,
        ended_ms: from.ended_ms,
        host: from.host,
        version: from.version,
        detail: from.detail,
    }
}
