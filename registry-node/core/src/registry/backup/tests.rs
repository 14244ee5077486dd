use super::*;

#[test]
fn a_restore_that_may_have_done_something_says_so_whatever_failed_after_it() {
    let may_have = || Err(consensus::Error::Unknown { why: "no quorum has confirmed it in time".into() });
    let has_not = || Err(consensus::Error::NoLeader);
    for outcomes in [[may_have(), has_not()], [has_not(), may_have()]] {
        let failed = sum_outcomes(outcomes).expect_err("none was restored");
        assert!(matches!(failed, Error::Consensus(consensus::Error::Unknown { .. })), "{failed}");
    }
    let failed = sum_outcomes([has_not(), has_not()]).expect_err("none was restored");
    assert!(failed.had_no_effect(), "{failed}");
}
