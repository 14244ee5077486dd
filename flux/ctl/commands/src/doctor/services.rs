//! Turns the leader's states of the services into findings. Does no I/O.

use flux_client::Error;
use proto::registry::v1::service_problem::Cause;
use proto::registry::v1::service_state::State;
use proto::registry::v1::{ServiceProblem, ServiceState};

use super::checks::{About, Finding, Severity};
use crate::states::States;

/// `unchecked` is the severity of what the leader does not know.
pub(super) fn judge(states: &Result<States, Error>, unchecked: Severity) -> Vec<Finding> {
    let general = |check, severity, message, remedy: &str| Finding {
        check,
        about: About::Cluster,
        severity,
        message,
        remedy: remedy.to_owned(),
    };
    let states = match states {
        Ok(states) => states,
        Err(error) => {
            let remedy = "this check needs a leader, nodes of this release, and a token with the grant read";
            return vec![general("copies", unchecked, format!("cannot check the services: {error}"), remedy)];
        }
    };
    let problems =
        states.values().flat_map(|state| state.problems.iter().map(move |problem| (state, problem)));
    let (of_all, own): (Vec<_>, Vec<_>) =
        problems.partition(|(_, problem)| problem.cause() == Cause::NoBalancer);
    let finding = |(state, problem)| finding(state, problem, unchecked);
    // Every service has this problem, and it has one remedy.
    let no_balancer = of_all.into_iter().map(finding).max_by_key(|finding| finding.severity);
    let mut findings = Vec::from_iter(no_balancer.into_iter().chain(own.into_iter().map(finding)));
    for (check, message) in [("copies", "no host lacks a copy"), ("traffic", "no service fails its requests")]
    {
        if findings.iter().all(|finding| finding.check != check && finding.severity != Severity::Problem) {
            findings.push(general(check, Severity::Ok, message.to_owned(), ""));
        }
    }
    findings
}

fn finding(state: &ServiceState, problem: &ServiceProblem, unchecked: Severity) -> Finding {
    let ServiceProblem { message, remedy, hosts, instances, .. } = problem;
    let (check, about) = match problem.cause() {
        Cause::NoBalancer => ("balancers", About::LossOfAny),
        Cause::Crash | Cause::Hang | Cause::MissingCopy => {
            ("copies", hosts.first().cloned().map_or(About::Cluster, About::Host))
        }
        Cause::FailedCheck => ("copies", About::LossOfAll(hosts.clone())),
        Cause::NoInstance | Cause::RejectedRoute => ("routes", About::LossOfAll(hosts.clone())),
        Cause::ClosedPort => ("calls", About::Cluster),
        Cause::Expired => ("instances", About::LossOfAll(hosts.clone())),
        // It lists only the instances that are still registered.
        Cause::FailedRequests if instances.is_empty() => ("traffic", About::LossOfAny),
        Cause::FailedRequests | Cause::Overload | Cause::Dependency | Cause::Pause => {
            ("traffic", About::Cluster)
        }
        Cause::FailedRun | Cause::LostRun | Cause::OverdueRun => ("jobs", About::Cluster),
        Cause::Deploy | Cause::DifferentSetup | Cause::NewLeader | Cause::Unspecified => {
            ("copies", About::Cluster)
        }
    };
    let severity = match problem.state() {
        _ if state.alerts_off => Severity::Warning,
        State::Failing | State::Degraded => Severity::Problem,
        State::Unknown | State::Unspecified => unchecked,
        State::Warning | State::Paused | State::Stopped | State::Ok | State::Idle => Severity::Warning,
    };
    let message = match problem.cause() {
        Cause::NoBalancer => message.clone(),
        _ if state.alerts_off => format!("{} (alerts off): {message}", state.service),
        _ => format!("{}: {message}", state.service),
    };
    Finding { check, about, severity, message, remedy: remedy.clone() }
}
