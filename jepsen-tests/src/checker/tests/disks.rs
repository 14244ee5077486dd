use expect_test::expect;

use super::check;

#[test]
fn d5_node_exits_after_failed_fsync() {
    let story = |went_on: &str| {
        format!(
            "
            100 bad-sync leader 1 node-1 led node-1 installed
            900 bad-sync leader 1 node-1 {went_on} led node-1 healed
            "
        )
    };
    check(&story(""), expect![[""]]);
    check(&story("!node-1"), expect!["D5: node-1 kept running after a failed fsync (line 1)"]);
}
