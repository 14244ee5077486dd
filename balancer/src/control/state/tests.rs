use std::collections::BTreeMap;

use expect_test::{Expect, expect};
use proptest::prelude::{Just, Strategy, any, prop, prop_assert, prop_assert_eq, prop_oneof, proptest};

use super::*;
use crate::control::endpoint_state::EndpointState;
use crate::control::outlier;
use crate::control::pools::FORMER_POOL_LIFETIME;
use crate::control::record::{InstanceStatus, Probe};
use crate::pool::{Entry, Pool, Protocol, RAMP_FULL};
use crate::report::Failure;
use crate::route::{Routes, Selector};
use crate::table::Services;

mod backoff;
mod barriers;
mod expired;
mod groups;
mod routed;
mod same_address;
mod silent_hosts;
mod traffic;
mod vacancies;

/// Drives a [`State`] with a script. Each line is `AT_MS COMMAND ...`, and the output shows the pool after each line.
///
///     reset / put ID [URL] / drain ID / gone ID   changes of the catalog
///     expire ID...                                the leases expire in one revision
///     ok ID / bad ID / refused ID                 the result of the latest probe of ID
///     fail ID KIND [TIMES]                        failure reports from a worker
///     reach ID                                    a worker connects to the endpoint
///     answer ID                                   the endpoint responds to a request
///     tick                                        only time passes
struct Script {
    state: State,
    start: Instant,
    rng: fastrand::Rng,
    tickets: BTreeMap<String, ProbeTicket>,
    revision: u64,
}

fn check(script: &str, want: Expect) {
    check_under(Policy::default(), script, want);
}

fn check_under(policy: Policy, script: &str, want: Expect) {
    let mut s = Script::new(policy);
    let lines = script.trim().lines().map(|line| s.line(line.trim()));
    want.assert_eq(&lines.collect::<Vec<_>>().join("\n"));
}

fn record(id: &str, url: Option<&str>) -> Record {
    Record {
        id: id.into(),
        service: "web".into(),
        url: url.map_or(format!("http://{id}:80"), str::to_owned),
        health_path: String::new(),
        weight: 100,
        zone: String::new(),
        version: String::new(),
        probe: None,
        probe_options: Arc::default(),
        protocol: None,
        intent: InstanceStatus::Serve,
        incarnation: 1,
        is_consul_check: false,
        is_being_checked: false,
        succession: None,
        slot: None,
        has_automatic_port: true,
        deadline: None,
        fallback_address: None,
        ttl_ms: None,
        tags: Default::default(),
    }
}

impl Script {
    fn new(policy: Policy) -> Script {
        Script {
            state: State::new(policy),
            start: Instant::now(),
            rng: fastrand::Rng::with_seed(7),
            tickets: BTreeMap::new(),
            revision: 0,
        }
    }

    fn line(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let now = self.start + Duration::from_millis(words[0].parse().expect("a time in ms"));
        self.command(&words[1..], now);
        self.state.tick(now);
        let probes: Vec<String> =
            self.state.due(now, usize::MAX).into_iter().map(|o| self.order(o)).collect();
        let health_changes: Vec<String> =
            self.state.take_health_changes().iter().map(|n| n.why.clone()).collect();
        let mut out = format!("{line:<24} |");
        for e in self.state.table().entries() {
            out += &format!(" {}={}", e.endpoint.id, e.health.name());
        }
        if !probes.is_empty() {
            out += &format!("; probe {}", probes.join(" "));
        }
        if !health_changes.is_empty() {
            out += &format!("; {}", health_changes.join(" & "));
        }
        out
    }

    fn command(&mut self, words: &[&str], now: Instant) {
        self.revision += 1;
        let revision = self.revision;
        let put = |record| Change::Events { revision, events: vec![Event::Put(record)] };
        match *words {
            ["reset", ref ids @ ..] => {
                let records = ids.iter().map(|id| record(id, None)).collect();
                self.state.apply(Change::Reset { revision, records }, now);
            }
            ["put", id] => self.state.apply(put(record(id, None)), now),
            ["put", id, url] => self.state.apply(put(record(id, Some(url))), now),
            ["reborn", id] => {
                self.state.apply(put(Record { incarnation: revision, ..record(id, None) }), now);
            }
            ["drain", id] => {
                self.state.apply(put(Record { intent: InstanceStatus::Drain, ..record(id, None) }), now)
            }
            ["gone", id] => {
                let events = vec![Event::Gone(id.into())];
                self.state.apply(Change::Events { revision, events }, now);
            }
            ["expire", ref ids @ ..] => {
                let events = ids.iter().map(|id| Event::Expired((*id).into())).collect();
                self.state.apply(Change::Events { revision, events }, now);
            }
            ["ok", id] => self.answer(id, ProbeResult::Healthy, now),
            ["bad", id] => self.answer(id, ProbeResult::Unhealthy("status 500".into()), now),
            ["refused", id] => self.answer(id, ProbeResult::Refused, now),
            ["fail", id, kind] => self.fail(id, kind, 1, now),
            ["fail", id, kind, times] => self.fail(id, kind, times.parse().expect("a number"), now),
            ["reach", id] => self.state.endpoints.by_id()[id].endpoint.record_connect(),
            ["answer", id] => self.state.endpoints.by_id()[id].endpoint.record_response(),
            ["tick"] => {}
            _ => panic!("no such command: {words:?}"),
        }
    }

    fn order(&mut self, order: ProbeOrder) -> String {
        let id = order.endpoint.id.to_string();
        self.tickets.insert(id.clone(), order.ticket);
        id
    }

    fn answer(&mut self, id: &str, result: ProbeResult, now: Instant) {
        let ticket = self.tickets[id].clone();
        self.state.probed(&ticket, result, now, &mut self.rng);
    }

    fn fail(&mut self, id: &str, kind: &str, times: usize, now: Instant) {
        let failure = match kind {
            "refused" => Failure::Refused,
            "unreachable" => Failure::Unreachable,
            "broke" => Failure::Aborted,
            "reset" => Failure::Reset,
            "gateway" => Failure::Gateway,
            _ => panic!("no such failure: {kind}"),
        };
        let report = Report::new(&self.state.endpoints.by_id()[id].endpoint, failure, now);
        for _ in 0..times {
            self.state.report(report, now);
        }
    }
}

#[test]
fn new_endpoint_is_probed_immediately() {
    check(
        "
        0 put a
        5 ok a
        4000 tick
        5600 tick
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            5 ok a                   | a=up; probe passed
            4000 tick                | a=up
            5600 tick                | a=up; probe a"#]],
    );
}

/// Without jitter, instances that were deployed together would always be probed together.
#[test]
fn probe_intervals_are_jittered() {
    let policy = Policy::default();
    let interval = policy.interval.as_secs_f64();
    let mut script = Script::new(policy);
    for n in 0..100 {
        script.line(&format!("0 put e{n}"));
        script.line(&format!("0 ok e{n}"));
    }
    let due = script.state.endpoints.iter().map(|member| member.probe_due - script.start);
    let mut due: Vec<f64> = due.map(|after| after.as_secs_f64() / interval).collect();
    due.sort_by(f64::total_cmp);
    assert!(0.9 <= due[0] && due[99] <= 1.1, "jitter must stay within 10%: {due:?}");
    assert!(due.windows(2).all(|pair| pair[1] - pair[0] < 0.05) && due[99] - due[0] > 0.15, "{due:?}");
}

#[test]
fn three_failed_probes_take_endpoint_out() {
    check(
        "
        0 reset a b
        1 ok a
        5600 tick
        5601 bad a
        6000 tick
        6001 ok a
        11600 tick
        11601 bad a
        12000 tick
        12001 bad a
        12400 tick
        12401 bad a
        12800 tick
        12801 ok a
        13200 tick
        13201 ok a
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            5600 tick                | a=up b=unproven; probe a
            5601 bad a               | a=up b=unproven
            6000 tick                | a=up b=unproven; probe a
            6001 ok a                | a=up b=unproven
            11600 tick               | a=up b=unproven; probe a
            11601 bad a              | a=up b=unproven
            12000 tick               | a=up b=unproven; probe a
            12001 bad a              | a=up b=unproven
            12400 tick               | a=up b=unproven; probe a
            12401 bad a              | a=failing b=unproven; probe: status 500
            12800 tick               | a=failing b=unproven; probe a
            12801 ok a               | a=failing b=unproven
            13200 tick               | a=failing b=unproven; probe a
            13201 ok a               | a=up b=unproven; probe passed"#]],
    );
}

#[test]
fn refused_request_marks_down_and_probes_restore() {
    check(
        "
        0 put a
        1 ok a
        1000 fail a refused
        1001 refused a
        1340 tick
        1341 ok a
        1680 tick
        1681 ok a
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            1000 fail a refused      | a=down; probe a; request: connection refused
            1001 refused a           | a=down
            1340 tick                | a=down; probe a
            1341 ok a                | a=down
            1680 tick                | a=down; probe a
            1681 ok a                | a=up; probe passed"#]],
    );
}

/// One reset may just be the endpoint's idle timeout, so an immediate probe decides.
#[test]
fn reset_triggers_immediate_probe() {
    check(
        "
        0 reset a b
        1 ok a
        1 ok b
        1000 fail a reset
        1001 refused a
        1340 tick
        1341 ok a
        1680 tick
        1681 ok a
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            1000 fail a reset        | a=up b=up; probe a
            1001 refused a           | a=down b=up; probe: connection refused
            1340 tick                | a=down b=up; probe a
            1341 ok a                | a=down b=up
            1680 tick                | a=down b=up; probe a
            1681 ok a                | a=up b=up; probe passed"#]],
    );
}

/// Simultaneous resets count once, and any response in between, even to a probe, restarts the count.
#[test]
fn second_consecutive_reset_marks_down() {
    check(
        "
        0 put a
        1 ok a
        1000 fail a reset 9
        1001 answer a
        1002 fail a reset
        1003 fail a reset
        1100 tick
        1101 ok a
        1440 tick
        1441 ok a
        1442 fail a reset
        1540 tick
        1541 ok a
        1542 fail a reset
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            1000 fail a reset 9      | a=up; probe a
            1001 answer a            | a=up
            1002 fail a reset        | a=up
            1003 fail a reset        | a=down; requests: connections reset
            1100 tick                | a=down; probe a
            1101 ok a                | a=down
            1440 tick                | a=down; probe a
            1441 ok a                | a=up; probe passed
            1442 fail a reset        | a=up
            1540 tick                | a=up; probe a
            1541 ok a                | a=up
            1542 fail a reset        | a=up"#]],
    );
}

/// The order of the events counts, not the order in which their reports arrive.
#[test]
fn response_between_resets_counts_despite_late_report() {
    let mut script = Script::new(Policy::default());
    script.line("0 put a");
    script.line("1 ok a");
    let (start, endpoint) = (script.start, script.state.endpoints.by_id()["a"].endpoint.clone());
    let at = |ms| start + Duration::from_millis(ms);
    let first = Report::new(&endpoint, Failure::Reset, at(1000));
    endpoint.record_response();
    script.state.report(first, at(1001));
    let second = Report::new(&endpoint, Failure::Reset, at(1002));
    script.state.report(second, at(1003));
    assert_eq!(script.state.endpoints.by_id()["a"].verdict, Verdict::Up);
}

#[test]
fn three_connect_failures_mark_down() {
    check(
        "
        0 put a
        1 ok a
        2 fail a unreachable 2
        3 fail a unreachable
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            2 fail a unreachable 2   | a=up
            3 fail a unreachable     | a=down; requests: cannot connect"#]],
    );
}

#[test]
fn only_consecutive_connect_failures_count() {
    check(
        "
        0 put a
        1 ok a
        2 fail a unreachable 2
        3 reach a
        4 fail a unreachable 2
        5 reach a
        6 fail a unreachable 2
        7 fail a unreachable
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            2 fail a unreachable 2   | a=up
            3 reach a                | a=up
            4 fail a unreachable 2   | a=up
            5 reach a                | a=up
            6 fail a unreachable 2   | a=up
            7 fail a unreachable     | a=down; requests: cannot connect"#]],
    );
}

#[test]
fn failures_eject_temporarily_but_never_the_last_endpoint() {
    check(
        "
        0 reset a b
        1 ok a
        1 ok b
        100 fail a broke 4
        102 ok a
        200 fail a broke
        300 fail b broke 9
        5300 tick
        5301 ok a
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            100 fail a broke 4       | a=up b=up; probe a
            102 ok a                 | a=up b=up
            200 fail a broke         | a=ejected b=up; probe a; 5 failed requests within 10 s; ejected for 5 s
            300 fail b broke 9       | a=ejected b=up; probe b
            5300 tick                | a=unproven b=up; ejection ended, not probed yet
            5301 ok a                | a=up b=up; probe passed"#]],
    );
}

#[test]
fn consecutive_failures_eject_regardless_of_rate() {
    let outlier =
        outlier::Policy { failures_min: None, consecutive_max: Some(3), ..outlier::Policy::default() };
    check_under(
        Policy { outlier, ..Policy::default() },
        "
        0 reset a b
        1 ok a
        1 ok b
        100 fail a gateway 2
        101 answer a
        102 ok a
        103 fail a gateway 2
        200 fail a broke
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            100 fail a gateway 2     | a=up b=up; probe a
            101 answer a             | a=up b=up
            102 ok a                 | a=up b=up
            103 fail a gateway 2     | a=up b=up
            200 fail a broke         | a=ejected b=up; probe a; 3 failed requests in a row; ejected for 5 s"#]],
    );
}

/// One fault can fail many requests at once, and most of their reports arrive after the ejection.
#[test]
fn late_reports_do_not_eject_again() {
    let outlier = outlier::Policy { consecutive_max: Some(5), ..outlier::Policy::default() };
    check_under(
        Policy { outlier, interval: Duration::from_secs(60), ..Policy::default() },
        "
        0 reset a b
        1 ok a
        1 ok b
        100 fail a broke 5
        101 fail a broke 9
        5100 tick
        5101 ok a
        5200 fail a broke
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            100 fail a broke 5       | a=ejected b=up; probe a; 5 failed requests in a row; ejected for 5 s
            101 fail a broke 9       | a=ejected b=up
            5100 tick                | a=unproven b=up; ejection ended, not probed yet
            5101 ok a                | a=up b=up; probe passed
            5200 fail a broke        | a=up b=up; probe a"#]],
    );
}

/// Otherwise it would become unproven, and be preferred until its next probe whenever no endpoint is up.
#[test]
fn endpoint_that_went_down_while_ejected_stays_down() {
    check_under(
        Policy { interval: Duration::from_secs(60), ..Policy::default() },
        "
        0 reset a b
        1 ok a
        1 ok b
        100 fail a broke 5
        101 refused a
        5100 tick
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            100 fail a broke 5       | a=ejected b=up; probe a; 5 failed requests within 10 s; ejected for 5 s
            101 refused a            | a=down b=up; probe: connection refused
            5100 tick                | a=down b=up; probe a"#]],
    );
}

/// Redeploying a failing instance creates a new incarnation with the same id. It gets no requests until it passes a
/// probe.
#[test]
fn new_incarnation_does_not_inherit_ejection() {
    check(
        "
        0 reset a b
        1 ok a
        1 ok b
        100 fail a broke 5
        200 reborn a
        201 ok a
        300 fail a broke 4
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            100 fail a broke 5       | a=ejected b=up; probe a; 5 failed requests within 10 s; ejected for 5 s
            200 reborn a             | a=unproven b=up; probe a
            201 ok a                 | a=up b=up; probe passed
            300 fail a broke 4       | a=up b=up; probe a"#]],
    );
}

/// An endpoint that cannot be ejected may fail thousands of requests per second, in a pool of thousands.
#[test]
fn ejection_limit_is_cached_between_changes() {
    let mut script = Script::new(Policy::default());
    for line in ["0 reset a b", "1 ok a", "1 ok b", "100 fail a broke 5", "200 fail b broke 5"] {
        script.line(line);
    }
    // This change bypasses the cache. A recount would find that `b` can be ejected.
    script.state.endpoints.change("a", |member| member.outlier.uneject());
    script.line("300 fail b broke 9");
    assert_eq!(script.state.ejections(), 1);
    script.line("400 put c");
    script.line("500 fail b broke");
    assert_eq!(script.state.ejections(), 2);
}

/// Requests that matched the previous routes, such as those of a finished canary, may still be queued.
#[test]
fn pools_of_replaced_routes_are_updated_for_a_while() {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    state.set_routes(Arc::new(routes()), now);
    let reset =
        |ids: &[u8]| Change::Reset { revision: 1, records: ids.iter().map(|&id| placed(id)).collect() };
    state.apply(reset(&[0, 1, 2, 4]), now);
    let older = state.table();
    let ids = |selector: usize, now: &Table| -> Vec<String> {
        older.pool(selector, now).entries().iter().map(|e| e.endpoint.id.to_string()).collect()
    };
    let only = Selector::of("s1");
    state.set_routes(Arc::new(Routes::over(vec![only])), now);
    state.apply(reset(&[1, 4, 8]), now);
    let newer = state.table();
    assert_eq!(ids(0, &newer), ["i1", "i4", "i8"], "all");
    assert_eq!(ids(2, &newer), ["i4", "i8"], "one version of a service");
    state.tick(now + FORMER_POOL_LIFETIME);
    assert!(state.table().former.is_empty());
}

/// Returns the number of up and ejected endpoints in each pool of [`routes`] after requests have failed at `failing`.
fn up_and_ejected(ids: &[u8], failing: &[&str]) -> Vec<(usize, usize)> {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    let mut rng = fastrand::Rng::with_seed(1);
    state.set_routes(Arc::new(routes()), now);
    let records = ids.iter().map(|&id| placed(id)).collect();
    state.apply(Change::Reset { revision: 1, records }, now);
    for order in state.due(now, usize::MAX) {
        state.probed(&order.ticket, ProbeResult::Healthy, now, &mut rng);
    }
    for &id in failing {
        let report = Report::new(&state.endpoints.by_id()[id].endpoint, Failure::Aborted, now);
        (0..5).for_each(|_| state.report(report, now));
    }
    let count = |pool: &Pool, how: HealthStatus| pool.entries().iter().filter(|e| e.health == how).count();
    let both = |pool: &Arc<Pool>| (count(pool, HealthStatus::Up), count(pool, HealthStatus::Ejected));
    state.table().pools.iter().map(both).collect()
}

/// Three endpoints are few among ten, but they are the whole pool of their service and version.
#[test]
fn ejection_limit_applies_per_pool() {
    let all: Vec<u8> = (0..10).collect();
    assert_eq!(up_and_ejected(&all, &["i0", "i4", "i8"]), [(9, 1), (4, 1), (2, 1), (0, 0)]);
}

/// A failing canary still serves the route for its version, which has no alternative, but leaves the other pools.
#[test]
fn sole_endpoint_of_a_version_is_ejected_from_other_pools() {
    assert_eq!(up_and_ejected(&[0, 2, 6], &["i0"]), [(2, 1), (2, 1), (0, 1), (0, 0)]);
}

#[test]
fn slow_start_ramps_up_in_steps() {
    let window = Duration::from_secs(20);
    let mut state = State::new(Policy { slow_start: window, ..Policy::default() });
    let (start, mut rng) = (Instant::now(), fastrand::Rng::with_seed(1));
    let at = |ms| start + Duration::from_millis(ms);
    let records = vec![record("a", None)];
    state.apply(Change::Reset { revision: 1, records }, start);
    let order = state.due(start, usize::MAX).remove(0);
    state.probed(&order.ticket, ProbeResult::Healthy, start, &mut rng);
    let pool = state.take_table().expect("the table has changed").pools[0].clone();
    assert_eq!(pool.entries()[0].ramp, 1, "the ramp starts before the first tick");
    let mut ramp = |ms| {
        state.tick(at(ms));
        let published = state.take_table().map(|t| t.pools[0].entries()[0].ramp);
        let next = state.endpoints.by_id()["a"].next_ramp(window).map(|next| (next - start).as_millis());
        (published, next)
    };
    assert_eq!(ramp(3999), (None, Some(4000)));
    assert_eq!(ramp(4000), (Some(2), Some(6000)));
    assert_eq!(ramp(19_999), (Some(9), Some(20_000)));
    assert_eq!(ramp(20_000), (Some(RAMP_FULL), None));
    assert_eq!(ramp(90_000), (None, None));
}

#[test]
fn a_draining_endpoint_leaves_rotation_and_is_not_probed() {
    check(
        "
        0 put a
        1 ok a
        2 drain a
        9000 tick
        9001 put a
        9002 ok a
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            2 drain a                | a=draining
            9000 tick                | a=draining
            9001 put a               | a=unproven; probe a
            9002 ok a                | a=up; probe passed"#]],
    );
}

#[test]
fn only_an_empty_reset_keeps_stale_endpoints() {
    check(
        "
        0 reset a b
        1 ok a
        1 ok b
        2 reset
        5600 tick
        5601 refused a
        5602 ok b
        30001 tick
        30002 tick
        30003 put c
        30004 reset d
        ",
        expect![[r#"
            0 reset a b              | a=unproven b=unproven; probe a b
            1 ok a                   | a=up b=unproven; probe passed
            1 ok b                   | a=up b=up; probe passed
            2 reset                  | a=up b=up
            5600 tick                | a=up b=up; probe b a
            5601 refused a           | b=up; probe: connection refused
            5602 ok b                | b=up
            30001 tick               | b=up; probe b
            30002 tick               |
            30003 put c              | c=unproven; probe c
            30004 reset d            | d=unproven; probe d"#]],
    );
}

#[test]
fn new_url_replaces_endpoint_and_new_incarnation_is_probed() {
    check(
        "
        0 put a
        1 ok a
        200 reborn a
        201 ok a
        400 put a http://a:81
        401 put a ftp://a:81
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            200 reborn a             | a=up; probe a
            201 ok a                 | a=up
            400 put a http://a:81    | a=unproven; probe a
            401 put a ftp://a:81     | a=unusable"#]],
    );
}

#[test]
fn superseded_probe_result_is_ignored() {
    check(
        "
        0 put a
        1 ok a
        5600 tick
        5601 fail a refused
        5602 ok a
        5700 ok a
        ",
        expect![[r#"
            0 put a                  | a=unproven; probe a
            1 ok a                   | a=up; probe passed
            5600 tick                | a=up; probe a
            5601 fail a refused      | a=down; request: connection refused
            5602 ok a                | a=down
            5700 ok a                | a=down; probe a"#]],
    );
}

#[test]
fn load_and_key_survive_record_updates() {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    let put = |record| Change::Events { revision: 1, events: vec![Event::Put(record)] };
    state.apply(put(record("a", None)), now);
    let first = state.take_table().expect("the table has changed").pools[0].entries()[0].endpoint.clone();
    let _held = first.begin();
    state.apply(put(Record { incarnation: 9, weight: 7, ..record("a", None) }), now);
    let pool = state.take_table().expect("the table has changed").pools[0].clone();
    assert!(Arc::ptr_eq(&pool.entries()[0].endpoint, &first));
    assert_eq!((pool.entries()[0].weight, pool.entries()[0].endpoint.in_flight()), (7, 1));
    assert!(state.take_table().is_none());
}

/// An instance's own protocol takes precedence. Only endpoints whose protocol changes are recreated.
#[test]
fn routes_set_the_upstream_protocol() {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    let own = Record { protocol: Some(Protocol::Http1), ..record("own", None) };
    let other = Record { service: "other".into(), ..record("other", None) };
    state.apply(Change::Reset { revision: 1, records: vec![own, other, record("web", None)] }, now);
    // The empty reset marks all endpoints as stale, and a protocol change must not clear that.
    state.apply(Change::Reset { revision: 2, records: Vec::new() }, now);
    let cases: [(&[(&str, Protocol)], &str); 3] = [
        (&[], "other#2 http1, own#1 http1, web#3 http1"),
        (&[("web", Protocol::Grpc)], "other#2 http1, own#1 http1, web#4 grpc"),
        (&[("*", Protocol::H2c), ("web", Protocol::Grpc)], "other#5 h2c, own#1 http1, web#4 grpc"),
    ];
    for (protocols, want) in cases {
        let protocols = protocols.iter().map(|(service, protocol)| ((*service).to_owned(), *protocol));
        let routes = Routes::over(vec![Selector::default()]).with_protocols(protocols.collect());
        state.set_routes(Arc::new(routes), now);
        let text = |e: &Endpoint| format!("{}#{} {}", e.id, e.key, e.protocol.name());
        let told: Vec<String> = state.endpoints.iter().map(|m| text(&m.endpoint)).collect();
        assert_eq!(told.join(", "), want);
        assert!(state.endpoints.iter().all(|m| m.expires_at.is_some()));
    }
    let orders = state.due(now, usize::MAX);
    let probes: BTreeMap<&str, _> = orders.iter().map(|o| (&*o.endpoint.id, o.definition.kind)).collect();
    assert_eq!(probes, BTreeMap::from([("other", None), ("own", None), ("web", Some(Probe::Grpc))]));
}

/// Endpoints whose probes hang must not starve the others.
#[test]
fn most_overdue_endpoint_is_probed_first() {
    let (mut state, mut now) = (State::new(Policy::default()), Instant::now());
    let mut rng = fastrand::Rng::with_seed(1);
    let put = |id| Event::Put(record(id, None));
    state.apply(Change::Events { revision: 1, events: ["a", "b", "c"].map(put).to_vec() }, now);
    let mut probed = Vec::new();
    for _ in 0..6 {
        let orders = state.due(now, 1);
        assert_eq!(orders.len(), 1);
        probed.push(orders[0].endpoint.id.to_string());
        // Simulate a probe timeout. The endpoint is due again after 300 ms.
        now += Duration::from_secs(2);
        state.probed(&orders[0].ticket, ProbeResult::Unhealthy("no answer".into()), now, &mut rng);
    }
    probed[..3].sort();
    probed[3..].sort();
    assert_eq!(probed.join(" "), "a b c a b c");
}

#[derive(Clone, Debug)]
enum Op {
    Put(u8, bool),
    Gone(u8),
    Reset(Vec<u8>),
    Answer(u8, u8),
    Fail(u8, u8),
    Wait(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let id = 0u8..5;
    prop_oneof![
        2 => (id.clone(), any::<bool>()).prop_map(|(id, drains)| Op::Put(id, drains)),
        1 => id.clone().prop_map(Op::Gone),
        1 => prop::collection::vec(id.clone(), 1..5).prop_map(Op::Reset),
        4 => (id.clone(), 0u8..3).prop_map(|(id, kind)| Op::Answer(id, kind)),
        4 => (id, 0u8..4).prop_map(|(id, kind)| Op::Fail(id, kind)),
        2 => prop_oneof![Just(50), Just(400), Just(6000)].prop_map(Op::Wait),
    ]
}

/// Returns routes with selectors for all instances, one service, one version of it, and a missing service.
fn routes() -> Routes {
    let selector = |service: Option<&str>, version: Option<&str>| Selector {
        service: service.map(Into::into),
        version: version.map(Into::into),
        tag: None,
    };
    let selectors = [(None, None), (Some("s0"), None), (Some("s0"), Some("v0")), (Some("none"), None)];
    Routes::over(selectors.map(|(service, version)| selector(service, version)).to_vec())
}

/// Returns an instance in one of two services and one of two versions.
fn placed(id: u8) -> Record {
    Record {
        service: format!("s{}", id % 2),
        version: format!("v{}", id / 2 % 2),
        ..record(&format!("i{id}"), None)
    }
}

/// Checks that the incrementally built table equals one built from scratch.
fn matches_full_rebuild(state: &State, table: &Table) -> Result<(), proptest::test_runner::TestCaseError> {
    let text = |entries: Vec<Entry>| format!("{entries:?}");
    for (selector, pool) in table.routes.selectors().iter().zip(&table.pools) {
        let taken = state.endpoints.iter().filter(|m| selector.matches(&m.record.service, &m.record.version));
        prop_assert_eq!(text(pool.entries().to_vec()), text(taken.map(EndpointState::entry).collect()));
    }
    let mut unfiltered: Vec<Entry> = table.entries().cloned().collect();
    unfiltered.sort_by(|a, b| a.endpoint.id.cmp(&b.endpoint.id));
    prop_assert_eq!(text(unfiltered), text(state.endpoints.iter().map(EndpointState::entry).collect()));
    Ok(())
}

/// Checks that the cached ejection limits equal a recount.
fn cache_matches_recount(State { endpoints, pools, policy, .. }: &mut State) -> bool {
    let mut afresh = Pools::new();
    afresh.set_routes(pools.routes().clone(), Instant::now());
    let mut ids = endpoints.by_id().keys();
    ids.all(|id| pools.can_eject(id, endpoints, policy) == afresh.can_eject(id, endpoints, policy))
}

/// Checks that [`Table::changed`] lists every service that differs.
fn lists_all_changes(before: &Services, table: &Table) -> bool {
    let is_same = |name: &Arc<str>| match (before.get(name), table.services.get(name)) {
        (Some(was), Some(is)) => Arc::ptr_eq(was, is),
        _ => false,
    };
    before.keys().chain(table.services.keys()).all(|name| is_same(name) || table.changed.contains(name))
}

proptest! {
    /// Compares the state with a plain list of registered and draining instances. After any probes and reports, the
    /// pool holds exactly the registered instances, no draining one gets requests, the rotation is not empty while one
    /// is usable, and the next deadline matches a full scan.
    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
    fn pool_matches_registered_instances(ops in prop::collection::vec(op(), 1..120)) {
        let slow_start = Duration::from_secs(2);
        let mut state = State::new(Policy { slow_start, ..Policy::default() });
        state.set_routes(Arc::new(routes()), Instant::now());
        let mut model: BTreeMap<String, bool> = BTreeMap::new();
        let mut tickets: BTreeMap<String, ProbeTicket> = BTreeMap::new();
        let (mut rng, mut now) = (fastrand::Rng::with_seed(1), Instant::now());
        let name = |id: u8| format!("i{id}");
        let mut before = Services::new_sync();
        for (revision, op) in (1u64..).zip(ops) {
            match op {
                Op::Put(id, drains) => {
                    let intent = if drains { InstanceStatus::Drain } else { InstanceStatus::Serve };
                    let put = Event::Put(Record { intent, ..placed(id) });
                    state.apply(Change::Events { revision, events: vec![put] }, now);
                    model.insert(name(id), drains);
                }
                Op::Gone(id) => {
                    let events = vec![Event::Gone(name(id))];
                    state.apply(Change::Events { revision, events }, now);
                    model.remove(&name(id));
                }
                Op::Reset(ids) => {
                    let records = ids.iter().map(|&id| placed(id)).collect();
                    state.apply(Change::Reset { revision, records }, now);
                    model = ids.into_iter().map(|id| (name(id), false)).collect();
                }
                Op::Answer(id, kind) => {
                    let result = match kind {
                        0 => ProbeResult::Healthy,
                        1 => ProbeResult::Unhealthy("bad".into()),
                        _ => ProbeResult::Refused,
                    };
                    if let Some(ticket) = tickets.get(&name(id)) {
                        state.probed(ticket, result, now, &mut rng);
                    }
                }
                Op::Fail(id, kind) => {
                    let kinds = [Failure::Refused, Failure::Unreachable, Failure::Aborted, Failure::Reset];
                    if let Some(member) = state.endpoints.get(&name(id)) {
                        let report = Report::new(&member.endpoint, kinds[usize::from(kind)], now);
                        state.report(report, now);
                    }
                }
                Op::Wait(ms) => now += Duration::from_millis(ms),
            }
            prop_assert!(cache_matches_recount(&mut state));
            state.tick(now);
            let all = state.endpoints.iter().flat_map(|member| member.due(slow_start)).flatten();
            prop_assert_eq!(state.endpoints.next(true), all.min());
            for order in state.due(now, usize::MAX) {
                tickets.insert(order.endpoint.id.to_string(), order.ticket);
            }
            let table = state.table();
            matches_full_rebuild(&state, &table)?;
            prop_assert!(lists_all_changes(&before, &table));
            before = table.services.clone();
            let pool = &table.pools[0];
            let ids: Vec<String> = pool.entries().iter().map(|e| e.endpoint.id.to_string()).collect();
            prop_assert_eq!(&ids, &model.keys().cloned().collect::<Vec<_>>());
            prop_assert!(pool.rotation().all(|e| !model[&*e.endpoint.id]));
            prop_assert_eq!(pool.rotation_len() > 0, model.values().any(|drains| !drains));
        }
    }
}
