//! The problems that the runs of a scheduled job show.

use std::time::{Duration, UNIX_EPOCH};

use flux_input::command;
use flux_records::supervision::RESTARTS_PERIOD;

use super::{Cause, Problem, State, Subject};
use crate::jobs::{Job, Run, RunState};

/// A run is overdue if it has not started this long after its time. That allows for an election and a restart.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);

pub(super) fn problems(subject: &Subject<'_>, job: &Job) -> Vec<Problem> {
    let last_ended = job.runs.iter().find(|run| !matches!(run.state, RunState::Waiting | RunState::Running));
    let faults = [(RunState::Failed, Cause::FailedRun), (RunState::Lost, Cause::LostRun)];
    let faults = faults.into_iter().filter_map(|(state, cause)| {
        let run = job.runs.iter().find(|run| run.state == state)?;
        if last_ended == Some(run) {
            Some(fault(subject, run, cause, State::Failing))
        } else {
            (age(subject, run.ended_ms) < RESTARTS_PERIOD).then(|| fault(subject, run, cause, State::Warning))
        }
    });
    faults.chain(overdue(subject, job)).collect()
}

fn fault(Subject { service, .. }: &Subject<'_>, run: &Run, cause: Cause, state: State) -> Problem {
    let Run { id, host, detail, .. } = run;
    let what = match cause {
        Cause::LostRun => format!("was lost on {host}, which fell silent, and may not have finished"),
        _ => format!("has failed on {host}: {detail}"),
    };
    let logs = command!("registryctl logs {} --host {}", service, host);
    let remedy = match state {
        State::Failing => {
            format!("see `{logs}`, and run it again with `{}`", command!("registryctl job run {}", service))
        }
        _ => format!("see `{logs}` and `{}`", command!("registryctl job history {}", service)),
    };
    let message = format!("run {id}, of {}, {what}", time(run.due_ms));
    Problem::new(cause, state, message, remedy).on_hosts([host.clone()])
}

fn overdue(subject: &Subject<'_>, job: &Job) -> Option<Problem> {
    let Subject { known, service, copies, pause, .. } = subject;
    let scheduled = Some(job.next_ms).filter(|next_ms| *next_ms > 0 && pause.is_none());
    let due_ms = scheduled.into_iter().chain(job.waiting().map(|run| run.due_ms)).min()?;
    if age(subject, due_ms) < OVERDUE_AFTER || copies.iter().any(|host| host.placement.unreported) {
        return None;
    }
    let logs = command!("registryctl logs {}", service);
    let is_drained = copies.iter().all(|host| known.catalog.is_drained_address(&host.placement.host));
    let (state, why, remedy) = match job.running() {
        Some(Run { id, host, started_ms, .. }) => (
            State::Degraded,
            format!("run {id} has been running on {host} since {}", time(*started_ms)),
            format!(
                "see `{logs}`; if that run hangs, `{}` ends it",
                command!("registryctl restart {}", service)
            ),
        ),
        None if is_drained => (
            State::Failing,
            "all its hosts are drained".to_owned(),
            "find one in `registryctl hosts`, and run `registryctl hosts resume HOST`".to_owned(),
        ),
        None => (
            State::Failing,
            "no host is ready for it".to_owned(),
            format!(
                "see `{logs}`, and start its supervisor with `{}`",
                command!("systemctl start flux-run@{}", service)
            ),
        ),
    };
    let message = format!("the run of {} is overdue, because {why}", time(due_ms));
    Some(Problem::new(Cause::OverdueRun, state, message, remedy))
}

fn age(subject: &Subject<'_>, at_ms: u64) -> Duration {
    Duration::from_millis(subject.known.now_ms.saturating_sub(at_ms))
}

/// Formats a Unix time as RFC 3339, which ends with the year 9999.
fn time(at_ms: u64) -> String {
    const LAST_MS: u64 = 253_402_300_799_000;
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(at_ms.min(LAST_MS))).to_string()
}
