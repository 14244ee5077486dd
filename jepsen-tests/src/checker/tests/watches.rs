use expect_test::{Expect, expect};

/// Checks the given watch lines together with one correct watcher.
#[track_caller]
fn check(lines: &str, expected: Expect) {
    let script = format!(
        "
        1..3 register web-1 10 = 1
        1..4 register cas-1 11 = 2
        5..8 deregister web-1 = found 3
        watch a @0 reset 0
        watch a @4 events 2 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
        watch a @9 events 3 | 3 delete web-1:10@1/1
        {lines}
        "
    );
    super::check(&script, expected);
}

#[test]
fn late_and_filtered_watchers_pass() {
    check(
        "
        watch b @3 reset 1 web-1:10@1/1
        watch b @4 progress 1
        watch b @5 events 2 | 2 put cas-1:11@2/2
        watch b @9 events 3 | 3 delete web-1:10@1/1
        watch c/web @0 reset 0
        watch c/web @4 events 1 | 1 put web-1:10@1/1
        watch c/web @6 progress 2
        watch c/web @9 events 3 | 3 delete web-1:10@1/1
        ",
        expect![[""]],
    );
}

#[test]
fn w1_order() {
    check(
        "
        watch b @0 reset 0
        watch b @4 events 2 | 2 put cas-1:11@2/2 | 1 put web-1:10@1/1
        watch b @5 progress 1
        ",
        expect![[r#"
            W1: watch b at 4000000 ns: revision 1 after 2
            W3: watch b at 4000000 ns: between 0 and 2: the order or number of events differs from the log
            W1: watch b at 5000000 ns: the position goes back from 2 to 1"#]],
    );
}

#[test]
fn w2_once() {
    check(
        "
        watch b @0 reset 0
        watch b @4 events 2 | 1 put web-1:10@1/1 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
        ",
        expect![[r#"
            W2: watch b at 4000000 ns: web-1 appears twice in revision 1
            W3: watch b at 4000000 ns: between 0 and 2: the order or number of events differs from the log"#]],
    );
}

#[test]
fn w3_no_gap() {
    check(
        "
        watch b @0 reset 0
        watch b @4 events 2 | 2 put cas-1:11@2/2
        ",
        expect![[
            r#"W3: watch b at 4000000 ns: between 0 and 2: lacks Event { revision: 1, change: Put, entry: Entry("web-1", Some(10), 1, 1) }"#
        ]],
    );
}

#[test]
fn w3_gap_shared_by_all_watchers_is_found() {
    super::check(
        "
        1..3 register web-1 10 = 1
        1..4 register web-2 11 = 2
        watch a @0 reset 0
        watch a @9 events 2 | 2 put web-2:11@2/2
        ",
        expect![[r#"
            W3: no watcher received revisions 1 to 1
            S1: line 2 was acknowledged at revision 1, but the log has a different change there"#]],
    );
}

/// A filtered watcher continues while all unfiltered watchers restart from snapshots.
#[test]
fn w3_events_inside_log_gap_are_accepted() {
    super::check(
        "
        1..3 register cas-1 10 = 1
        watch a @0 reset 0
        watch a @4 reset 1 cas-1:10@1/1
        watch b/cas @0 reset 0
        watch b/cas @3 events 1 | 1 put cas-1:10@1/1
        ",
        expect![[""]],
    );
}

#[test]
fn w4_a_revision_in_one_message() {
    super::check(
        "
        1..3 register lease-1 10 ttl 3000 = 1
        1..4 register lease-2 11 ttl 3000 = 2
        watch a @0 reset 0
        watch a @4 events 2 | 1 put lease-1:10@1/1 | 2 put lease-2:11@2/2
        watch a @4000 events 3 | 3 expire lease-1:10@1/1 | 3 expire lease-2:11@2/2
        watch b @0 reset 0
        watch b @4 events 2 | 1 put lease-1:10@1/1 | 2 put lease-2:11@2/2
        watch b @4000 events 3 | 3 expire lease-1:10@1/1
        watch b @4001 events 3 | 3 expire lease-2:11@2/2
        ",
        expect![[r#"
            W3: watch b at 4000000000 ns: between 2 and 3: lacks Event { revision: 3, change: Expire, entry: Entry("lease-2", Some(11), 2, 2) }
            W1: watch b at 4001000000 ns: revision 3 is not after the position 3"#]],
    );
}

#[test]
fn w4_nothing_beyond_the_revision_of_the_message() {
    check(
        "
        watch b @0 reset 0
        watch b @4 events 1 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
        ",
        expect![[r#"
            W4: watch b at 4000000 ns: a message that ends at revision 1 has an event of revision 2
            W3: watch b at 4000000 ns: between 0 and 1: Event { revision: 2, change: Put, entry: Entry("cas-1", Some(11), 2, 2) } is not in the log"#]],
    );
}

#[test]
fn w5_resumed_after_the_position() {
    check(
        "
        watch b @0 reset 0
        watch b @4 events 2 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
        watch b @9 events 3 | 2 put cas-1:11@2/2 | 3 delete web-1:10@1/1
        ",
        expect!["W1: watch b at 9000000 ns: revision 2 is not after the position 2"],
    );
}

#[test]
fn w6_progress_skips_nothing() {
    check(
        "
        watch b @0 reset 0
        watch b @4 progress 2
        ",
        expect![[
            r#"W6: watch b at 4000000 ns: between 0 and 2: lacks Event { revision: 1, change: Put, entry: Entry("web-1", Some(10), 1, 1) }"#
        ]],
    );
}

#[test]
fn w7_change_carries_previous_record() {
    let lines = |past: &str| {
        format!(
            "
            0..1 register web-1 10 = 1
            2..3 register web-1 11 = 2
            4..5 deregister web-1 = found 3
            watch a @0 reset 0
            watch a @6 events 3 | 1 put web-1:10@1/1 | 2 put web-1:11@2/2 | 3 delete web-1:11@2/2
            watch b @7 past | {past}
            "
        )
    };
    super::check(
        &lines("1 put web-1:10@1/1 | 2 put web-1:11@2/2 was web-1:10@1/1 | 3 delete web-1:11@2/2"),
        expect![[""]],
    );
    super::check(
        &lines("1 put web-1:10@1/1 was web-1:9@0/0 | 2 put web-1:11@2/2"),
        expect![[r#"
            W7: watch b: before revision 1, web-1 was None, but the history query returned Some(Record { value: Some(9), reg_rev: 0, mod_rev: 0 })
            W7: watch b: before revision 2, web-1 was Some(Record { value: Some(10), reg_rev: 1, mod_rev: 1 }), but the history query returned None"#]],
    );
    super::check(
        &lines("2 put web-1:12@2/2 was web-1:10@1/1"),
        expect![[
            r#"W7: watch b: Event { revision: 2, change: Put, entry: Entry("web-1", Some(12), 2, 2) } from a history query is not in the log"#
        ]],
    );
}

#[test]
fn w8_only_its_service() {
    check(
        "
        watch b/web @0 reset 0
        watch b/web @4 events 2 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
        ",
        expect![[r#"
            W8: watch b at 4000000 ns: cas-1 belongs to another service
            W3: watch b at 4000000 ns: between 0 and 2: Event { revision: 2, change: Put, entry: Entry("cas-1", Some(11), 2, 2) } is not in the log"#]],
    );
}

#[test]
fn w9_a_snapshot_does_not_go_back() {
    check(
        "
        watch b @3 reset 2 web-1:10@1/1 cas-1:11@2/2
        watch b @4 reset 1 web-1:10@1/1
        ",
        expect!["W9: watch b at 4000000 ns: a snapshot goes back from 2 to 1"],
    );
}

#[test]
fn w9_a_watch_from_a_future_revision_gets_a_current_snapshot() {
    check(
        "
        watch b @5 resume 9
        watch b @6 reset 2 web-1:10@1/1 cas-1:11@2/2
        watch c @5 resume 9
        watch c @6 reset 1 web-1:10@1/1
        ",
        expect!["W9: watch c at 6000000 ns: a snapshot goes back from 2 to 1"],
    );
}

#[test]
fn w10_a_snapshot_is_the_replay() {
    for shown in ["web-1:10@1/1", "web-1:10@1/1 cas-1:11@2/2 cas-1:11@2/2"] {
        check(
            &format!("watch b @3 reset 2 {shown}"),
            expect!["W10: watch b: the snapshot at 2 differs from the replayed log"],
        );
    }
}

#[test]
fn r4_bug_response_is_a_violation() {
    check(
        "
        watch b @3 reset 1 web-1:10@1/1
        watch b @4 bug | unreadable answer: expected value at line 1 column 1
        watch b @9 events 3 | 2 put cas-1:11@2/2 | 3 delete web-1:10@1/1
        ",
        expect!["R4: watch b at 4000000 ns: unreadable answer: expected value at line 1 column 1"],
    );
}

#[test]
fn w12_watcher_receives_every_change() {
    let behind = |lines: &str| {
        format!(
            "
            watch b @0 reset 0
            {lines}
            10..11 list * on node-1 final = cas-1:11@2/2 at 3
            "
        )
    };
    check(
        &behind("watch b @4 events 2 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2"),
        expect!["W12: watch b: received nothing after revision 2, but the final read was at 3"],
    );
    // A watcher that resumed at an older revision may not have caught up yet.
    check(&behind("watch b @4 resume 0"), expect![[""]]);
}

#[test]
fn w11_watcher_is_not_left_behind() {
    let behind = |until: u64, meanwhile: &str| {
        format!(
            "
            watch b @0 reset 0
            watch b @4 events 2 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
            10..11 list * on node-1 final = cas-1:11@2/2 at 3
            {meanwhile}
            watch a @{until} progress 3
            "
        )
    };
    let others_are_told = "watch a @8000 progress 3";
    check(
        &behind(18_000, others_are_told),
        expect!["W11: watch b: received nothing after revision 2, but the final read was at 3"],
    );
    // The event may still arrive, or the machine stalled.
    check(
        &behind(12_000, others_are_told),
        expect!["W12: watch b: received nothing after revision 2, but the final read was at 3"],
    );
    check(
        &behind(18_000, ""),
        expect!["W12: watch b: received nothing after revision 2, but the final read was at 3"],
    );
    check(&behind(18_000, "watch b @12000 events 3 | 3 delete web-1:10@1/1"), expect![[""]]);
}

#[test]
fn w12_long_silence_is_found() {
    let silent = |from: u64, others: &str| {
        format!(
            "
            watch a @0 reset 0
            watch b @0 reset 0
            1000 kill leader 1 node-1 led node-1 installed
            2000 kill leader 1 node-1 led node-1 healed
            watch b @{from} progress 0
            {others}
            watch b @9000 progress 0
            "
        )
    };
    let speaks = "watch a @5000 progress 0";
    super::check(&silent(2500, speaks), expect!["W12: watch b: received nothing from 2500 ms for 6500 ms"]);
    super::check(&silent(3500, speaks), expect![[""]]);
    // Silence is allowed during a fault or a machine stall.
    super::check(&silent(1500, speaks), expect![[""]]);
    super::check(&silent(2500, ""), expect![[""]]);
}

#[test]
fn w12_changes_arrive_promptly() {
    let late = |a: u64, b: u64| {
        let change = |revision: u64| {
            let (at, value) = (10 * revision, 100 + revision);
            format!(
                "
                {at}..{} register web-1 {value} = {revision}
                watch a @{} events {revision} | {revision} put web-1:{value}@{revision}/{revision}
                watch b @{} events {revision} | {revision} put web-1:{value}@{revision}/{revision}
                ",
                at + 4,
                at + 5 + a,
                at + 5 + b
            )
        };
        let changes: String = (1..=100).map(change).collect();
        format!("watch a @0 reset 0\n watch b @0 reset 0\n {changes}")
    };
    super::check(&late(0, 150), expect![[""]]);
    super::check(
        &late(0, 250),
        expect!["W12: watch b: half of 100 changes arrived more than 200 ms after their first observation"],
    );
    // The writer's acknowledgement counts as an observation.
    super::check(
        &late(250, 250),
        expect![[r#"
            W12: watch a: half of 100 changes arrived more than 200 ms after their first observation
            W12: watch b: half of 100 changes arrived more than 200 ms after their first observation"#]],
    );
}

#[test]
fn inconsistent_log_is_found() {
    super::check(
        "
        1..3 register web-1 10 = 1
        1..4 register web-2 11 = 2
        1..4 deregister web-3 = found 3
        watch a @0 reset 0
        watch a @9 events 3 | 1 put web-1:10@1/1 | 2 put web-2:11@2/1 | 3 delete web-3:11@2/2
        ",
        expect![[r#"
            S1: revision 2 puts web-2 with mod_rev 1, reg_rev 2
            S1: revision 3 removes Entry("web-3", Some(11), 2, 2), but the catalog had nothing"#]],
    );
}

#[test]
fn w5_resume_delivers_exactly_later_events() {
    let resumed = |answer: &str| {
        format!(
            "
            watch b @3 reset 0
            watch b @9 events 3 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2 | 3 delete web-1:10@1/1
            watch b @10 resume 1
            watch b @11 events 3 | {answer}
            "
        )
    };
    check(&resumed("2 put cas-1:11@2/2 | 3 delete web-1:10@1/1"), expect![[""]]);
    check(
        &resumed("1 put web-1:10@1/1 | 2 put cas-1:11@2/2 | 3 delete web-1:10@1/1"),
        expect!["W1: watch b at 11000000 ns: revision 1 is not after the position 1"],
    );
    check(
        &resumed("3 delete web-1:10@1/1"),
        expect![[
            r#"W3: watch b at 11000000 ns: between 1 and 3: lacks Event { revision: 2, change: Put, entry: Entry("cas-1", Some(11), 2, 2) }"#
        ]],
    );
}

#[test]
fn w9_watcher_ahead_of_node_gets_no_older_position() {
    let ahead = |answer: &str| {
        format!(
            "
            watch b @3 reset 0
            watch b @5 resume 2
            {answer}
            "
        )
    };
    check(&ahead("watch b @9 events 3 | 3 delete web-1:10@1/1"), expect![[""]]);
    check(
        &ahead("watch b @6 progress 1"),
        expect!["W1: watch b at 6000000 ns: the position goes back from 2 to 1"],
    );
}
