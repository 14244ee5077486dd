use expect_test::{Expect, expect};

use super::check;
use super::nodes::log;
use super::script::Script;
use crate::checker::analyze;

#[test]
fn an_abandoned_lease_expires_in_time() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        1000..1005 renew lease-1 1 = true
        2000..2005 renew lease-1 1 = true
        watch a @5300 events 2 | 2 expire lease-1:10@1/1
        9000..9005 list * = at 2
        ",
        expect![[""]],
    );
}

#[test]
fn e1_no_expiry_within_ttl_of_renewal() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        2000..2005 renew lease-1 1 = true
        watch a @4900 events 2 | 2 expire lease-1:10@1/1
        ",
        expect!["E1: lease-1 (reg_rev 1) was removed 100 ms before its lease ran out"],
    );
}

#[test]
fn e1_no_lease_lost_response_within_ttl() {
    check(
        "
        1..5 register lease-1 10 ttl 3000 = 1
        1500..1505 renew lease-1 1 = true
        2000..2005 renew lease-1 1 = false
        ",
        expect!["E1: lease-1 (reg_rev 1) was removed 2495 ms before its lease ran out"],
    );
}

#[test]
fn e1_long_lease_does_not_expire() {
    check(
        "
        watch a @0 reset 0
        1..5 register web-1 10 = 1
        watch a @9900 events 2 | 1 put web-1:10@1/1 | 2 expire web-1:10@1/1
        ",
        expect!["E1: web-1 expired at revision 2, long before its TTL"],
    );
}

#[test]
fn e6_lease_survives_while_client_retries() {
    let trying = |last: &str| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            100 pause majority 1 node-1 node-2 led node-1 installed
            1000..? renew lease-1 1
            2000..? renew lease-1 1
            3000..? renew lease-1 1
            4000 pause majority 1 node-1 node-2 led node-1 healed
            {last}
            watch a @5500 events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(
        &trying("4100..4105 renew lease-1 1 = false"),
        expect!["E6: lease-1 (reg_rev 1) was removed although its client kept sending heartbeats"],
    );
    check(&trying(""), expect![[""]]);
}

#[test]
fn e6_lease_may_expire_if_client_is_partitioned() {
    let faulty = |fault: &str, link: &str| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            100 {fault} one 1 node-1 {link} led node-1 installed
            1000..? renew lease-1 1
            2000..? renew lease-1 1
            3000..? renew lease-1 1
            3400 {fault} one 1 node-1 {link} led node-1 healed
            4000..4005 renew lease-1 1 = false
            watch a @5500 events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(&faulty("cut", "clients>node-1"), expect![[""]]);
    // Duplicated and reordered packets still arrive.
    for (fault, link) in
        [("cut", "node-1>node-2"), ("duplicate", "clients>node-1"), ("reorder", "clients>node-1")]
    {
        check(
            &faulty(fault, link),
            expect!["E6: lease-1 (reg_rev 1) was removed although its client kept sending heartbeats"],
        );
    }
}

#[test]
fn e1_holds_during_network_faults() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        100 cut one 1 node-1 clients>node-1 led node-1 installed
        2000..2005 renew lease-1 1 = true
        3000 cut one 1 node-1 clients>node-1 led node-1 healed
        watch a @4900 events 2 | 2 expire lease-1:10@1/1
        ",
        expect!["E1: lease-1 (reg_rev 1) was removed 100 ms before its lease ran out"],
    );
}

#[test]
fn e3_removed_lease_cannot_be_renewed() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        10..15 register lease-1 11 ttl 3000 = 2
        watch a @15 events 2 | 1 put lease-1:10@1/1 | 2 put lease-1:11@2/2
        20..25 renew lease-1 1 = true
        20..26 renew lease-1 2 = true
        30..35 deregister lease-1 = found 3
        watch a @36 events 3 | 3 delete lease-1:11@2/2
        40..45 renew lease-1 2 = true
        ",
        expect![[r#"
            E3: line 4 renewed lease-1 (reg_rev 1), which was removed at revision 2
            E3: line 10 renewed lease-1 (reg_rev 2), which was removed at revision 3"#]],
    );
}

#[test]
fn e3_applies_before_watch_event_arrives() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        10..15 register lease-1 11 ttl 3000 = 2
        16..18 renew lease-1 1 = true
        watch a @20 events 2 | 1 put lease-1:10@1/1 | 2 put lease-1:11@2/2
        ",
        expect!["E3: line 4 renewed lease-1 (reg_rev 1), which was removed at revision 2"],
    );
}

#[test]
fn e3_registration_creates_new_incarnation() {
    check(
        "
        1..5 register lease-1 10 ttl 3000 = 1 as 1
        10..15 register lease-1 11 ttl 3000 = 2 as 1
        ",
        expect!["E3: line 3 registered lease-1 at revision 2 but got reg_rev 1"],
    );
}

#[test]
fn e1_lease_may_be_deregistered_in_log_gap() {
    let ended = |calls: &str, left: &str| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            {calls}
            watch a @1500 reset 2 {left}
            "
        )
    };
    check(&ended("1000..1005 deregister lease-1 of 1 = found 2", ""), expect![[""]]);
    let again = "1000..1005 register lease-1 11 ttl 3000 = 2\n 1010..1015 renew lease-1 1 = false";
    check(&ended(again, "lease-1:11@2/2"), expect![[""]]);
    check(&ended("", ""), expect!["E1: lease-1 (reg_rev 1) was removed 1501 ms before its lease ran out"]);
    let refused = "1000..1005 deregister lease-1 of 1 = fail";
    check(
        &ended(refused, ""),
        expect!["E1: lease-1 (reg_rev 1) was removed 1501 ms before its lease ran out"],
    );
}

#[test]
fn e2_abandoned_lease_must_expire_in_time() {
    let abandoned = |fault: &str| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            {fault}
            1000..1005 renew lease-1 1 = true
            watch a @9000 events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(&abandoned(""), expect!["E2: lease-1 (reg_rev 1) was removed 3495 ms after its deadline"]);
    check(
        &abandoned(
            "2000 pause one 1 node-2 led node-1 installed
             3000 pause one 1 node-2 led node-1 healed",
        ),
        expect!["E2: lease-1 (reg_rev 1) was removed 3495 ms after its deadline"],
    );
    check(
        &abandoned(
            "2000 kill leader 1 node-1 led node-1 installed
             3000 kill leader 1 node-1 led node-1 healed",
        ),
        expect![[""]],
    );
}

#[test]
fn e2_partitioned_follower_extends_deadline() {
    let abandoned = |fault: &str, links: &str| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            1000..1005 renew lease-1 1 = true
            2000 {fault} one 1 node-2 {links} led node-1 installed
            3000 {fault} one 1 node-2 {links} led node-1 healed
            watch a @9000 events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(&abandoned("cut", "node-1>node-2"), expect![[""]]);
    check(&abandoned("pause", ""), expect!["E2: lease-1 (reg_rev 1) was removed 3495 ms after its deadline"]);
}

/// Complete Raft logs show whether the leader changed.
#[test]
fn e2_complete_logs_limit_extension_to_leader_changes() {
    #[track_caller]
    fn check(story: &str, node: &str, expected: Expect) {
        let story = Script::parse(&format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            {story}
            "
        ));
        let logs = [log("node-1", &format!("0 1 0 blank\n 1 1 1 lease-1 10 1\n {node}"))];
        let report = analyze(&story.history, &story.transcripts, &logs).expect("well-formed");
        let found: Vec<String> =
            report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
        expected.assert_eq(&found.join("\n"));
    }
    let cut_off = |answered: u64| {
        format!(
            "
            1000..{answered} renew lease-1 1 = true
            2000 cut one 1 node-2 node-1>node-2 led node-1 installed
            3000 cut one 1 node-2 node-1>node-2 led node-1 healed
            watch a @9000 events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    let same_leader = "2 1 2 expire lease-1 1 1";
    check(
        &cut_off(1005),
        same_leader,
        expect!["E2: lease-1 (reg_rev 1) was removed 3495 ms after its deadline"],
    );
    // A copy of the slow heartbeat may still have been in flight.
    check(&cut_off(1700), same_leader, expect![[""]]);

    let expires = |at: u64| {
        format!(
            "
            2500..2505 register web-1 20 = 2
            watch a @2505 events 2 | 2 put web-1:20@2/2
            watch a @{at} events 3 | 3 expire lease-1:10@1/1
            "
        )
    };
    let next_leader = "2 2 2 web-1 20 2\n 3 2 3 expire lease-1 1 2";
    check(&expires(8_600), next_leader, expect![[""]]);
    check(
        &expires(8_700),
        next_leader,
        expect!["E2: lease-1 (reg_rev 1) was removed 95 ms after its deadline"],
    );
}

#[test]
fn e2_lease_that_never_expires_is_detected() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        watch a @20000 progress 1
        20000..20005 list * = lease-1:10@1/1 at 1
        ",
        expect!["E2: lease-1 (reg_rev 1) was still registered 15500 ms after its deadline"],
    );
}

#[test]
fn e1_allows_for_fast_clock() {
    let fast = |until: u64, gone: u64| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            100 fast follower 1 node-2 200% led node-1 installed
            2000..2005 renew lease-1 1 = true
            {until} fast follower 1 node-2 200% led node-1 healed
            watch a @{gone} events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(&fast(4000, 3500), expect![[""]]);
    check(&fast(4000, 3400), expect!["E1: lease-1 (reg_rev 1) was removed 200 ms before its lease ran out"]);
    // The clock ran fast for 100 ms after the last renewal.
    check(&fast(2100, 4900), expect![[""]]);
    check(&fast(2100, 4800), expect!["E1: lease-1 (reg_rev 1) was removed 100 ms before its lease ran out"]);
}

#[test]
fn e7_wall_clock_jump_does_not_allow_early_expiry() {
    check(
        "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        100 jump all 1 node-1 node-2 node-3 led node-1 installed
        2000..2005 renew lease-1 1 = true
        watch a @4900 events 2 | 2 expire lease-1:10@1/1
        ",
        expect!["E1: lease-1 (reg_rev 1) was removed 100 ms before its lease ran out"],
    );
}

#[test]
fn e2_allows_for_slow_clock() {
    let abandoned = |fault: &str| {
        format!(
            "
            watch a @0 reset 0
            1..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            1000 {fault} follower 1 node-2 led node-1 installed
            3000 {fault} follower 1 node-2 led node-1 healed
            watch a @9000 events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(&abandoned("slow"), expect![[""]]);
    check(&abandoned("pause"), expect!["E2: lease-1 (reg_rev 1) was removed 4495 ms after its deadline"]);
    // Leases must not depend on the wall clock (E7).
    check(&abandoned("jump"), expect!["E2: lease-1 (reg_rev 1) was removed 4495 ms after its deadline"]);
    check(&abandoned("swing"), expect!["E2: lease-1 (reg_rev 1) was removed 4495 ms after its deadline"]);
}

#[test]
fn e2_unacknowledged_registration_must_expire() {
    let expires = |gone: u64| {
        format!(
            "
            watch a @0 reset 0
            1..? register lease-1 10 ttl 3000
            watch a @2000 events 1 | 1 put lease-1:10@1/1
            watch a @{gone} events 2 | 2 expire lease-1:10@1/1
            "
        )
    };
    check(&expires(6400), expect![[""]]);
    check(&expires(6600), expect!["E2: lease-1 (reg_rev 1) was removed 100 ms after its deadline"]);
}

#[test]
fn e8_a_lock_has_one_holder_and_rising_tokens() {
    let second = |taken: &str| {
        format!(
            "
            1..5 cas lock-1 _>10@0 ttl 3000 = 1
            1000..1005 renew lock-1 1 = true
            {taken}
            "
        )
    };
    check(&second("4100..4105 cas lock-1 _>11@0 ttl 3000 = 3"), expect![[""]]);
    check(
        &second("3900..3905 cas lock-1 _>11@0 ttl 3000 = 3"),
        expect!["E8: lock-1 was granted with token 3 while token 1 still held it"],
    );
    // Concurrent requests conflict too, but a slow request may have acquired the lock after it expired.
    check(
        &second("2..6 cas lock-1 _>11@0 ttl 3000 = 3"),
        expect!["E8: lock-1 was granted with token 3 while token 1 still held it"],
    );
    check(&second("2..4100 cas lock-1 _>11@0 ttl 3000 = 3"), expect![[""]]);
    // A release ends the hold unless it fails.
    let given_back = |answer: &str| {
        second(&format!(
            "1100..1105 deregister lock-1 of 1 = {answer}\n 1200..1205 cas lock-1 _>11@0 ttl 3000 = 3"
        ))
    };
    check(&given_back("found 2"), expect![[""]]);
    check(&given_back("fail"), expect!["E8: lock-1 was granted with token 3 while token 1 still held it"]);
    check(
        &second("4100..4105 cas lock-1 _>11@0 ttl 3000 = 0"),
        expect![[r#"
            S2: line 5 wrote revision 0, but 1 was observed before the call
            E8: lock-1 was granted with token 0 after token 1; tokens must increase"#]],
    );
}
