use super::*;

#[test]
fn failed_repetitions_suspend_one_cause_of_one_service_until_a_test_succeeds() {
    let (all, start) = (Suspensions::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    for _ in 0..FAILURES_MAX {
        assert!(!all.is_suspended("web", 0, start));
        all.end("web".into(), 0, true, start);
    }
    assert!(all.is_suspended("web", 0, at(29)) && !all.is_suspended("web", 0, at(30)));
    assert!(!all.is_suspended("web", 1, start) && !all.is_suspended("pay", 0, start));
    all.begin("web", 0, at(30));
    assert!(all.is_suspended("web", 0, at(30)), "only one request is the test");
    all.end("web".into(), 0, true, at(30));
    assert!(all.is_suspended("web", 0, at(89)) && !all.is_suspended("web", 0, at(90)));
    all.end("web".into(), 0, false, at(31));
    assert!(!all.is_suspended("web", 0, at(31)));
    all.sweep(at(31));
    assert!(all.lock().is_empty());
}
