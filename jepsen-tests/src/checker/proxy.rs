//! Checks B1 to B9: the balancers' pools, their choice of backends and the results of requests.
//!
//! The records of clients, backends and balancers are compared with each other and with a watcher's log. A request may
//! fail only as its scenario allows ([`Scenario::allowed_failures`]).

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use super::Findings;
use super::availability::FAILOVER;
use super::log::{End, Log, Removal};
use crate::history::History;
use crate::plan::scenario::{AllowedFailures, Scenario};
use crate::traffic::{Method, Outcome, Pool, Received, Request, Traffic};

/// How long requests affected by a scenario may remain in flight after it ends.
const AFTER: u64 = 1_000_000_000;
/// The latest arrival of a new request at a removed instance. The guarantee is 250 ms, plus 250 ms for a request in
/// transit on a busy machine.
const REMOVED_WITHIN: u64 = 500_000_000;
/// The same limit when the balancer's watch may have to fail over to another node.
const REMOVED_LATE_WITHIN: u64 = 3_500_000_000;
/// How long the longer limit applies after the scenario ends.
const UPDATE_DELAY: u64 = 4_000_000_000;
/// All balancers must be up to date within this time after the last scenario.
const SETTLED_WITHIN: u64 = 5_000_000_000;
/// The minimum percentage of pool samples at revisions that the log covers. Other samples cannot be checked.
const COVERED_PERCENT_MIN: usize = 80;
/// The maximum ratio of deliveries to requests, in percent. The retry budget is 20%.
const ATTEMPTS_PERCENT_MAX: usize = 120;

/// Request counts of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Tally {
    /// All requests.
    pub requests: u64,
    /// `POST` requests.
    pub posts: u64,
    /// Requests with a complete, matching response.
    pub answered: u64,
    /// Failures that a scenario allows.
    pub excused: u64,
    /// All other failures.
    pub failed: u64,
}

/// One execution of a scenario.
struct ScenarioRun {
    scenario: Scenario,
    from: u64,
    until: u64,
}

/// Checks `traffic` and returns its counts.
pub fn check(traffic: &Traffic, history: &History, log: &Log, findings: &mut Findings) -> Tally {
    let scenarios = scenario_runs(history);
    pools_are_true(traffic, log, findings);
    pools_go_forward(traffic, findings);
    pools_settle(traffic, &scenarios, log, findings);
    pools_stay(traffic, &scenarios, findings);
    removed_get_nothing(traffic, &scenarios, log, findings);
    other_services_get_nothing(traffic, findings);
    deliveries(traffic, findings);
    answers(traffic, &scenarios, findings)
}

/// Returns a message for each coverage requirement that the run missed.
pub fn missed(traffic: &Traffic, history: &History, log: &Log) -> Vec<String> {
    let mut missed = Vec::new();
    let (requests, rate) = (&traffic.requests, traffic.header.rate);
    let begun = requests.iter().map(|request| request.begun);
    let (first, last) = (begun.clone().min().unwrap_or_default(), begun.max().unwrap_or_default());
    let per_second = requests.len() as f64 / (last.saturating_sub(first) as f64 / 1e9).max(0.001);
    if per_second < rate as f64 * 0.9 {
        missed.push(format!("{per_second:.0} requests per second, expected {rate}"));
    }
    for method in [Method::Get, Method::Post] {
        let ok = |request: &&Request| request.method == method && request.outcome == Outcome::Ok;
        if requests.iter().filter(ok).count() < 100 {
            missed.push(format!("fewer than 100 answers to {method:?}").to_uppercase());
        }
    }
    for balancer in &traffic.header.balancers {
        if !traffic.pools.iter().any(|pool| pool.balancer == *balancer) {
            missed.push(format!("{balancer} never reported its pool"));
        }
    }
    let samples = traffic.pools.len();
    let covered = traffic.pools.iter().filter(|pool| log.covers(pool.revision)).count();
    if covered * 100 < samples * COVERED_PERCENT_MIN {
        missed.push(format!(
            "the log covers {covered} of {samples} pool samples, under {COVERED_PERCENT_MIN} %"
        ));
    }
    let removals = log.removals();
    let shows = |scenario: &ScenarioRun| {
        removals.iter().any(|it| is_final(it) && (scenario.from..=scenario.until).contains(&it.seen))
    };
    if scenario_runs(history).iter().any(|it| it.scenario == Scenario::RemoveInstance && !shows(it)) {
        missed.push("a scenario removed an instance, but the log shows no removal at that time".into());
    }
    missed
}

fn scenario_runs(history: &History) -> Vec<ScenarioRun> {
    let scenarios = history.episodes().into_iter().filter_map(|it| {
        let scenario = Scenario::of(&it.install.f, &it.install.value.scope)?;
        let (from, until) = (it.install.time, it.healed.unwrap_or(u64::MAX));
        Some(ScenarioRun { scenario, from, until })
    });
    scenarios.collect()
}

/// Checks B1: a pool contains every instance registered at its revision, and only those are in rotation.
fn pools_are_true(traffic: &Traffic, log: &Log, findings: &mut Findings) {
    let mut pools: Vec<&Pool> = traffic.pools.iter().filter(|pool| log.covers(pool.revision)).collect();
    pools.sort_by_key(|pool| pool.revision);
    let mut cursor = log.cursor();
    for pool in pools {
        let Some(state) = cursor.seek(pool.revision) else { continue };
        let known: BTreeSet<&str> = pool.known.iter().map(String::as_str).collect();
        for id in state.keys().filter(|id| !known.contains(id.as_str())) {
            findings.add("B1", format!("{} lacks {id} at revision {}", describe(pool), pool.revision));
        }
        for id in pool.in_rotation.iter().filter(|id| !state.contains_key(*id)) {
            findings.add(
                "B1",
                format!(
                    "{} sends to {id}, which is not registered at revision {}",
                    describe(pool),
                    pool.revision
                ),
            );
        }
    }
}

/// Checks B2: the revision of a balancer process never decreases.
fn pools_go_forward(traffic: &Traffic, findings: &mut Findings) {
    let mut last: HashMap<(&str, i32), u64> = HashMap::new();
    for pool in &traffic.pools {
        let known = last.entry((&pool.balancer, pool.pid)).or_default();
        if pool.revision < *known {
            findings.add(
                "B2",
                format!("{} went back from revision {known} to {}", describe(pool), pool.revision),
            );
        }
        *known = pool.revision.max(*known);
    }
}

/// Checks B4: all balancers are up to date soon after the last scenario.
fn pools_settle(traffic: &Traffic, scenarios: &[ScenarioRun], log: &Log, findings: &mut Findings) {
    let Some(healed) =
        scenarios.iter().map(|scenario| scenario.until).filter(|until| *until < u64::MAX).max()
    else {
        return;
    };
    let committed =
        log.revisions.iter().filter(|(_, known)| known.seen <= healed).map(|(revision, _)| *revision);
    let Some(committed) = committed.max() else { return };
    for balancer in &traffic.header.balancers {
        let knows = |pool: &&Pool| {
            pool.balancer == *balancer && pool.time <= healed + SETTLED_WITHIN && pool.revision >= committed
        };
        if !traffic.pools.iter().any(|pool| knows(&pool)) {
            let what =
                format!("{balancer} had not reached revision {committed} within 5 s of the last scenario");
            findings.late("B4", healed..healed + SETTLED_WITHIN, what);
        }
    }
}

/// Checks B5: a pool is never empty, and does not change while the registry is down or unreachable.
fn pools_stay(traffic: &Traffic, scenarios: &[ScenarioRun], findings: &mut Findings) {
    let mut began: BTreeMap<(&str, i32), bool> = BTreeMap::new();
    for pool in &traffic.pools {
        let had = began.entry((&pool.balancer, pool.pid)).or_default();
        if *had && pool.in_rotation.is_empty() {
            findings.add("B5", format!("{} has no endpoint in rotation", describe(pool)));
        }
        *had |= !pool.in_rotation.is_empty();
    }
    for scenario in scenarios.iter().filter(|scenario| scenario.scenario.isolates_registry()) {
        for balancer in &traffic.header.balancers {
            let mut during = traffic.pools.iter().filter(|pool| {
                pool.balancer == *balancer && pool.time >= scenario.from && pool.answered <= scenario.until
            });
            let Some(first) = during.next() else { continue };
            for pool in during.filter(|pool| pool.revision == first.revision) {
                if set(&pool.known) != set(&first.known) {
                    findings.add(
                        "B5",
                        format!(
                            "{} has {:?} while the registry is unreachable, but previously had {:?}",
                            describe(pool),
                            pool.known,
                            first.known
                        ),
                    );
                }
            }
        }
    }
}

/// Returns whether the instance was removed rather than replaced.
fn is_final(removal: &Removal) -> bool {
    matches!(removal.end, End::Deleted | End::Expired)
}

/// Checks B3: a removed instance receives no new requests.
fn removed_get_nothing(traffic: &Traffic, scenarios: &[ScenarioRun], log: &Log, findings: &mut Findings) {
    let mut received: HashMap<&str, Vec<&Received>> = HashMap::new();
    for one in &traffic.received {
        received.entry(&one.instance).or_default().push(one);
    }
    let removals = log.removals();
    for removal in removals.iter().filter(|removal| is_final(removal)) {
        let again = log
            .revisions
            .range(removal.revision + 1..)
            .find(|(_, known)| known.events.iter().any(|event| event.entry.0 == removal.key))
            .map_or(u64::MAX, |(_, known)| known.seen.saturating_sub(REMOVED_WITHIN));
        let late = scenarios.iter().any(|scenario| {
            scenario.scenario.delays_updates()
                && scenario.from <= removal.seen
                && removal.seen <= scenario.until.saturating_add(UPDATE_DELAY)
        });
        let from = removal.seen + if late { REMOVED_LATE_WITHIN } else { REMOVED_WITHIN };
        let got = received.get(removal.key.as_str()).into_iter().flatten();
        let wrong: BTreeMap<_, _> =
            got.filter(|one| from < one.at && one.at < again).map(|one| (one.at, one)).collect();
        // A lagging balancer sends hundreds of requests. Report the last, which shows the delay, and the first, which a
        // later stall cannot explain.
        let ends = [wrong.first_key_value(), wrong.last_key_value().filter(|_| wrong.len() > 1)];
        for (at, one) in ends.into_iter().flatten() {
            let late_ms = (at - removal.seen) / 1_000_000;
            let what = format!(
                "{} got request {} {late_ms} ms after revision {} removed it",
                one.instance, one.id, removal.revision
            );
            // A stall that triggers an election precedes the delayed update.
            findings.late("B3", removal.seen.saturating_sub(FAILOVER)..*at, what);
        }
    }
}

/// Checks B6: instances of other services receive no requests.
fn other_services_get_nothing(traffic: &Traffic, findings: &mut Findings) {
    let of_service = format!("{}-", traffic.header.service);
    for one in traffic.received.iter().filter(|one| !one.instance.starts_with(&of_service)) {
        findings.add("B6", format!("{} got request {}, which was for another service", one.instance, one.id));
    }
}

/// Checks B8: a POST is delivered at most once, and retries stay within the budget.
fn deliveries(traffic: &Traffic, findings: &mut Findings) {
    let mut posts: HashMap<&str, Vec<&str>> = HashMap::new();
    for one in traffic.received.iter().filter(|one| one.method == Method::Post) {
        posts.entry(&one.id).or_default().push(&one.instance);
    }
    for (id, instances) in posts.into_iter().filter(|(_, instances)| instances.len() > 1) {
        findings.add("B8", format!("POST {id} was delivered {} times: to {instances:?}", instances.len()));
    }
    let sent: usize = traffic.requests.iter().map(|request| request.tries as usize).sum();
    if traffic.received.len() * 100 > sent * ATTEMPTS_PERCENT_MAX {
        findings.add("B8", format!("{} deliveries of {sent} requests", traffic.received.len()));
    }
}

/// Checks B7: requests fail only as a scenario allows. Checks B9: each response matches its request and comes from a
/// backend that received it.
fn answers(traffic: &Traffic, scenarios: &[ScenarioRun], findings: &mut Findings) -> Tally {
    let got: HashSet<(&str, &str)> =
        traffic.received.iter().map(|one| (one.id.as_str(), one.instance.as_str())).collect();
    let (mut tally, mut spent) = (Tally::default(), HashMap::new());
    for request in &traffic.requests {
        tally.requests += 1;
        tally.posts += u64::from(request.method == Method::Post);
        match request.outcome {
            Outcome::Ok => {
                tally.answered += 1;
                let by = request.instance.as_deref().unwrap_or_default();
                if !got.contains(&(request.id.as_str(), by)) {
                    findings.add(
                        "B9",
                        format!("{} was answered by {by}, which did not log the request", request.id),
                    );
                }
            }
            Outcome::Mixed => {
                tally.failed += 1;
                findings.add("B9", format!("{}: {}", request.id, why(request)));
            }
            _ if is_excused(request, scenarios, &mut spent) => tally.excused += 1,
            outcome => {
                tally.failed += 1;
                findings.add(
                    "B7",
                    format!(
                        "{:?} {} through {} at {} ms: {outcome:?}: {}",
                        request.method,
                        request.id,
                        request.balancer,
                        request.begun / 1_000_000,
                        why(request)
                    ),
                );
            }
        }
    }
    tally
}

impl ScenarioRun {
    fn during(&self, request: &Request) -> bool {
        request.ended >= self.from && request.begun <= self.until.saturating_add(AFTER)
    }
}

/// Returns whether a scenario allows this failure within its limit per client. `spent` counts failures by scenario
/// start time and client.
fn is_excused<'a>(
    request: &'a Request,
    scenarios: &[ScenarioRun],
    spent: &mut HashMap<(u64, &'a str), usize>,
) -> bool {
    let client = request.id.split('-').next().unwrap_or_default();
    let mut to_blame = scenarios.iter().filter(|scenario| {
        scenario.during(request) && excuses(scenario.scenario.allowed_failures(), request)
    });
    to_blame.any(|scenario| {
        let spent = spent.entry((scenario.from, client)).or_default();
        *spent += 1;
        *spent <= scenario.scenario.allowed_failures().requests
    })
}

fn excuses(allowed_failures: AllowedFailures, request: &Request) -> bool {
    match request.outcome {
        Outcome::BrokeOff => allowed_failures.breaks_off,
        Outcome::Lost => allowed_failures.loses,
        Outcome::Refused => allowed_failures.fails_posts && request.method == Method::Post,
        Outcome::Ok | Outcome::Mixed => false,
    }
}

fn describe(pool: &Pool) -> String {
    format!("{} (process {}, {} ms)", pool.balancer, pool.pid, pool.time / 1_000_000)
}

fn why(request: &Request) -> &str {
    request.why.as_deref().unwrap_or("no reason recorded")
}

fn set(ids: &[String]) -> BTreeSet<&str> {
    ids.iter().map(String::as_str).collect()
}
