//! Diagnosed: `doctor` fails while users are harmed, a host's balancer is down or the TCP port lacks its primary. It passes
//! on a healthy site, and never fails because of a caller. No heartbeat is sent while it must fail.

use std::ops::Range;

use super::model::{
    PROPAGATION, RECOVERY, View, concluded, known_down, may_be_out_of_service, overlap, stops_first,
};
use super::settled::differences;
use super::verdicts::Verdicts;
use crate::site_log::{
    At, CALLER_NAME, Client, Diagnosis, Effect, Fault, Flaw, Host, PRIMARY_HOST, Problem, Request, Role,
    SECOND, Service, Setting, SiteLog, State,
};

/// `doctor` must notice failures that have lasted this long.
const PATIENCE: u64 = 30 * SECOND;
/// Requests count as failing while a quarter of them fail in each period of this length.
const SLICE: u64 = 5 * SECOND;
/// `doctor` reports the failed requests of the last minute, which the balancers report with some delay.
const TRAFFIC_MEMORY: u64 = 90 * SECOND;

/// `harmed` are the failed requests that the operator has not ordered to fail.
pub(super) fn check(log: &SiteLog, harmed: &[&Request], verdicts: &mut Verdicts) {
    let clean = log.diagnoses.iter().filter(|diagnosis| diagnosis.exit == Some(0));
    let clean = Vec::from_iter(clean.map(|diagnosis| diagnosis.during.clone()));
    check_overlooked(log, harmed, &clean, "doctor exited with 0", verdicts);
    check_overlooked(log, harmed, &log.heartbeats, "a heartbeat was sent", verdicts);
    // A caller can be the witness of a rollback without being its cause. The check that reports the alarm depends on
    // whether `doctor` could read the node's metrics.
    let was_rewound = log.faults.iter().any(|it| matches!(it.effect, Effect::Rewind { .. }));
    let problems = log.diagnoses.iter().flat_map(|diagnosis| &diagnosis.problems);
    let mut problems =
        problems.filter(|it| !(was_rewound && it.message.contains("rolled back to older data")));
    // A barrier that waits for a balancer would not hold without the callers either. It lists the balancers first.
    let blames_caller =
        |it: &&Problem| it.message.contains(CALLER_NAME) && !it.message.contains("waiting for host-");
    if let Some(Problem { check, message, .. }) = problems.find(blames_caller) {
        verdicts.report("Diagnosed", None, format!("doctor failed because of a caller: {check}: {message}"));
    }
    let Some(survey) = log.survey.as_ref().filter(|survey| differences(log, survey).is_empty()) else {
        return;
    };
    let Some(last) = log.diagnoses.last().filter(|last| last.during.start >= survey.at) else { return };
    for Problem { check, message, .. } in unfounded_problems(log, last) {
        let what = format!(
            "at {}, doctor reported a problem of a settled site: {check}: {message}",
            At(last.during.end)
        );
        verdicts.report("Diagnosed", Some(log.turmoil.end..last.during.end), what);
    }
}

/// Reports a lasting fault during one of the `clean` runs, whose `result` says that the site has none.
fn check_overlooked(
    log: &SiteLog,
    harmed: &[&Request],
    clean: &[Range<u64>],
    result: &str,
    verdicts: &mut Verdicts,
) {
    let overlooked = clean.iter().filter(|during| during.start >= PATIENCE).find_map(|during| {
        let period = during.start - PATIENCE..during.end;
        Some((failing_writes(log, &period).or_else(|| failing_requests(log, harmed, &period))?, period))
    });
    if let Some((what, period)) = overlooked {
        let what = format!("at {}, {result}, although {what} had failed for 30 s", At(period.end));
        verdicts.report("Diagnosed", Some(period), what);
    }
    let missing =
        |during: &Range<u64>| missing_balancer(log, during).or_else(|| missing_primary(log, during));
    if let Some((during, what)) = clean.iter().find_map(|during| Some((during, missing(during)?))) {
        let what = format!("at {}, {result}, although {what}", At(during.end));
        verdicts.report("Diagnosed", Some(during.start.saturating_sub(PROPAGATION)..during.end), what);
    }
}

/// Returns the problems that `doctor` must not report for a settled site.
pub(crate) fn unfounded_problems<'a>(log: &SiteLog, diagnosis: &'a Diagnosis) -> Vec<&'a Problem> {
    // A balancer also counts the failed attempts that it has hidden from its clients.
    let recently = diagnosis.during.start.saturating_sub(TRAFFIC_MEMORY)..diagnosis.during.end;
    let mut broken = log.copies.iter().filter(|copy| copy.has_crashed || Flaw::breaks(&copy.version));
    let may_have_failed =
        log.faults.iter().any(|it| it.effect != Effect::CallerExit && overlap(&it.during, &recently))
            || log
                .requests
                .iter()
                .any(|request| request.status == Some(503) && overlap(&request.during, &recently))
            || broken.any(|copy| copy.ended.is_none_or(|ended| ended > recently.start));
    diagnosis.problems.iter().filter(|problem| problem.check != "traffic" || !may_have_failed).collect()
}

/// Halfway through such a fault, `balancers remove` declares that the host is not meant to have a balancer.
fn is_given_up(fault: &Fault, during: &Range<u64>) -> bool {
    matches!(fault.effect, Effect::Wipe { is_removed: true, .. })
        && during.end + PROPAGATION >= fault.during.start.midpoint(fault.during.end)
}

/// Returns whether the operator has declared that the silent balancer of `host` is off, and the site has another.
fn is_declared_off(log: &SiteLog, host: Host, during: &Range<u64>) -> bool {
    let balancer = Role::Balancer(host);
    let silences = |fault: &&Fault| {
        fault.effect.roles().contains(&balancer)
            && fault.effect.separates(balancer)
            && overlap(&fault.during, during)
    };
    // A balancer that starts during its silence stays removed.
    let was_removed = |silence: &Fault| {
        let mut own = log.faults.iter().filter(|it| it.effect.roles().contains(&balancer));
        own.any(|it| {
            is_given_up(it, during) && (silence.during.start..=silence.during.end).contains(&it.during.end)
        })
    };
    let is_declared = |silence| was_removed(silence) || may_be_out_of_service(log, host, during.clone());
    log.hosts_at(during.end).len() > 1 && log.faults.iter().filter(silences).any(is_declared)
}

fn missing_balancer(log: &SiteLog, during: &Range<u64>) -> Option<String> {
    let mut down = log
        .faults
        .iter()
        .filter(|fault| !is_given_up(fault, during))
        .filter_map(|fault| known_down(log, fault, during));
    let host = down.find(|host| !may_be_out_of_service(log, *host, during.clone()))?;
    Some(format!("{} was down, and its host was not drained", Role::Balancer(host)))
}

/// Describes a TCP port that had no instance before, during and after the period, because its primary was drained.
fn missing_primary(log: &SiteLog, during: &Range<u64>) -> Option<String> {
    let service = Service::Pay;
    let connections = || log.requests.iter().filter(|it| it.kind.is_tcp());
    let before = connections().rfind(|it| it.during.end + PROPAGATION < during.start)?;
    let after = connections().find(|it| it.during.start > during.end)?;
    let period = before.during.start..after.during.end;
    let mut within = connections().filter(|it| period.contains(&it.during.start));
    let is_unserved = within.all(|it| it.status.is_none() && log.copy_of(it).is_none());

    let view = View { log, service, observer: Role::Operator, during: period.clone() };
    let internal =
        |setting| if let Setting::Internal(is_internal) = setting { Some(is_internal) } else { None };
    let mut holding = log.commands.iter().filter(|it| stops_first(log, service, it));
    let is_open = !view.possible(false, internal).values.contains(&false)
        && view.states().values.iter().all(|state| *state == State::Running)
        && !holding.any(|it| overlap(&(it.during.start..concluded(log, service, it)), &period));
    let lately = period.start.saturating_sub(RECOVERY)..period.end;
    let is_calm =
        !log.faults.iter().any(|it| it.effect.separates(Role::Operator) && overlap(&it.during, &lately));
    (log.layout.has_primary && is_unserved && is_open && is_calm && view.may_be_drained(PRIMARY_HOST))
        .then(|| "the TCP port had no primary".to_owned())
}

/// The writes that surround the period must have failed too, so that the failure covers all of it.
fn failing_writes(log: &SiteLog, period: &Range<u64>) -> Option<String> {
    let first = log.writes.iter().rposition(|write| write.during.start <= period.start)?;
    let last = log.writes.iter().position(|write| write.during.end >= period.end)?;
    log.writes.get(first..=last)?.iter().all(|write| !write.is_acknowledged).then(|| "all writes".to_owned())
}

fn failing_requests(log: &SiteLog, harmed: &[&Request], period: &Range<u64>) -> Option<String> {
    let run = period.start + PATIENCE..period.end;
    // Its refusals are a new outage, which `missing_balancer` judges.
    let has_begun_to_stop = |balancer| {
        let mut stops = log.faults.iter().filter(|it| it.effect.stops_gracefully(balancer));
        stops.any(|it| period.contains(&it.during.start) && overlap(&it.during, &run))
    };
    let mut pairs = log
        .all_hosts()
        .into_iter()
        .filter(|host| !is_declared_off(log, *host, &run))
        .map(Role::Balancer)
        .filter(|balancer| !has_begun_to_stop(*balancer))
        .flat_map(|balancer| Service::ALL.map(|service| (balancer, service)));
    // Only a request that starts after the period shows that the failure outlasts it, unless another fault has begun.
    let next_fault = log.faults.iter().map(|it| it.during.start).filter(|start| *start >= period.end).min();
    let (balancer, service) = pairs.find(|(balancer, service)| {
        let afterwards = period.end..(period.end + SLICE).min(next_fault.unwrap_or(u64::MAX));
        let continues = harmed.iter().any(|request| {
            (request.via, request.page.service()) == (*balancer, Some(*service))
                && afterwards.contains(&request.during.start)
        });
        continues
            && (period.start..run.start).step_by(SECOND as usize).all(|start| {
                let is_such = |it: &Request| {
                    (it.via, it.page.service()) == (*balancer, Some(*service))
                        && it.client != Client::Outsider
                        && (start..(start + SLICE).min(next_fault.unwrap_or(u64::MAX)))
                            .contains(&it.during.end)
                };
                let failed = harmed.iter().filter(|it| is_such(it)).count();
                failed > 0 && failed * 4 >= log.requests.iter().filter(|it| is_such(it)).count()
            })
    })?;
    Some(format!("the requests for {service} at {balancer}"))
}
