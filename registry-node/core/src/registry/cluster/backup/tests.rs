use super::*;

#[test]
fn unknown_outcome_takes_precedence() {
    let may_have = || {
        Err(consensus::Error::Unknown { why: "timed out waiting for a quorum to commit the write".into() })
    };
    let has_not = || Err(consensus::Error::NoLeader);
    for outcomes in [[may_have(), has_not()], [has_not(), may_have()]] {
        let failed = sum_outcomes(outcomes).expect_err("none was restored");
        assert!(matches!(failed, Error::Consensus(consensus::Error::Unknown { .. })), "{failed}");
    }
    let failed = sum_outcomes([has_not(), has_not()]).expect_err("none was restored");
    assert!(failed.had_no_effect(), "{failed}");
}
