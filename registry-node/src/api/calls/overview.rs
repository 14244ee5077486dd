//! The `Overview` service: the state of instances at each participant, recent barriers, and the state of every node.

use std::time::Duration;

use proto::registry::v1 as pb;
use registry_catalog::{InstanceId, Invalid};
use registry_core::registry::{Answer, Error, Member, NodeReport};
use registry_deploys::barriers::{
    BarrierFilter, BarrierKind, BarrierRecord, BarrierState, Confirmation, LISTED_MAX, Rotation,
    RotationState, RotationSummary,
};

use super::client::Client;
use crate::api::convert::{self, header, invalid, service_filter};

/// The number of barriers listed if the request sets no limit.
const LISTED_DEFAULT: usize = 100;

pub async fn get_rotation(
    request: pb::GetRotationRequest,
    client: Client,
) -> Result<pb::GetRotationResponse, Error> {
    let answer = client.registry.rotation(InstanceId::new(request.id)?).await?;
    let participants = answer.value.into_iter().map(rotation).collect();
    Ok(pb::GetRotationResponse { header: Some(header(&answer.header)), participants })
}

pub async fn list_rotation(
    request: pb::ListRotationRequest,
    client: Client,
) -> Result<pb::ListRotationResponse, Error> {
    let Answer { header: head, value: list } =
        client.registry.list_rotation(service_filter(request.service)?).await?;
    Ok(pb::ListRotationResponse {
        header: Some(header(&head)),
        versions: list.versions.into_iter().map(summary).collect(),
        instances: list.instances.into_iter().map(summary).collect(),
        more: list.more,
    })
}

pub async fn list_barriers(
    request: pb::ListBarriersRequest,
    client: Client,
) -> Result<pb::ListBarriersResponse, Error> {
    let limit = match request.limit as usize {
        0 => LISTED_DEFAULT,
        limit @ 1..=LISTED_MAX => limit,
        limit => return Err(invalid("limit", format!("is {limit}; the maximum is {LISTED_MAX}"))),
    };
    let instance = Some(request.instance_id).filter(|id| !id.is_empty()).map(InstanceId::new).transpose();
    let instance = instance.map_err(|invalid| Invalid { field: "instance_id", ..invalid })?;
    let filter = BarrierFilter { service: service_filter(request.service)?, instance };
    let Answer { header: head, value: list } = client.registry.barriers(filter, limit).await?;
    Ok(pb::ListBarriersResponse {
        header: Some(header(&head)),
        barriers: list.barriers.into_iter().map(barrier).collect(),
        more: list.more,
        since_ms: list.since_ms,
    })
}

pub async fn list_nodes(_: pb::ListNodesRequest, client: Client) -> Result<pb::ListNodesResponse, Error> {
    let answer = client.registry.nodes().await?;
    let reports = answer.value.iter().filter_map(|(_, report)| report.as_ref().ok());
    let newest = reports.map(|report| report.applied_index).max().unwrap_or(0);
    let node = |(member, report): (Member, Result<NodeReport, String>)| {
        let (status, error) = match report {
            Ok(report) => (Some(node_report(&member, report, newest)), String::new()),
            Err(error) => (None, error),
        };
        pb::NodeOverview { member: Some(convert::member(&member)), status, error }
    };
    Ok(pb::ListNodesResponse {
        header: Some(header(&answer.header)),
        nodes: answer.value.into_iter().map(node).collect(),
    })
}

pub async fn move_leader(
    request: pb::MoveLeaderRequest,
    client: Client,
) -> Result<pb::MoveLeaderResponse, Error> {
    let pb::MoveLeaderRequest { to, by, why } = request;
    let answer = client.registry.move_leader((to != 0).then_some(to), client.caller(by, why)?).await?;
    Ok(pb::MoveLeaderResponse { header: Some(header(&answer.header)) })
}

fn rotation(Rotation { id, name, state, reason, cause }: Rotation) -> pb::Rotation {
    use pb::rotation::State;
    let state = match state {
        RotationState::InRotation => State::InRotation,
        RotationState::Standby => State::Standby,
        RotationState::NotReady => State::NotReady,
        RotationState::NotRouted => State::NotRouted,
        RotationState::InUse => State::InUse,
        RotationState::Drained => State::Drained,
        RotationState::Behind => State::Behind,
        RotationState::Unknown => State::Unknown,
    };
    pb::Rotation { id, name, state: state.into(), reason, cause: cause.name().to_owned() }
}

fn summary(summary: RotationSummary) -> pb::RotationSummary {
    pb::RotationSummary {
        service: summary.service.to_string(),
        version: summary.version,
        instance_id: summary.instance.map(|id| id.to_string()).unwrap_or_default(),
        in_rotation: summary.in_rotation,
        total: summary.total,
        exception: summary.exception.map(rotation),
    }
}

fn barrier(record: BarrierRecord) -> pb::BarrierRecord {
    use pb::barrier_record::{Kind, State};
    let kind = match record.kind {
        BarrierKind::Ready => Kind::Ready,
        BarrierKind::Drained => Kind::Drained,
        BarrierKind::Settings => Kind::Settings,
    };
    let state = match record.state {
        BarrierState::WaitingForBudget => State::WaitingForBudget,
        BarrierState::Waiting => State::Waiting,
        BarrierState::Confirmed => State::Confirmed,
        BarrierState::TimedOut => State::TimedOut,
        BarrierState::BudgetNotMet => State::BudgetNotMet,
        BarrierState::Failed => State::Failed,
    };
    let (instance_id, service) =
        record.instance.map(|(id, service)| (id.to_string(), service.to_string())).unwrap_or_default();
    let [waiting, lost, confirmed] = record.counts;
    pb::BarrierRecord {
        id: record.id,
        kind: kind.into(),
        service,
        instance_id,
        revision: record.revision,
        by: record.by,
        why: record.why,
        started_at_ms: record.started_at_ms,
        duration_ms: record.duration.as_millis() as u64,
        state: state.into(),
        detail: record.detail,
        budget_wait_ms: record.budget_wait.as_millis() as u64,
        confirmed,
        waiting,
        lost,
        participants: record.participants.into_iter().map(confirmation).collect(),
    }
}

fn confirmation((id, name, part): (String, String, Confirmation)) -> pb::Confirmation {
    use pb::confirmation::State;
    let (state, after, reason) = match part {
        Confirmation::Confirmed(after) => (State::Confirmed, after, String::new()),
        Confirmation::Waiting(reason) => (State::Waiting, Duration::ZERO, reason),
        Confirmation::Lost(reason) => (State::Lost, Duration::ZERO, reason),
    };
    pb::Confirmation { id, name, state: state.into(), after_ms: after.as_millis() as u64, reason }
}

/// `newest` is the highest applied index in the cluster.
fn node_report(member: &Member, report: NodeReport, newest: u64) -> pb::NodeReport {
    pb::NodeReport {
        role: convert::member(&Member { role: report.role, ..member.clone() }).role,
        version: report.version,
        term: report.term,
        revision: report.revision,
        applied_index: report.applied_index,
        lag: newest - report.applied_index,
        instances: report.instances,
        watchers: report.watchers,
        ready: report.not_ready.is_none(),
        not_ready_reason: report.not_ready.unwrap_or_default(),
        alarm: report.alarm.unwrap_or_default(),
        disk_free_bytes: report.disk_free,
        disk_full: report.disk_full.unwrap_or_default(),
        disk_slow: report.disk_slow.unwrap_or_default(),
    }
}
