//! Endpoints whose probes time out get only a share of the concurrent probes.

use super::*;

#[test]
fn silent_hosts_leave_room_for_other_probes() {
    let (mut state, mut now) = (State::new(Policy::default()), Instant::now());
    let mut rng = fastrand::Rng::with_seed(1);
    let put = |id: &str| Event::Put(record(id, None));
    let events = (0..1_000).map(|nth| put(&format!("silent-{nth}"))).collect();
    state.apply(Change::Events { revision: 1, events }, now);
    let first = state.due(now, usize::MAX);
    now += Duration::from_secs(2);
    for order in first {
        state.probed(&order.ticket, ProbeResult::Unhealthy("no response".into()), now, &mut rng);
    }
    now += Duration::from_secs(60);
    let running = state.due(now, 2 * SLOW_PROBES_MAX);
    assert_eq!(running.len(), SLOW_PROBES_MAX);
    assert!(state.next_deadline().is_none_or(|at| at > now), "the control task would spin");

    state.apply(Change::Events { revision: 2, events: vec![put("healthy")] }, now);
    let ids: Vec<_> =
        state.due(now, SLOW_PROBES_MAX).iter().map(|order| order.endpoint.id.to_string()).collect();
    assert_eq!(ids, ["healthy"]);
    state.probed(&running[0].ticket, ProbeResult::Healthy, now, &mut rng);
    assert_eq!(state.due(now, SLOW_PROBES_MAX).len(), 1);
}
