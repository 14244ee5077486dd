use expect_test::{Expect, expect};

use super::*;

/// Asserts the result for node-1, which began with 40 files and 30 MiB.
#[track_caller]
fn check((started, files, mib): (u64, usize, u64), expected: Expect) {
    let usage = |started, files, mib: u64| ResourceUsage {
        name: "node-1".into(),
        pid: Pid { pid: 7, started },
        files,
        bytes: mib << 20,
    };
    let found = check_leaks(&[usage(1, 40, 30)], &[usage(started, files, mib)]);
    expected.assert_eq(&found.err().map(|broken| broken.to_string()).unwrap_or_default());
}

#[test]
fn growth_beyond_limit_is_a_leak() {
    check((1, 140, 222), expect![""]);
    check(
        (1, 141, 30),
        expect!["node-1 has 141 open files and 30 MiB at the end, but had 40 open files and 30 MiB before"],
    );
    check(
        (1, 40, 223),
        expect!["node-1 has 40 open files and 223 MiB at the end, but had 40 open files and 30 MiB before"],
    );
    // A different process with the same pid.
    check((2, 900, 900), expect![""]);
}
