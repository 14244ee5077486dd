//! Served and Whole: a request of an allowed client fails, or is cut, only for a reason that [`Excuse`] lists. Nothing
//! excuses a response that misleads its client.

use std::collections::BTreeMap;

use super::excuses::{excuse, may_reach_reused_port};
use super::model::{PROPAGATION, may_be_out_of_service};
use super::verdicts::{Excuse, Verdicts};
use crate::site_log::{At, Client, Ending, Kind, LEASE, Request, Role, SECOND, Service, SiteLog};

/// Failures that are closer together than this are reported as one violation.
const GAP: u64 = 5 * SECOND;
/// The time after which a request in the balancer's queue gets 503.
const QUEUE_TIMEOUT: u64 = SECOND;

/// Reports the violations, and returns the failed requests that `doctor` should know about.
pub(super) fn check<'a>(log: &'a SiteLog, verdicts: &mut Verdicts) -> Vec<&'a Request> {
    let mut harmed = Vec::new();
    let mut unexcused: BTreeMap<(Role, Service), Vec<&Request>> = BTreeMap::new();
    let mut misdirected: BTreeMap<Role, Vec<&Request>> = BTreeMap::new();
    for request in &log.requests {
        if request.ending == Ending::Foreign && !may_reach_reused_port(log, request) {
            misdirected.entry(request.via).or_default().push(request);
            continue;
        }
        if let Some(what) = deception(log, request) {
            verdicts.report("Whole", None, format!("{request} {what}"));
            continue;
        }
        let Some(service) = request.page.service() else { continue };
        if request.client == Client::Outsider || request.is_served() {
            continue;
        }
        let excuse = excuse(log, request, service);
        let is_intended = match (excuse, request.via) {
            (Some(Excuse::BalancerRestarted), Role::Balancer(host)) => {
                may_be_out_of_service(log, host, request.during.clone())
            }
            _ => matches!(excuse, Some(Excuse::Ordered | Excuse::Reconnects | Excuse::SessionMoved)),
        };
        if !is_intended {
            harmed.push(request);
        }
        match (excuse, log.copy_of(request)) {
            (Some(excuse), _) => *verdicts.excused.entry(excuse).or_default() += 1,
            (None, Some(copy)) if request.kind.is_long() || request.status == Some(200) => {
                let what = format!("{request} was cut at {copy}: {}", request.error);
                verdicts.report("Whole", has_timed_out(request).then(|| request.during.clone()), what);
            }
            (None, _) => unexcused.entry((request.via, service)).or_default().push(request),
        }
    }
    for requests in misdirected.values() {
        let what = format!(
            "another program at a dead copy's port answered {} requests after the end of the lease, first {}",
            requests.len(),
            requests[0]
        );
        // The lease may have been prolonged by a stall.
        let first = &requests[0].during;
        verdicts.report("Whole", Some(first.start.saturating_sub(LEASE + PROPAGATION)..first.end), what);
    }
    for ((via, service), mut requests) in unexcused {
        requests.sort_by_key(|request| request.during.start);
        for run in requests.chunk_by(|one, next| next.during.start < one.during.start + GAP) {
            let (first, end) = (run[0], run.iter().map(|it| it.during.end).max().unwrap_or_default());
            let what = format!(
                "{via} failed {} requests for {service} between {} and {}, first a {:?} with {} {}",
                run.len(),
                At(first.during.start),
                At(end),
                first.kind,
                first.status.map_or("no response:".to_owned(), |status| status.to_string()),
                first.error
            );
            let is_late = run.iter().all(|request| has_timed_out(request));
            verdicts.report("Served", is_late.then_some(first.during.start..end), what);
        }
    }
    harmed
}

/// Describes a response that looks right to its client and is not.
fn deception(log: &SiteLog, request: &Request) -> Option<String> {
    if let Some(copy) = request.copy.map(|copy| &log.copies[copy])
        && request.page.service().is_some_and(|service| service != copy.service)
    {
        return Some(format!("got its response from {copy}"));
    }
    match request.ending {
        Ending::Wrong => Some("got the wrong body".to_owned()),
        Ending::Shortened if request.kind != Kind::Events => {
            Some(format!("looked complete with {}", request.error))
        }
        _ => None,
    }
}

/// A stall of the machine can explain only such a failure.
fn has_timed_out(request: &Request) -> bool {
    let has_queued = request.error.contains("limit") && request.lasted() >= QUEUE_TIMEOUT;
    request.ending == Ending::TimedOut
        || request.status == Some(504)
        || request.status == Some(503) && has_queued
}
