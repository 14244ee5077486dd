use expect_test::expect;

use super::check;

#[test]
fn valid_history_passes() {
    check(
        "
        watch w1 @0 reset 0
        1..5 register web-1 10 = 1
        watch w1 @4 events 1 | 1 put web-1:10@1/1
        6..7 read web-1 = 10@1/1 at 1
        6..9 register web-1 11 = 2
        8..12 deregister web-1 = found 3
        watch w1 @13 events 3 | 2 put web-1:11@2/2 | 3 delete web-1:11@2/2
        14..15 read web-1 = nothing
        14..16 list * = at 3
        16..18 deregister web-1 = none 3
        20..? register web-2 12
        watch w1 @30 events 4 | 4 put web-2:12@4/4
        31..33 list web = web-2:12@4/4 at 4
        ",
        expect![[""]],
    );
}

#[test]
fn two_writes_cannot_make_one_revision() {
    check(
        "
        1..5 register web-1 10 = 1
        1..6 register web-2 11 = 1
        ",
        expect!["S2: lines 2 and 3 both created revision 1"],
    );
}

#[test]
fn a_later_write_has_a_higher_revision() {
    check(
        "
        1..5 register web-1 10 = 7
        6..9 register web-2 11 = 6
        ",
        expect!["S2: line 3 wrote revision 6, but 7 was observed before the call"],
    );
}

#[test]
fn concurrent_calls_may_take_any_order() {
    check(
        "
        1..9 register web-1 10 = 7
        2..5 register web-2 11 = 6
        3..5 register web-3 12 = 8
        5..6 list * = web-1:10@7/7 web-2:11@6/6 web-3:12@8/8 at 8
        ",
        expect![[""]],
    );
}

#[test]
fn only_stale_read_may_return_old_revision() {
    let script = |stale| {
        format!(
            "
            watch w1 @0 reset 0
            1..3 register web-1 10 = 1
            4..5 register web-1 11 = 2
            watch w1 @6 events 2 | 1 put web-1:10@1/1 | 2 put web-1:11@2/2
            7..8 read web-1 {stale} = 10@1/1 at 1
            "
        )
    };
    check(&script(""), expect!["S2: line 5 read at 1, but 2 was observed before the call"]);
    check(&script("stale"), expect![[""]]);
}

#[test]
fn read_includes_revision_seen_by_watcher() {
    check(
        "
        watch w1 @0 reset 0
        1..? register web-1 10
        watch w1 @5 events 1 | 1 put web-1:10@1/1
        6..8 list * = at 0
        ",
        expect!["S2: line 2 read at 0, but 1 was observed before the call"],
    );
}

#[test]
fn stale_reads_of_one_node_do_not_go_back() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        watch w1 @3 events 1 | 1 put web-1:10@1/1
        4..5 list * stale by c on node-1 = web-1:10@1/1 at 1
        6..7 list * stale by c on node-1 = at 0
        8..9 list * stale by d on node-1 = at 0
        10..11 list * stale by c on node-2 = at 0
        12..13 register web-2 11 by e on node-2 = 2
        14..15 list * stale by e on node-2 = web-1:10@1/1 at 1
        ",
        expect!["S4: c on node-1 went back from 1 (line 3) to 0 (line 5)"],
    );
}

#[test]
fn a_read_shows_the_catalog_of_its_revision() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        1..4 register web-2 11 = 2
        watch w1 @5 events 2 | 1 put web-1:10@1/1 | 2 put web-2:11@2/2
        6..7 list * = web-1:10@1/1 at 2
        6..7 list * = web-1:10@1/1 web-2:11@2/2 web-3:11@2/2 at 2
        6..7 read web-2 = 10@1/1 at 2
        6..7 read web-2 = nothing
        ",
        expect![[r#"
            S3: line 11 did not find web-2, which was registered
            S3: line 8 differs from revision 2 in 1 places: web-2 None, expected Record { value: Some(11), reg_rev: 2, mod_rev: 2 }
            S3: line 9 differs from revision 2 in 1 places: web-3 is extra
            S3: line 10 read web-2 at 2 as Some(Record { value: Some(10), reg_rev: 1, mod_rev: 1 }), expected Some(Record { value: Some(11), reg_rev: 2, mod_rev: 2 })
            S8: line 5 shows web-3=11, which line 1 wrote under another id
            S8: line 6 shows web-2=10, which line 0 wrote under another id"#]],
    );
}

#[test]
fn a_list_of_a_service_shows_nothing_else() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        1..4 register cas-1 11 = 2
        watch w1 @5 events 2 | 1 put web-1:10@1/1 | 2 put cas-1:11@2/2
        6..7 list web = web-1:10@1/1 at 2
        8..9 list web = web-1:10@1/1 cas-1:11@2/2 at 2
        ",
        expect!["S3: line 7 differs from revision 2 in 1 places: cas-1 is extra"],
    );
}

#[test]
fn empty_deregistration_is_checked_as_read() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        watch w1 @3 events 1 | 1 put web-1:10@1/1
        4..5 deregister web-2 = none 1
        6..7 deregister web-1 = none 1
        ",
        expect![
            "S3: line 5 read web-1 at 1 as None, expected Some(Record { value: Some(10), reg_rev: 1, mod_rev: 1 })"
        ],
    );
}

#[test]
fn an_acknowledged_write_is_in_the_log() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        1..4 deregister web-2 = found 2
        watch w1 @5 events 2 | 1 put web-1:11@1/1 | 2 put web-3:12@2/2
        ",
        expect![[r#"
            S1: line 2 was acknowledged at revision 1, but the log has a different change there
            S1: line 3 was acknowledged at revision 2, but the log has a different change there
            S8: revision 1 puts web-1=11, which no client wrote
            S8: revision 2 puts web-3=12, which no client wrote"#]],
    );
}

#[test]
fn every_change_must_be_requested() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = fail
        20..? register web-2 11
        1..? register web-3 12
        1..? register web-4 13
        watch w1 @9 events 5 | 1 put web-1:10@1/1 | 2 put web-2:11@2/2 | 3 put web-3:12@3/3 | 4 put web-9:13@4/4 | 5 delete web-3:12@3/3
        ",
        expect![[r#"
            S8: revision 1 puts web-1=10, though the write of line 0 was refused
            S8: revision 2 puts web-2=11 before line 4 wrote it
            S8: revision 4 puts web-9=13, which line 2 wrote under another id
            S8: revision 5 deletes web-3, which no client requested"#]],
    );
}

#[test]
fn an_unknown_write_takes_effect_once() {
    check(
        "
        watch w1 @0 reset 0
        1..? register web-1 10
        2..4 register web-1 11 = 2
        watch w1 @9 events 3 | 1 put web-1:10@1/1 | 2 put web-1:11@2/2 | 3 put web-1:10@3/3
        ",
        expect!["S8: line 0 took effect at 1 and at 3"],
    );
}

#[test]
fn cas_applies_only_to_expected_revision() {
    check(
        "
        watch w1 @0 reset 0
        1..3 cas cas-1 _>10@0 = 1
        4..6 cas cas-1 10>11@1 = 2
        5..7 cas cas-1 10>12@1 = 3
        watch w1 @9 events 3 | 1 put cas-1:10@1/1 | 2 put cas-1:11@2/2 | 3 put cas-1:12@3/3
        ",
        expect![[r#"
            S9: line 5 swapped cas-1 after revision 2 expecting mod_rev 1, but it was 2
            S2: the 3 calls of cas-1 are not linearizable"#]],
    );
}

/// An unacknowledged cas takes a lock from its holder.
#[test]
fn unacknowledged_cas_is_checked() {
    check(
        "
        watch w1 @0 reset 0
        1..3 cas lock-1 _>10@0 = 1
        4..? cas lock-1 _>11@0
        watch w1 @9 events 2 | 1 put lock-1:10@1/1 | 2 put lock-1:11@2/2
        ",
        expect!["S9: line 2 swapped lock-1 after revision 1 expecting mod_rev 0, but it was 1"],
    );
}

#[test]
fn cas_at_revision_zero_is_a_violation() {
    check(
        "
        watch w1 @0 reset 0
        1..3 cas cas-1 _>10@0 = 0
        ",
        expect!["S2: line 1 wrote revision 0, but 0 was observed before the call"],
    );
}

#[test]
fn replay_skips_log_gap() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        watch w1 @3 events 1 | 1 put web-1:10@1/1
        4..6 register web-2 11 = 2
        7..8 list * = web-1:10@1/1 web-2:11@2/2 at 2
        7..9 register web-3 12 = 3
        watch w1 @20 reset 3 web-1:10@1/1 web-2:11@2/2 web-3:12@3/3
        21..22 list * = web-1:10@1/1 at 3
        ",
        expect![
            "S3: line 9 differs from revision 3 in 2 places: web-2 None, expected Record { value: Some(11), reg_rev: 2, mod_rev: 2 }"
        ],
    );
}

#[test]
fn absence_is_checked_after_log_gap() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        watch w1 @3 events 1 | 1 put web-1:10@1/1
        4..? deregister web-1
        5..6 read web-1 = nothing
        7..9 register web-2 11 = 3
        7..9 register web-3 12 = 4
        watch w1 @20 reset 4 web-2:11@3/3 web-3:12@4/4
        21..22 read web-2 = nothing
        ",
        expect!["S3: line 10 did not find web-2, which was registered"],
    );
}

#[test]
fn acknowledged_removal_belongs_to_its_call() {
    check(
        "
        watch w1 @0 reset 0
        0..? deregister web-1
        5..? register web-1 10
        watch w1 @9 events 1 | 1 put web-1:10@1/1
        10..12 read web-1 = nothing
        20..25 deregister web-1 = found 2
        watch w1 @23 events 2 | 2 delete web-1:10@1/1
        ",
        expect![[r#"
            S2: line 5 wrote revision 2, but 2 was observed before the call
            S3: line 3 did not find web-1, which was registered"#]],
    );
}

#[test]
fn read_cannot_return_key_already_seen_removed() {
    check(
        "
        watch w1 @0 reset 0
        0..3 register web-1 10 = 1
        watch w1 @5 events 1 | 1 put web-1:10@1/1
        10..? deregister web-1
        12..14 read web-1 = nothing
        20..22 read web-1 = 10@1/1 at 1
        watch w1 @30 events 2 | 2 delete web-1:10@1/1
        ",
        expect!["S2: line 6 read at 1, but 2 was observed before the call"],
    );
}

#[test]
fn a_call_of_unknown_outcome_removes_once() {
    check(
        "
        watch w1 @0 reset 0
        1..3 register web-1 10 = 1
        4..? deregister web-1
        watch w1 @5 events 2 | 1 put web-1:10@1/1 | 2 delete web-1:10@1/1
        6..8 register web-1 11 = 3
        watch w1 @9 events 4 | 3 put web-1:11@3/3 | 4 delete web-1:11@3/3
        ",
        expect!["S8: revision 4 deletes web-1, which no client requested"],
    );
    check(
        "
        watch w1 @0 reset 0
        0..? register web-1 10
        watch w1 @5 events 1 | 1 put web-1:10@1/1
        0..? deregister web-1
        watch w1 @6 events 2 | 2 delete web-1:10@1/1
        10..? register web-1 11
        watch w1 @15 events 3 | 3 put web-1:11@3/3
        18..19 read web-1 = nothing
        20..? deregister web-1
        watch w1 @25 events 4 | 4 delete web-1:11@3/3
        ",
        expect!["S3: line 4 did not find web-1, which was registered"],
    );
}
