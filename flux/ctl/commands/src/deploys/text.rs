//! Describes deploys in words: their progress, their results and their rows in a table.

use flux_client::{Deploy, DeployOutcome, DeployPhase, DeployStage, ServiceDeploys};
use flux_input::command;
use flux_session::output::console::printable;
use flux_session::output::{table, time};

pub(super) const COLUMNS: [&str; 8] = ["SERVICE", "ID", "FROM", "TO", "STATE", "STARTED", "BY", "DETAIL"];

pub(super) fn began_at_ms(deploy: &Deploy) -> u64 {
    deploy.stages.first().map_or(0, |stage| stage.began_at_ms)
}

/// Describes a stage that has begun.
pub(super) fn announcement(deploy: &Deploy, stage: &DeployStage) -> Option<String> {
    let (Deploy { service, id, from_version: from, to_version: to, reason, .. }, share) =
        (deploy, stage.share);
    let text = match stage.phase {
        DeployPhase::Starting if deploy.restart => format!("deploy {id}: preparing new copies"),
        DeployPhase::Trial if deploy.restart => "trial: the new copies run on one host".to_owned(),
        DeployPhase::Steps if deploy.restart => "step: the new copies run on all hosts".to_owned(),
        DeployPhase::Finishing if deploy.restart && deploy.stages.len() > 2 => {
            "finishing: the old copies stop".to_owned()
        }
        DeployPhase::RollingBack if deploy.restart => format!("returning to the old copies: {reason}"),
        _ if deploy.restart => return None,
        DeployPhase::Starting if from.is_empty() => format!("deploy {id}: starting {to}"),
        _ if from.is_empty() => return None,
        DeployPhase::Starting if deploy.stop_first => {
            format!("deploy {id}: stopping {from}, and then starting {to}")
        }
        DeployPhase::Steps if deploy.workers && deploy.hold.is_zero() => return None,
        DeployPhase::Steps if deploy.workers => format!("hold: {to} takes jobs, and must keep running"),
        DeployPhase::Finishing if deploy.stop_first || !deploy.standby.is_zero() => {
            format!("finishing: {to} is recorded")
        }
        DeployPhase::Starting => format!("deploy {id}: starting {to} beside {from}"),
        DeployPhase::Trial => format!("trial: {to} gets {share}% of the GET and HEAD requests"),
        DeployPhase::Steps => format!("step: {to} gets {share}% of all requests"),
        DeployPhase::Finishing => format!("finishing: {to} is recorded, and {from} stops"),
        DeployPhase::RollingBack => format!("rolling back to {from}: {reason}"),
        _ => return None,
    };
    Some(format!("{service}: {text}"))
}

/// Describes the current stage of a running deploy, unless the leader has not looked at it yet.
pub(super) fn progress(deploy: &Deploy) -> Option<String> {
    let stage = deploy.stages.last()?;
    let state = match deploy.hold_left.as_millis().div_ceil(1_000) {
        _ if !deploy.waiting_for.is_empty() => format!("waiting for {}", deploy.waiting_for),
        0 => return None,
        seconds => format!("{seconds} s left"),
    };
    let is_judging = matches!(stage.phase, DeployPhase::Trial | DeployPhase::Steps)
        && deploy.undoes == 0
        && !deploy.workers;
    Some(if is_judging { format!("{state}; {}", counts(deploy, std::slice::from_ref(stage))) } else { state })
}

/// Compares the versions in those of `stages` in which the new one had a share.
fn counts(deploy: &Deploy, stages: &[DeployStage]) -> String {
    let judged =
        || stages.iter().filter(|stage| matches!(stage.phase, DeployPhase::Trial | DeployPhase::Steps));
    let sum = |count: fn(&DeployStage) -> u64| judged().map(count).sum::<u64>();
    let (old, new) = match deploy.restart {
        true => ("the old ones", "the new copies"),
        false => (deploy.from_version.as_str(), deploy.to_version.as_str()),
    };
    format!(
        "{new} failed {} of {} requests, {old} {} of {}",
        sum(|stage| stage.new_failures),
        sum(|stage| stage.new_requests),
        sum(|stage| stage.old_failures),
        sum(|stage| stage.old_requests)
    )
}

/// Returns the evidence for the state of a deploy.
fn detail(deploy: &Deploy) -> String {
    match deploy.outcome {
        Some(DeployOutcome::Promoted) if deploy.restart && deploy.undoes == 0 => String::new(),
        Some(DeployOutcome::Promoted) if deploy.undoes > 0 => format!("undoes deploy {}", deploy.undoes),
        Some(DeployOutcome::Promoted) if deploy.stages.len() == 1 => {
            "the version was only recorded".to_owned()
        }
        Some(DeployOutcome::Promoted) if deploy.from_version.is_empty() => {
            "the first version is ready".to_owned()
        }
        Some(DeployOutcome::Promoted) if deploy.workers && deploy.hold.is_zero() => {
            "its hosts are ready".to_owned()
        }
        Some(DeployOutcome::Promoted) if deploy.workers => "its workers kept running".to_owned(),
        Some(DeployOutcome::Promoted) if deploy.judged => counts(deploy, &deploy.stages),
        Some(DeployOutcome::Promoted) => {
            format!("not judged, for lack of traffic: {}", counts(deploy, &deploy.stages))
        }
        None if !deploy.awaits_promotion => progress(deploy).unwrap_or_default(),
        _ => deploy.reason.clone(),
    }
}

/// Returns the lines that report a deploy that has ended or waits for a promotion.
pub(super) fn result(deploy: &Deploy) -> Vec<String> {
    let (Deploy { service, from_version: from, to_version: to, share, .. }, detail) =
        (deploy, detail(deploy));
    let mut lines = vec![match deploy.outcome {
        Some(DeployOutcome::Promoted) if deploy.unchanged => format!("{service}: already runs {to}"),
        Some(DeployOutcome::Promoted) if deploy.restart && deploy.undoes > 0 => {
            format!("{service}: rolled back to the earlier image of {to}")
        }
        Some(_) if deploy.restart && deploy.undoes > 0 => {
            format!("{service}: not every host returned to the earlier image of {to}: {detail}")
        }
        Some(DeployOutcome::Promoted) if deploy.restart => {
            format!("{service}: restarted {to}").trim_end().to_owned()
        }
        Some(_) if deploy.restart => format!("{service}: the restart failed: {detail}"),
        Some(DeployOutcome::Promoted) if deploy.stages.len() == 1 => format!("{service}: recorded {to}"),
        Some(DeployOutcome::Promoted) if deploy.undoes > 0 => {
            format!("{service}: rolled back from {from} to {to}")
        }
        Some(DeployOutcome::Promoted) => format!("{service}: promoted {to}: {detail}"),
        Some(DeployOutcome::RolledBack) if deploy.undoes > 0 => {
            format!("{service}: did not return to {to}, and {from} keeps serving: {detail}")
        }
        Some(DeployOutcome::RolledBack) => format!("{service}: rolled back {to}: {detail}"),
        Some(_) => format!("{service}: did not promote {to}: {detail}"),
        None if deploy.restart => {
            let place = if deploy.phase == DeployPhase::Trial { "one host" } else { "all hosts" };
            format!(
                "{service}: the new copies of {to} wait on {place}: {detail}; {}",
                counts(deploy, &deploy.stages)
            )
        }
        None => format!("{service}: {to} waits at {share}%: {detail}; {}", counts(deploy, &deploy.stages)),
    }];
    lines.extend(deploy.notes.iter().map(|note| format!("note: {note}")));
    if deploy.outcome.is_none() {
        lines.push(format!(
            "it is still being judged; run `{promote}` or `{rollback}`",
            promote = command!("registryctl promote {}", service),
            rollback = command!("registryctl rollback {}", service),
        ));
    }
    if !deploy.to_stop.is_empty() {
        let loser = if deploy.outcome == Some(DeployOutcome::Promoted) { from } else { to };
        lines.push(format!(
            "stop these instances of {loser}, which get no more requests: {}",
            deploy.to_stop.join(", ")
        ));
    }
    if deploy.outcome == Some(DeployOutcome::Promoted) && !deploy.standby.is_zero() {
        lines.push(format!("{from} stays on standby for {}", humantime::format_duration(deploy.standby)));
    }
    if !deploy.output.is_empty() {
        lines.push(format!("last output on {}:", deploy.output_host));
        lines.extend(deploy.output.lines().map(|line| format!("  {}", line.replace('\t', "    "))));
    }
    lines
}

pub(super) fn row(deploy: &Deploy) -> Vec<String> {
    let state = match (deploy.phase, deploy.outcome) {
        _ if deploy.awaits_promotion && deploy.restart => "waiting".to_owned(),
        _ if deploy.awaits_promotion => format!("waiting at {}%", deploy.share),
        _ if deploy.unchanged => "unchanged".to_owned(),
        (_, None) if deploy.restart => "restarting".to_owned(),
        (_, Some(DeployOutcome::Promoted)) if deploy.restart => "restarted".to_owned(),
        _ if deploy.restart => "restart failed".to_owned(),
        (DeployPhase::Starting, _) => "starting".to_owned(),
        (DeployPhase::Trial, _) => format!("trial at {}%", deploy.share),
        (DeployPhase::Steps, _) => format!("step at {}%", deploy.share),
        (DeployPhase::Finishing, _) => "finishing".to_owned(),
        (DeployPhase::RollingBack, _) => "rolling back".to_owned(),
        (DeployPhase::Done, Some(DeployOutcome::RolledBack)) => "rolled back".to_owned(),
        (DeployPhase::Done, _) => "promoted".to_owned(),
        _ => "running".to_owned(),
    };
    let Deploy { service, id, from_version, to_version, by, identity, .. } = deploy.clone();
    vec![
        service,
        id.to_string(),
        from_version,
        to_version,
        state,
        time(began_at_ms(deploy)),
        if identity.is_empty() { by } else { format!("{by} (token {identity})") },
        detail(deploy),
    ]
}

/// Describes the versions of one service, and the hosts of its running deploy.
pub(super) fn details(service: &ServiceDeploys) -> String {
    let ServiceDeploys { current_version: current, previous_version: previous, deploys, .. } = service;
    let previous = if previous.is_empty() { String::new() } else { format!(", previous: {previous}") };
    let standby = if service.standby_version.is_empty() { "" } else { " (on standby)" };
    let current = if current.is_empty() { "none is recorded" } else { current };
    let mut text = format!("\n{}\n", printable(&format!("current version: {current}{previous}{standby}")));
    if let Some(running) = deploys.first().filter(|it| it.phase != DeployPhase::Done && !it.hosts.is_empty())
    {
        let rows = running
            .hosts
            .iter()
            .map(|host| vec![host.name.clone(), host.state.to_string(), host.detail.clone()]);
        text += &format!("\n{}", table(&["HOST", "STATE", "DETAIL"], rows.collect()));
    }
    text
}
