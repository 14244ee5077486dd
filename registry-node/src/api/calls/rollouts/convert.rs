//! Conversions between the messages of the `Rollouts` service and the catalog's types.

use flux_records::supervision::Checks;
use proto::registry::v1 as pb;
use registry_catalog::{Invalid, ServiceName};
use registry_deploys::engine::{
    Deploy, DeployKind, DeployOutcome, DeployPlan, HostState, HostStatus, Phase, Progress, Routing,
    ServiceDeploys, Stage,
};

/// A margin of 100 points, which no version can exceed.
const PPM_MAX: u32 = 1_000_000;

pub(super) fn plan(request: &pb::StartDeployRequest) -> Result<DeployPlan, Invalid> {
    let default = DeployPlan::default();
    if let Some(ppm) = request.max_errors_ppm.filter(|ppm| *ppm > PPM_MAX) {
        return Err(Invalid::new("max_errors_ppm", format!("is {ppm}; the maximum is {PPM_MAX}")));
    }
    let plan = DeployPlan {
        steps: if request.steps.is_empty() { default.steps } else { request.steps.clone() },
        hold_ms: request.hold_ms.unwrap_or(default.hold_ms),
        max_errors_ppm: request.max_errors_ppm.unwrap_or(default.max_errors_ppm),
        max_latency_ms: request.max_latency_ms,
        min_requests: request.min_requests,
        manual: request.manual,
        pin: !request.no_pin,
        start_timeout_ms: request.start_timeout_ms.unwrap_or(default.start_timeout_ms),
        checks: Checks::from_fields(request.checks.clone(), request.no_checks)
            .map_err(|why| Invalid::new("checks", why))?,
        allow_status_change: request.allow_status_change,
        standby_ms: request.standby_ms,
        stop_first: request.stop_first,
        ignores_lost: request.ignore_lost_balancers,
        declines_standby: request.no_standby,
        stops_before_command: request.stop_first,
        has_default_holds: request.steps.is_empty() && request.hold_ms.is_none(),
    };
    plan.validated()
}

/// Converts the part of a running deploy that balancers need.
pub fn routing(from: Routing) -> pb::DeployRouting {
    let mut routing = pb::DeployRouting::default();
    (routing.id, routing.old_version, routing.new_version) = (from.id, from.old, from.new);
    (routing.phase, routing.pin) = (phase(from.phase).into(), from.pin);
    (routing.allow_status_change, routing.stop_first) = (from.allow_status_change, from.stop_first);
    routing.trial_share = if from.phase == Phase::Trial { from.share } else { 0 };
    routing
}

pub(super) fn service_deploys(
    (rows, mut progress): (ServiceDeploys, Option<Progress>),
) -> pb::ServiceDeploys {
    let ServiceDeploys { service, versions, deploys } = rows;
    let mut entry = pb::ServiceDeploys::default();
    (entry.service, entry.current_version) = (service.to_string(), versions.current);
    entry.previous_version = versions.previous;
    entry.standby_version = versions.orders.standby().unwrap_or_default().to_owned();
    let output = progress.as_mut().and_then(|it| it.output.take());
    entry.deploys = deploys.into_iter().map(|from| deploy(&service, from, progress.take())).collect();
    if let Some(output) = output
        && let Some(failed) = entry.deploys.iter_mut().find(|it| it.id == output.deploy_id)
    {
        (failed.output_host, failed.output) = (output.host, output.text);
    }
    entry
}

pub(super) fn deploy(service: &ServiceName, mut from: Deploy, progress: Option<Progress>) -> pb::Deploy {
    let mut deploy = pb::Deploy::default();
    if let Some(progress) = progress.filter(|it| it.id == from.id && from.stage().phase != Phase::Done) {
        // The leader may be a transition behind or ahead of the record.
        if progress.stages == from.stages.len()
            && let Some(stage) = from.stages.last_mut()
        {
            (stage.old, stage.new) = (progress.old, progress.new);
            deploy.waiting_for = progress.waiting_for;
            deploy.hold_left_ms = progress.hold_left.as_millis() as u32;
        }
        from.hosts = progress.hosts;
    }
    (deploy.phase, deploy.share, deploy.judged) =
        (phase(from.stage().phase).into(), from.stage().share, from.is_judged());
    (deploy.id, deploy.service, deploy.undoes) = (from.id, service.to_string(), from.undoes);
    (deploy.from_version, deploy.to_version) = (from.from, from.to);
    deploy.set_outcome(match from.outcome {
        None => pb::deploy::Outcome::Unspecified,
        Some(DeployOutcome::Promoted) => pb::deploy::Outcome::Promoted,
        Some(DeployOutcome::RolledBack) => pb::deploy::Outcome::RolledBack,
    });
    (deploy.awaits_promotion, deploy.reason) = (from.awaits_promotion, from.reason);
    deploy.stages = from.stages.into_iter().map(stage).collect();
    deploy.hosts = from.hosts.into_iter().map(host).collect();
    (deploy.notes, deploy.to_stop, deploy.by, deploy.why) = (from.notes, from.to_stop, from.by, from.why);
    deploy.identity = from.identity;
    (deploy.restart, deploy.workers) = (from.kind != DeployKind::Version, from.workers);
    deploy.unchanged = deploy.restart && from.replaced == 0 && from.outcome == Some(DeployOutcome::Promoted);
    let plan = from.plan;
    (deploy.checks, deploy.no_checks) = plan.checks.into_fields();
    (deploy.allow_status_change, deploy.standby_ms, deploy.stop_first) =
        (plan.allow_status_change, plan.standby_ms, plan.stop_first);
    (deploy.steps, deploy.hold_ms, deploy.max_errors_ppm) = (plan.steps, plan.hold_ms, plan.max_errors_ppm);
    (deploy.max_latency_ms, deploy.min_requests, deploy.manual) =
        (plan.max_latency_ms, plan.min_requests, plan.manual);
    deploy
}

fn stage(from: Stage) -> pb::DeployStage {
    let mut stage = pb::DeployStage::default();
    (stage.phase, stage.share, stage.began_at_ms) = (phase(from.phase).into(), from.share, from.at_ms);
    (stage.old_requests, stage.old_failures) = (from.old.attempts, from.old.failures);
    (stage.new_requests, stage.new_failures) = (from.new.attempts, from.new.failures);
    stage
}

fn host(from: HostStatus) -> pb::DeployHost {
    use pb::deploy_host::State;
    let mut host = pb::DeployHost::default();
    (host.name, host.follows, host.detail) = (from.name, from.follows, from.detail);
    host.set_state(match from.state {
        HostState::Waiting => State::Waiting,
        HostState::Starting => State::Starting,
        HostState::Ready => State::Ready,
        HostState::Failed => State::Failed,
        HostState::Vanished => State::Vanished,
        HostState::Stopping => State::Stopping,
        HostState::Done => State::Done,
    });
    host
}

fn phase(phase: Phase) -> pb::DeployPhase {
    match phase {
        Phase::Starting => pb::DeployPhase::Starting,
        Phase::Trial => pb::DeployPhase::Trial,
        Phase::Steps => pb::DeployPhase::Steps,
        Phase::Finishing => pb::DeployPhase::Finishing,
        Phase::RollingBack => pb::DeployPhase::RollingBack,
        Phase::Done => pb::DeployPhase::Done,
    }
}
