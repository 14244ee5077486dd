//! Checks a deploy test.
//!
//! - P1: after a confirmed drain, the instance has no request from a balancer that the result did not name as lost.
//! - P2: a guarded drain of a ready instance leaves at least `minReady` other instances up.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use serde::Serialize;

use super::{Findings, Report, coverage};
use crate::deploy_log::{Change, Drain, Event, Request, State};
use crate::history::{CheckedCounts, History};

/// A run is inconclusive with fewer drains than this for either invariant.
const DRAINS_MIN: u64 = 5;
/// A run is inconclusive if the instances served fewer requests than this from some balancer.
const REQUESTS_MIN: u64 = 50;

/// How much input the checks had.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    /// Requests that the instances served.
    pub requests: u64,
    /// Confirmed drains, which are checked for P1.
    pub drains: u64,
    /// Confirmed drains that waited for `minReady`.
    pub budget_waits: u64,
    /// Confirmed drains whose result named a lost balancer.
    pub with_lost: u64,
    /// Drains of ready instances that the watch received, which are checked for P2.
    pub ready_drains: u64,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, drains, budget_waits, with_lost, .. } = self;
        write!(
            f,
            "{requests} requests, {drains} confirmed drains \
             ({budget_waits} waited for minReady, {with_lost} named a lost balancer)"
        )
    }
}

/// Checks a deploy test. Its history contains only faults.
pub fn analyze(history: &History, events: &[Event]) -> Report {
    let mut findings = Findings::default();
    let tally = check(events, &mut findings);
    let mut gates = coverage::missed(history, &[], 0, &CheckedCounts::default());
    gates.extend(missed(events, tally));
    let revisions = events.iter().filter(|event| matches!(event, Event::Change(_))).count() as u64;
    Report { watchers: 1, revisions, deploys: Some(tally), ..Report::of_faults(history, findings, gates) }
}

/// Reports the violations of P1 and P2.
pub fn check(events: &[Event], findings: &mut Findings) -> Tally {
    let mut tally = Tally::default();
    let mut drains: HashMap<&str, Vec<&Drain>> = HashMap::new();
    for event in events {
        if let Event::Drain(drain) = event {
            drains.entry(drain.instance.as_str()).or_default().push(drain);
            tally.drains += 1;
            tally.budget_waits += u64::from(drain.waited_for_budget);
            tally.with_lost += u64::from(!drain.lost.is_empty());
        }
    }
    for request in requests(events) {
        tally.requests += 1;
        for drain in drains.get(request.instance.as_str()).into_iter().flatten() {
            check_request(request, drain, findings);
        }
    }
    tally.ready_drains = check_budget(events, findings);
    tally
}

fn requests(events: &[Event]) -> impl Iterator<Item = &Request> {
    events.iter().filter_map(|event| match event {
        Event::Request(request) => Some(request),
        _ => None,
    })
}

/// Checks P1. A request that is still in progress at the confirmation counts too, because stopping the instance would
/// have failed it.
fn check_request(request: &Request, drain: &Drain, findings: &mut Findings) {
    let Request { instance, balancer, arrived, ended } = request;
    if *ended > drain.confirmed && *arrived < drain.restarted && !drain.lost.contains(balancer) {
        let [arrived, ended, confirmed] = [*arrived, *ended, drain.confirmed].map(|time| time / 1_000_000);
        let what = format!(
            "{instance} served a request from {balancer} between {arrived} ms and {ended} ms, \
             but its drain was confirmed at {confirmed} ms"
        );
        findings.add("P1", what);
    }
}

/// Checks P2 and returns the number of drains checked. An instance that is not ready may drain at once, so only
/// registrations that every balancer confirmed as ready are checked.
fn check_budget(events: &[Event], findings: &mut Findings) -> u64 {
    let ready_reg_rev = |event: &Event| match event {
        Event::Ready { reg_rev } => Some(*reg_rev),
        _ => None,
    };
    let ready: BTreeSet<u64> = events.iter().filter_map(ready_reg_rev).collect();
    let mut up: BTreeSet<&str> = BTreeSet::new();
    let (mut required, mut checked) = (0, 0);
    for event in events {
        match event {
            Event::Setup { min_ready, .. } => required = *min_ready as usize,
            Event::Snapshot { up: ids } => up = ids.iter().map(String::as_str).collect(),
            Event::Change(Change { instance, state: State::Up, .. }) => {
                up.insert(instance.as_str());
            }
            Event::Change(Change { revision, instance, reg_rev, state }) => {
                let was_up = up.remove(instance.as_str());
                if !was_up || *state != State::Draining || !ready.contains(reg_rev) {
                    continue;
                }
                checked += 1;
                let left = up.len();
                if left < required {
                    let what = format!(
                        "the drain of {instance} at revision {revision} left {left} up, but minReady is {required}"
                    );
                    findings.add("P2", what);
                }
            }
            _ => {}
        }
    }
    checked
}

/// Returns a message for each coverage requirement that the run missed.
pub fn missed(events: &[Event], tally: Tally) -> Vec<String> {
    let mut counts = vec![
        ("confirmed drains".to_owned(), tally.drains, DRAINS_MIN),
        ("drains of ready instances in the watch".to_owned(), tally.ready_drains, DRAINS_MIN),
        ("drains waited for minReady".to_owned(), tally.budget_waits, 1),
    ];
    for event in events {
        let Event::Setup { balancers, .. } = event else { continue };
        for balancer in balancers {
            let count = requests(events).filter(|request| request.balancer == *balancer).count() as u64;
            counts.push((format!("requests from {balancer}"), count, REQUESTS_MIN));
        }
    }
    let too_few = counts.into_iter().filter(|(_, count, min)| count < min);
    too_few.map(|(what, count, min)| format!("{count} {what}, under {min}")).collect()
}
