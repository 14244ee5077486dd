//! Probes of the endpoints that gain and lose their routes.

use super::*;

#[test]
fn endpoint_is_probed_while_it_is_routed_and_the_table_waits_for_its_first_probe() {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    let to = |service: &str| Arc::new(Routes::over(vec![Selector::of(service)]));
    let why = |state: &mut State| state.table().entries().next().unwrap().why.clone();
    state.set_routes(to("other"), now);
    state.apply(Change::Reset { revision: 1, records: vec![record("a", None)] }, now);
    assert!(state.due(now, usize::MAX).is_empty());
    assert_eq!(why(&mut state), "not routed");

    state.set_routes(to("web"), now);
    assert!(state.awaits_probes_until().is_some_and(|until| until > now));
    let orders = state.due(now, usize::MAX);
    state.probed(&orders[0].ticket, ProbeResult::Healthy, now, &mut fastrand::Rng::with_seed(1));
    assert_eq!(state.awaits_probes_until(), None);

    // A route that is back before the next tick costs no health.
    state.set_routes(to("other"), now);
    state.set_routes(to("web"), now);
    state.tick(now);
    assert_eq!(why(&mut state), "probe passed");

    state.set_routes(to("other"), now);
    state.tick(now);
    assert_eq!(why(&mut state), "not routed");
    assert!(state.due(now + Duration::from_secs(60), usize::MAX).is_empty());
}

#[test]
fn probes_share_their_forms_until_the_routes_change() {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    let records = ["a", "b", "c"].map(|id| record(id, None)).into();
    state.apply(Change::Reset { revision: 1, records }, now);
    let [first, second] = [(); 2].map(|()| state.due(now, 1).remove(0).forms);
    assert!(Arc::ptr_eq(&first, &second));
    state.set_routes(Arc::new(Routes::over(vec![Selector::of("web")])), now);
    assert!(!Arc::ptr_eq(&first, &state.due(now, 1)[0].forms));
}
