use super::*;

#[test]
fn manual_shows_the_configuration_that_the_test_uses() {
    let manual = include_str!("../../../docs/reference/manual-operation.md");
    for line in [CREDENTIALS, ALLOW, PREFER, ANONYMOUS].concat().lines() {
        assert!(manual.contains(line), "docs/reference/manual-operation.md lacks {line:?}");
    }
}
