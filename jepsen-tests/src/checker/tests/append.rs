use expect_test::{Expect, expect};

/// Checks a history with three appends and one list, followed by the given lines.
#[track_caller]
fn check(lines: &str, expected: Expect) {
    let script = format!(
        "
        1..3 register append-1 11 = 1
        2..4 register append-2 12 = 2
        5..9 register append-3 13 = 3
        10..11 list append = append-1:11@1/1 append-2:12@2/2 append-3:13@3/3 at 3
        {lines}
        "
    );
    let story = super::Script::parse(&script);
    let mut findings = crate::checker::Findings::default();
    super::super::append::check(&story.history.calls().expect("well-formed"), &mut findings);
    let lines: Vec<String> = findings.list().iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn earlier_list_is_a_prefix() {
    check("6..7 list append = append-1:11@1/1 append-2:12@2/2 at 2", expect![[""]]);
    check("2..3 list append = at 0", expect![[""]]);
}

#[test]
fn s2_all_lists_have_the_same_order() {
    check(
        "6..7 list append = append-1:11@2/2 append-2:12@1/1 at 2",
        expect!["S2: line 5 lists 12 at position 0, but other lists have 11"],
    );
}

#[test]
fn s2_acknowledged_append_is_listed() {
    check(
        "12..13 list append = append-1:11@1/1 append-2:12@2/2 at 2",
        expect!["S2: line 8 is missing 13, which was acknowledged earlier"],
    );
    check(
        "
        5..6 register append-9 19 = 9
        ",
        expect!["S2: line 8 is missing 19, which was acknowledged earlier"],
    );
}
