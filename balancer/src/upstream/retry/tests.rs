use super::*;
use proptest::prelude::{Strategy, TestCaseError, prop, prop_assert, prop_assert_eq, proptest};

fn after(method: Method, fault: Fault, body: RequestBody) -> RetryDecision {
    RetryState::new(&method, false, Retry::default()).after(fault, body)
}

#[test]
fn what_was_not_sent_goes_elsewhere_whatever_the_method() {
    for method in [Method::GET, Method::POST, Method::PATCH, Method::PUT] {
        assert_eq!(after(method.clone(), Fault::Connect, RequestBody::Whole), RetryDecision::Elsewhere);
        assert_eq!(after(method.clone(), Fault::Unsent, RequestBody::Whole), RetryDecision::ElsewhereOrAgain);
        assert_eq!(after(method, Fault::Declined, RequestBody::Whole), RetryDecision::ElsewhereOrAgain);
    }
}

#[test]
fn what_was_sent_goes_elsewhere_only_if_it_may_happen_twice() {
    for fault in [Fault::Stale, Fault::Broke] {
        assert_ne!(after(Method::GET, fault, RequestBody::None), RetryDecision::GiveUp);
        assert_ne!(after(Method::PUT, fault, RequestBody::Whole), RetryDecision::GiveUp);
        assert_eq!(after(Method::PUT, fault, RequestBody::Consumed), RetryDecision::GiveUp);
        assert_eq!(after(Method::POST, fault, RequestBody::None), RetryDecision::GiveUp);
        assert_eq!(after("BREW".parse().unwrap(), fault, RequestBody::None), RetryDecision::GiveUp);
    }
}

#[test]
fn an_endpoint_that_breaks_off_gets_the_request_replayed_once() {
    let mut plan = RetryState::new(&Method::GET, false, Retry::default());
    assert_eq!(plan.after(Fault::Broke, RequestBody::None), RetryDecision::Elsewhere);
    assert_eq!(plan.after(Fault::Broke, RequestBody::None), RetryDecision::GiveUp);
}

#[test]
fn no_more_is_done_than_a_route_allows() {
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
fn a_session_stays_with_its_endpoint_past_a_closed_connection() {
    let mut plan = RetryState::new(&Method::GET, true, Retry::default());
    assert_eq!(plan.after(Fault::Stale, RequestBody::None), RetryDecision::Again);
    assert_eq!(plan.after(Fault::Connect, RequestBody::None), RetryDecision::Elsewhere);
}

#[test]
fn a_time_out_is_not_repeated() {
    assert_eq!(after(Method::GET, Fault::Timeout, RequestBody::None), RetryDecision::GiveUp);
}

fn fault() -> impl Strategy<Value = Fault> {
    use Fault::{Broke, Connect, Declined, Stale, Timeout, Unsent};
    prop::sample::select(vec![Connect, Unsent, Declined, Stale, Broke, Timeout])
}

#[test]
fn further_attempts_are_a_share_of_the_requests() {
    let begin = Instant::now();
    let mut budget = RetryBudget::new(begin);
    while budget.withdraw(begin) {}
    let mut afforded = 0;
    for _ in 0..1_000 {
        budget.deposit();
        afforded += u32::from(budget.withdraw(begin));
    }
    assert!((199..=201).contains(&afforded), "{afforded} of 1000");
    assert!(!budget.withdraw(begin) && !budget.withdraw(begin + Duration::from_millis(90)));
    assert!(budget.withdraw(begin + Duration::from_millis(200)), "a little comes with time");
    let late = begin + Duration::from_secs(3600);
    let saved = std::iter::from_fn(|| budget.withdraw(late).then_some(())).count();
    assert_eq!(saved, 500, "not everything is saved");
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
    /// However attempts fail, a request that must not happen twice is never sent after it may have happened,
    /// and every request ends.
    #[test]
    fn no_effect_twice_and_an_end(faults in prop::collection::vec(fault(), 10), sticky: bool) {
        post(faults, sticky)?;
    }
}

/// What that model is worth: it finds a bug that is planted in the rule within 50 requests.
#[cfg(debug_assertions)]
#[test]
fn planted_repetitions_are_found() {
    use proptest::arbitrary::any;
    use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

    let look_for = |bug| {
        let config = Config { cases: 50, failure_persistence: None, ..Config::default() };
        let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
        let requests = (prop::collection::vec(fault(), 10), any::<bool>());
        failpoints::here(bug, || runner.run(&requests, |(faults, sticky)| post(faults, sticky)))
    };
    let Err(TestError::Fail(why, _)) = look_for(Some(Bug::PostRetried)) else {
        panic!("50 requests did not find it")
    };
    println!("{}: {why}", Bug::PostRetried);
    look_for(None).expect("nothing is planted");
}
