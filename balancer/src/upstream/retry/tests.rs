use std::time::Duration;

use super::*;
use proptest::prelude::{Strategy, TestCaseError, prop, prop_assert, prop_assert_eq, proptest};

fn after(method: Method, fault: Fault, body: RequestBody) -> RetryDecision {
    RetryState::new(&method, false, Retry::default()).after(fault, body)
}

#[test]
fn unsent_request_is_retried_for_any_method() {
    for method in [Method::GET, Method::POST, Method::PATCH, Method::PUT] {
        assert_eq!(after(method.clone(), Fault::Connect, RequestBody::Whole), RetryDecision::Elsewhere);
        assert_eq!(after(method.clone(), Fault::Unsent, RequestBody::Whole), RetryDecision::ElsewhereOrAgain);
        assert_eq!(after(method, Fault::Declined, RequestBody::Whole), RetryDecision::ElsewhereOrAgain);
    }
}

#[test]
fn sent_request_is_retried_only_if_idempotent() {
    for fault in [Fault::Stale, Fault::Broke] {
        assert_ne!(after(Method::GET, fault, RequestBody::None), RetryDecision::GiveUp);
        assert_ne!(after(Method::PUT, fault, RequestBody::Whole), RetryDecision::GiveUp);
        assert_eq!(after(Method::PUT, fault, RequestBody::Consumed), RetryDecision::GiveUp);
        assert_eq!(after(Method::POST, fault, RequestBody::None), RetryDecision::GiveUp);
        assert_eq!(after("BREW".parse().unwrap(), fault, RequestBody::None), RetryDecision::GiveUp);
    }
}

#[test]
fn route_policy_limits_retries() {
    let plan = |allowed| RetryState::new(&Method::GET, false, allowed);
    let all = Retry::default();
    assert_eq!(
        plan(Retry { attempts: 1, ..all }).after(Fault::Connect, RequestBody::None),
        RetryDecision::GiveUp
    );
    assert_eq!(
        plan(Retry { connect: false, ..all }).after(Fault::Connect, RequestBody::None),
        RetryDecision::GiveUp
    );
    assert_eq!(
        plan(Retry { broke: false, ..all }).after(Fault::Broke, RequestBody::None),
        RetryDecision::GiveUp
    );
    for fault in [Fault::Unsent, Fault::Stale] {
        assert_eq!(
            plan(Retry { stale: false, ..all }).after(fault, RequestBody::None),
            RetryDecision::GiveUp
        );
        assert_ne!(
            plan(Retry { connect: false, broke: false, ..all }).after(fault, RequestBody::None),
            RetryDecision::GiveUp
        );
    }
}

#[test]
fn sticky_request_retries_same_endpoint_after_stale_connection() {
    let mut plan = RetryState::new(&Method::GET, true, Retry::default());
    assert_eq!(plan.after(Fault::Stale, RequestBody::None), RetryDecision::Again);
    assert_eq!(plan.after(Fault::Connect, RequestBody::None), RetryDecision::Elsewhere);
}

#[test]
fn timeout_is_not_retried() {
    assert_eq!(after(Method::GET, Fault::Timeout, RequestBody::None), RetryDecision::GiveUp);
}

fn fault() -> impl Strategy<Value = Fault> {
    use Fault::{Broke, Connect, Declined, Stale, Timeout, Unsent};
    prop::sample::select(vec![Connect, Unsent, Declined, Stale, Broke, Timeout])
}

fn take(budget: &mut RetryBudget, now: Instant) -> bool {
    budget.can_withdraw(0.0, now).then(|| budget.withdraw(now)).is_some()
}

#[test]
fn budget_limits_retries_to_a_share_of_requests() {
    let begin = Instant::now();
    let mut budget = RetryBudget::new(begin);
    while take(&mut budget, begin) {}
    let mut afforded = 0;
    for _ in 0..1_000 {
        budget.deposit();
        afforded += u32::from(take(&mut budget, begin));
    }
    assert!((199..=201).contains(&afforded), "{afforded} of 1000");
    assert!(!take(&mut budget, begin) && !take(&mut budget, begin + Duration::from_millis(90)));
    assert!(take(&mut budget, begin + Duration::from_millis(200)), "tokens should accrue over time");
    let late = begin + Duration::from_secs(3600);
    let saved = std::iter::from_fn(|| take(&mut budget, late).then_some(())).count();
    assert_eq!(saved, 500, "the balance should be capped");
}

fn post(faults: Vec<Fault>, sticky: bool) -> Result<(), TestCaseError> {
    let mut plan = RetryState::new(&Method::POST, sticky, Retry::default());
    let mut attempts = 0;
    for fault in faults {
        attempts += 1;
        let step = plan.after(fault, RequestBody::None);
        if !matches!(fault, Fault::Connect | Fault::Unsent | Fault::Declined) {
            prop_assert_eq!(step, RetryDecision::GiveUp);
        }
        if step == RetryDecision::GiveUp {
            break;
        }
    }
    prop_assert!(attempts <= Retry::default().attempts);
    Ok(())
}

proptest! {
    /// For any sequence of faults, a POST is never retried after it may have had an effect, and the attempts are
    /// bounded.
    #[test]
    fn post_is_never_duplicated_and_attempts_are_bounded(faults in prop::collection::vec(fault(), 10), sticky: bool) {
        post(faults, sticky)?;
    }
}

/// The property test finds an injected bug in the retry rule within 50 cases.
#[cfg(debug_assertions)]
#[test]
fn injected_post_retry_is_detected() {
    use proptest::arbitrary::any;
    use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

    let look_for = |bug| {
        let config = Config { cases: 50, failure_persistence: None, ..Config::default() };
        let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
        let requests = (prop::collection::vec(fault(), 10), any::<bool>());
        failpoints::here(bug, || runner.run(&requests, |(faults, sticky)| post(faults, sticky)))
    };
    let Err(TestError::Fail(why, _)) = look_for(Some(Bug::PostRetried)) else {
        panic!("50 cases did not find the injected bug")
    };
    println!("{}: {why}", Bug::PostRetried);
    look_for(None).expect("the property should hold without an injected bug");
}
