//! The problems that the results of requests show.

use std::time::Duration;

use flux_input::command;
use flux_records::Notice;
use flux_records::wording::{count, some_of};
use registry_catalog::deploys::DeployOutcome;

use super::{Cause, Problem, State, Subject};
use crate::{
    engine::{DeployKind, HISTORY_MAX, ServiceDeploys},
    traffic::{Failures, NO_INSTANCE, Tally},
};

/// A quiet service gets a warning after this many failures without a success between them.
const IN_A_ROW_MIN: u64 = 2;
/// For how long a deploy is suspected of the failures that follow it.
const SUSPECTED_FOR: Duration = Duration::from_hours(1);

pub(super) fn problems(subject: &Subject<'_>) -> Vec<Problem> {
    if subject.pause.is_some() {
        return Vec::new();
    }
    let (known, service) = (subject.known, subject.service);
    let instances = || command!("registryctl instances {}", service);
    let mut problems = Vec::from_iter(subject.reported.notices.iter().filter_map(|(balancer, notice)| {
        let Notice::Overloaded { detail, .. } = notice else { return None };
        let message = format!("the balancer {balancer} keeps refusing requests at their limit: {detail}");
        let remedy = format!("see `{}`; repair or add instances, or raise --max-requests", instances());
        Some(Problem::new(Cause::Overload, State::Failing, message, remedy))
    }));
    problems.extend(failed(subject, &known.traffic.failures(known.catalog, service, known.now)));
    if problems.is_empty() {
        problems.extend(subject.reported.notices.iter().find_map(|(balancer, notice)| {
            let Notice::LessTraffic { id, reason, .. } = notice else { return None };
            let message = format!("{id} at {balancer}: {reason}");
            let remedy =
                format!("see `{}`; repair or add instances, or raise a limit that is reached", instances());
            Some(
                Problem::new(Cause::FailedRequests, State::Warning, message, remedy)
                    .of_instances([id.clone()]),
            )
        }));
    }
    problems
}

fn failed(subject: &Subject<'_>, failures: &Failures<'_>) -> Option<Problem> {
    let Failures { total, instances, in_a_row, .. } = failures;
    let is_suspect = total.has_only_failures() || instances.iter().any(|(_, tally)| tally.is_failing());
    let (state, message) = if total.is_failing() {
        (State::Failing, describe(failures))
    } else if is_suspect {
        (State::Warning, describe(failures))
    } else if *in_a_row >= IN_A_ROW_MIN {
        (State::Warning, format!("its last {in_a_row} requests have failed"))
    } else {
        return None;
    };
    let remedy = match failures.refused() > total.failures / 2 {
        true => format!("keep an instance ready, or add one; {}", subject.see_output()),
        false => subject.see_output() + &undo_deploy(subject).unwrap_or_default(),
    };
    let ids = || instances.iter().map(|(id, _)| id.as_str());
    let problem = Problem::new(Cause::FailedRequests, state, message, remedy);
    Some(
        problem
            .on_hosts(ids().filter_map(|id| subject.address_of(id)))
            .of_instances(ids().map(str::to_owned)),
    )
}

fn describe(failures: &Failures<'_>) -> String {
    let share = |Tally { attempts, failures }: &Tally| format!("{failures} of {attempts}");
    let mut message = format!("{} requests failed in the last minute", share(&failures.total));
    for (version, tally) in &failures.versions {
        if *version == NO_INSTANCE && tally.failures > 0 {
            message += &format!("; {} found no instance", tally.failures);
        } else if tally.is_failing() && !version.is_empty() {
            message += &format!("; version {version} failed {}", share(tally));
        }
    }
    if !failures.instances.is_empty() {
        let names = some_of(failures.instances.iter().map(|(id, _)| id.as_str()));
        message += &format!("; {}: {names}", count(failures.instances.len(), "failing instance"));
    }
    message
}

/// Continues a remedy with the way to undo the last change of version, if that is recent and may be the cause.
fn undo_deploy(Subject { known, service, .. }: &Subject<'_>) -> Option<String> {
    let rows = ServiceDeploys::read(known.catalog, service, HISTORY_MAX);
    let last = rows.deploys.iter().find(|deploy| deploy.changes_code())?;
    let age = Duration::from_millis(known.now_ms.saturating_sub(last.stage().at_ms));
    if age > SUSPECTED_FOR || last.from.is_empty() || last.danger_of_return().is_some() {
        return None;
    }
    if last.outcome? == DeployOutcome::RolledBack {
        let advice = format!(
            "; if the --before-deploy of deploy {} has broken {}, deploy a fix or restore the data",
            last.id, last.from
        );
        return last.has_assigned_command.then_some(advice);
    }
    Some(match (last.undoes, last.kind) {
        (0, _) => format!(
            "; if deploy {} caused this, run `{}`",
            last.id,
            command!("registryctl rollback {}", service)
        ),
        (_, DeployKind::Version) => format!(
            "; if the rollback to {} caused this, run `{}`",
            last.to,
            command!("registryctl rollback {} --to {}", service, last.from)
        ),
        _ => return None,
    })
}
