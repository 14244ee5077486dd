//! Tests of the proxy checker.

use expect_test::{Expect, expect};

use super::script::Script;
use crate::checker::{Report, analyze};
use crate::traffic::{FORMAT, Header, Method, Outcome, Pool, Received, Request, Traffic};

const MS: u64 = 1_000_000;

/// Two instances register at revisions 1 and 2. Both balancers have them, and each serves one request.
const BASELINE: &str = "
    watch a @0 reset 0
    watch a @5 events 2 | 1 put hello-1:_@1/1 | 2 put hello-2:_@2/2
    pool 10 lb-1 100 2 hello-1,hello-2 hello-1,hello-2
    pool 10 lb-2 101 2 hello-1,hello-2 hello-1,hello-2
    ask 20..25 GET g1 lb-1 ok hello-1
    got 22 hello-1 GET g1
    ask 30..35 POST p1 lb-2 ok hello-2
    got 32 hello-2 POST p1
";

/// Checks [`BASELINE`] followed by `script`, which may contain [`Script`] lines and these:
///
/// - `pool MS BALANCER PID REVISION KNOWN IN_ROTATION`
/// - `ask FROM..UNTIL METHOD ID BALANCER OUTCOME INSTANCE`
/// - `got MS INSTANCE METHOD ID`
#[track_caller]
fn check(script: &str, expected: Expect) {
    let report = report(script);
    let found: Vec<String> = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    expected.assert_eq(&found.join("\n"));
}

#[track_caller]
fn report(script: &str) -> Report {
    let whole = format!("{BASELINE}{script}");
    let (ours, others): (Vec<&str>, Vec<&str>) = whole
        .lines()
        .map(str::trim)
        .partition(|line| ["pool ", "ask ", "got "].iter().any(|kind| line.starts_with(kind)));
    let story = Script::parse(&others.join("\n"));
    analyze(&story.history, &story.transcripts, &[], Some(&traffic(&ours))).expect("well-formed")
}

/// Returns the verdict with one machine stall, given in milliseconds.
#[track_caller]
fn verdict(script: &str, (from, until): (u64, u64)) -> &'static str {
    let stall = from * MS..until * MS;
    Report { stalls: vec![stall], ..report(script) }.verdict()
}

fn traffic(lines: &[&str]) -> Traffic {
    let header = Header {
        format: FORMAT.into(),
        began_ns: 0,
        balancers: vec!["lb-1".into(), "lb-2".into()],
        service: "hello".into(),
        rate: 1,
    };
    let mut traffic = Traffic { header, requests: Vec::new(), received: Vec::new(), pools: Vec::new() };
    for line in lines {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["pool", at, balancer, pid, revision, known, in_rotation] => traffic.pools.push(Pool {
                time: ms(at),
                answered: ms(at),
                balancer: balancer.into(),
                pid: pid.parse().expect("a pid"),
                revision: revision.parse().expect("a revision"),
                known: ids(known),
                in_rotation: ids(in_rotation),
            }),
            ["ask", times, how, id, balancer, outcome, ref by @ ..] => {
                let (from, until) = times.split_once("..").expect("FROM..UNTIL");
                traffic.requests.push(Request {
                    id: id.into(),
                    method: method(how),
                    balancer: balancer.into(),
                    begun: ms(from),
                    ended: ms(until),
                    outcome: outcome_of(outcome),
                    tries: 1,
                    instance: by.first().map(|by| (*by).to_owned()),
                    why: None,
                });
            }
            ["got", at, instance, how, id] => traffic.received.push(Received {
                instance: instance.into(),
                at: ms(at),
                method: method(how),
                id: id.into(),
            }),
            _ => panic!("invalid script line: {line}"),
        }
    }
    traffic
}

fn ms(text: &str) -> u64 {
    text.parse::<u64>().expect("milliseconds") * MS
}

fn ids(text: &str) -> Vec<String> {
    text.split(',').filter(|id| *id != "-").map(str::to_owned).collect()
}

fn method(text: &str) -> Method {
    serde_json::from_value(text.into()).expect("a method")
}

fn outcome_of(text: &str) -> Outcome {
    serde_json::from_value(text.into()).expect("an outcome")
}

#[test]
fn consistent_records_pass() {
    check("", expect![""]);
}

#[test]
fn b1_pool_matches_catalog_at_its_revision() {
    check(
        "pool 40 lb-1 100 2 hello-1 hello-1
         watch a @50 events 3 | 3 delete hello-2:_@2/2
         pool 60 lb-2 101 3 hello-1,hello-2 hello-1,hello-2
         pool 70 lb-2 101 3 hello-1,hello-2 hello-1",
        expect![[r#"
            B1: lb-1 (process 100, 40 ms) lacks hello-2 at revision 2
            B1: lb-2 (process 101, 60 ms) sends to hello-2, which is not registered at revision 3"#]],
    );
}

#[test]
fn silent_watcher_misses_coverage() {
    let missed = |lines: &str| {
        let scenarios = "30 remove instance 1 backend-2 installed\n 50 remove instance 1 backend-2 healed";
        let gates = report(&format!("{scenarios}\n {lines}\n pool 60 lb-1 100 3 hello-1 hello-1")).gates;
        // Ignore the request count, which is always too low here.
        let others = gates.into_iter().filter(|gate| !gate.starts_with("FEWER"));
        others.collect::<Vec<_>>().join("\n")
    };
    assert_eq!(missed("watch a @40 events 3 | 3 delete hello-2:_@2/2"), "");
    expect![[r#"
        the log covers 2 of 3 pool samples, under 80 %
        a scenario removed an instance, but the log shows no removal at that time"#]]
    .assert_eq(&missed(""));
    // A removal before the scenario does not count.
    assert_eq!(
        missed("watch a @20 events 3 | 3 delete hello-2:_@2/2"),
        "a scenario removed an instance, but the log shows no removal at that time"
    );
}

#[test]
fn b2_revision_decreases_only_across_restart() {
    check(
        "pool 40 lb-1 100 1 hello-1 hello-1
         pool 50 lb-2 102 1 hello-1 hello-1",
        expect!["B2: lb-1 (process 100, 40 ms) went back from revision 2 to 1"],
    );
}

#[test]
fn b3_removed_instance_gets_no_requests() {
    let removed = "watch a @100 events 3 | 3 delete hello-2:_@2/2\n";
    check(&format!("{removed} ask 580..605 GET g2 lb-1 ok hello-2\n got 590 hello-2 GET g2"), expect![""]);
    check(
        &format!("{removed} ask 600..705 GET g2 lb-1 ok hello-2\n got 700 hello-2 GET g2"),
        expect!["B3: hello-2 got request g2 600 ms after revision 3 removed it"],
    );
    // The update may be delayed while the leader is down or the balancer is partitioned.
    for scenario in ["kill leader 1 node-1", "cut balancer 1 lb-1"] {
        check(
            &format!(
                "{removed} 90 {scenario} installed\n 200 {scenario} healed
                 pool 300 lb-1 100 3 hello-1,hello-2 hello-1\n pool 300 lb-2 101 3 hello-1,hello-2 hello-1
                 ask 600..705 GET g2 lb-1 ok hello-2\n got 700 hello-2 GET g2"
            ),
            expect![""],
        );
    }
    // An instance that registers again may receive requests again.
    check(
        &format!(
            "{removed} watch a @900 events 4 | 4 put hello-2:_@4/4
             ask 600..705 GET g2 lb-1 ok hello-2\n got 700 hello-2 GET g2"
        ),
        expect![""],
    );
}

#[test]
fn b3_only_overlapping_stall_explains_delay() {
    let late = "
        watch a @3000 events 3 | 3 delete hello-2:_@2/2
        ask 3590..3605 GET g2 lb-1 ok hello-2
        got 3600 hello-2 GET g2
        ask 3990..4005 GET g3 lb-1 ok hello-2
        got 4000 hello-2 GET g3";
    check(
        late,
        expect![[r#"
            B3: hello-2 got request g2 600 ms after revision 3 removed it
            B3: hello-2 got request g3 1000 ms after revision 3 removed it"#]],
    );
    // A stall of 10% of the interval that starts 2 s before the removal, then slightly less.
    assert_eq!(verdict(late, (3_100, 3_400)), "proves nothing");
    assert_eq!(verdict(late, (3_100, 3_399)), "failed");
    // The stall began after the first late request.
    assert_eq!(verdict(late, (3_601, 3_999)), "failed");
    // A stall just before the removal may have triggered an election. Much earlier or later stalls do not count.
    assert_eq!(verdict(late, (2_000, 2_300)), "proves nothing");
    assert_eq!(verdict(late, (0, 1_200)), "failed");
    assert_eq!(verdict(late, (3_900, 5_000)), "failed");
}

#[test]
fn b4_balancers_catch_up_after_last_scenario() {
    let late = "
        100 pause leader 1 node-1 installed
        watch a @150 events 3 | 3 delete hello-2:_@2/2
        200 pause leader 1 node-1 healed
        pool 5100 lb-1 100 3 hello-1 hello-1
        pool 5300 lb-2 101 3 hello-1 hello-1";
    check(late, expect!["B4: lb-2 had not reached revision 3 within 5 s of the last scenario"]);
    // A stall of 10% of the 5 s makes the run inconclusive.
    assert_eq!(verdict(late, (1_000, 1_500)), "proves nothing");
    assert_eq!(verdict(late, (1_000, 1_499)), "failed");
    assert_eq!(verdict(late, (5_000, 6_000)), "failed");
}

#[test]
fn b5_pool_survives_registry_outage() {
    check(
        "100 kill registry 1 node-1,node-2,node-3 installed
         pool 110 lb-1 100 2 hello-1,hello-2 hello-1,hello-2
         pool 120 lb-1 100 2 hello-1,hello-2 -
         pool 130 lb-1 100 2 hello-1,hello-2,hello-3 hello-1
         200 kill registry 1 node-1,node-2,node-3 healed
         pool 210 lb-2 101 2 hello-1,hello-2 hello-1",
        expect![[r#"
            B5: lb-1 (process 100, 120 ms) has no endpoint in rotation
            B5: lb-1 (process 100, 130 ms) has ["hello-1", "hello-2", "hello-3"] while the registry is unreachable, but previously had ["hello-1", "hello-2"]"#]],
    );
}

#[test]
fn b5_partitioned_balancer_keeps_its_pool() {
    let cut = "100 cut balancer 1 lb-1 installed\n 200 cut balancer 1 lb-1 healed
               pool 110 lb-1 100 2 hello-1,hello-2 hello-1,hello-2\n";
    check(&format!("{cut} pool 120 lb-1 100 2 hello-1,hello-2 hello-1"), expect![""]);
    check(
        &format!("{cut} pool 120 lb-1 100 2 hello-1,hello-2,hello-3 hello-1"),
        expect![[
            r#"B5: lb-1 (process 100, 120 ms) has ["hello-1", "hello-2", "hello-3"] while the registry is unreachable, but previously had ["hello-1", "hello-2"]"#
        ]],
    );
}

#[test]
fn b6_other_service_gets_no_requests() {
    check(
        "ask 40..45 GET g2 lb-1 ok stranger-1
         got 42 stranger-1 GET g2",
        expect!["B6: stranger-1 got request g2, which was for another service"],
    );
}

#[test]
fn b7_requests_fail_only_as_scenario_allows() {
    check(
        "ask 40..45 GET g2 lb-1 refused
         ask 41..45 POST p2 lb-1 broke-off",
        expect![[r#"
            B7: Get g2 through lb-1 at 40 ms: Refused: no reason recorded
            B7: Post p2 through lb-1 at 41 ms: BrokeOff: no reason recorded"#]],
    );
    // A killed backend may truncate responses and fail POSTs. GETs must be retried elsewhere.
    check(
        "100 kill backend 1 backend-1 installed
         200 kill backend 1 backend-1 healed
         pool 300 lb-1 100 2 hello-1,hello-2 hello-1\n pool 300 lb-2 101 2 hello-1,hello-2 hello-1
         ask 150..155 GET g2 lb-1 broke-off
         ask 150..155 POST p2 lb-1 refused
         ask 150..155 POST p3 lb-1 lost
         ask 1150..1155 GET g3 lb-1 broke-off
         ask 1250..1255 GET g4 lb-1 broke-off
         ask 150..155 GET g5 lb-1 refused",
        expect![[r#"
            B7: Post p3 through lb-1 at 150 ms: Lost: no reason recorded
            B7: Get g4 through lb-1 at 1250 ms: BrokeOff: no reason recorded
            B7: Get g5 through lb-1 at 150 ms: Refused: no reason recorded"#]],
    );
    // Each client may lose only its one request in flight.
    check(
        "100 kill backend 1 backend-1 installed
         200 kill backend 1 backend-1 healed
         ask 150..155 POST 7-1 lb-1 refused
         ask 156..160 POST 7-2 lb-1 refused
         ask 156..160 POST 8-1 lb-1 refused",
        expect!["B7: Post 7-2 through lb-1 at 156 ms: Refused: no reason recorded"],
    );
    // The same applies to a backend partitioned from one balancer.
    check(
        "100 cut backend 1 backend-1 lb-1 installed
         200 cut backend 1 backend-1 lb-1 healed
         ask 150..155 POST 7-1 lb-1 refused
         ask 156..160 POST 7-2 lb-1 refused",
        expect!["B7: Post 7-2 through lb-1 at 156 ms: Refused: no reason recorded"],
    );
    // A lost host may cost two requests, because the balancer detects the loss from the first.
    check(
        "100 lose backend 1 backend-1 installed
         200 lose backend 1 backend-1 healed
         ask 150..155 POST 7-1 lb-1 refused
         ask 156..160 POST 7-2 lb-1 refused
         ask 161..165 POST 7-3 lb-1 refused",
        expect!["B7: Post 7-3 through lb-1 at 161 ms: Refused: no reason recorded"],
    );
}

#[test]
fn b7_only_backend_partition_allows_failures() {
    let asked = "
        ask 150..155 GET g2 lb-1 broke-off
        ask 150..155 POST p2 lb-1 refused
        ask 150..155 GET g3 lb-1 refused";
    check(
        &format!("100 cut backend 1 backend-1 installed\n 200 cut backend 1 backend-1 healed {asked}"),
        expect!["B7: Get g3 through lb-1 at 150 ms: Refused: no reason recorded"],
    );
    check(
        &format!("100 cut balancer 1 lb-1 installed\n 200 cut balancer 1 lb-1 healed {asked}"),
        expect![[r#"
            B7: Get g2 through lb-1 at 150 ms: BrokeOff: no reason recorded
            B7: Post p2 through lb-1 at 150 ms: Refused: no reason recorded
            B7: Get g3 through lb-1 at 150 ms: Refused: no reason recorded"#]],
    );
}

#[test]
fn b7_graceful_operations_allow_no_failures() {
    let lost = |scenario: &str| {
        format!(
            "100 {scenario} 1 lb-1 installed\n 200 {scenario} 1 lb-1 healed\n ask 150..155 POST p2 lb-1 lost"
        )
    };
    for scenario in ["restart balancers", "reload config", "renew certificate"] {
        check(&lost(scenario), expect!["B7: Post p2 through lb-1 at 150 ms: Lost: no reason recorded"]);
    }
    check(&lost("kill balancer"), expect![""]);
}

#[test]
fn b8_a_post_is_delivered_once() {
    check(
        "got 33 hello-1 POST p1",
        expect![[r#"
            B8: POST p1 was delivered 2 times: to ["hello-2", "hello-1"]
            B8: 3 deliveries of 2 requests"#]],
    );
}

#[test]
fn b9_response_matches_request_and_backend() {
    check(
        "ask 40..45 GET g2 lb-1 ok hello-1
         ask 50..55 GET g3 lb-1 mixed
         got 52 hello-1 GET g3",
        expect![[r#"
            B9: g2 was answered by hello-1, which did not log the request
            B9: g3: no reason recorded"#]],
    );
}
