use flux_records::wait::Succession;

use super::*;

/// Returns a supervisor's copy on the only host.
fn copy(port: u16, incarnation: u64, intent: InstanceStatus, is_planned: bool) -> Record {
    let succession = Some(Succession { wait_time: Duration::from_mins(2), is_planned });
    let url = format!("http://192.0.2.1:{port}");
    Record { incarnation, intent, succession, ..record(&format!("web-{port}"), Some(&url)) }
}

#[test]
fn snapshot_ends_the_wait_only_with_a_drained_copy_that_has_registered_since() {
    for (incarnation, is_awaited) in [(4, true), (6, false)] {
        let (mut state, now) = (State::new(Policy::default()), Instant::now());
        let replaced = copy(1, 5, InstanceStatus::Drain, true);
        state.apply(Change::Events { revision: 5, events: vec![Event::Put(replaced)] }, now);
        assert!(state.table().waits.contains_key("web"));

        let drained = copy(2, incarnation, InstanceStatus::Drain, false);
        state.apply(Change::Reset { revision: 9, records: vec![drained] }, now);
        assert_eq!(state.table().waits.contains_key("web"), is_awaited);
    }
}

#[test]
fn order_ends_the_wait_only_if_it_takes_out_the_successor() {
    for (incarnation, is_awaited) in [(6, true), (9, false)] {
        let (mut state, now) = (State::new(Policy::default()), Instant::now());
        let mut put = |revision, record| {
            state.apply(Change::Events { revision, events: vec![Event::Put(record)] }, now);
        };
        put(7, copy(1, 5, InstanceStatus::Serve, true));
        put(8, copy(1, 5, InstanceStatus::Drain, true));
        put(9, copy(2, incarnation, InstanceStatus::Serve, false));
        put(10, copy(2, incarnation, InstanceStatus::Maintain, false));
        assert_eq!(state.table().waits.contains_key("web"), is_awaited);
    }
}

#[test]
fn drained_successor_leaves_the_wait_for_another_slot() {
    let (mut state, now) = (State::new(Policy::default()), Instant::now());
    let mut is_awaited_after = |revision: u16, slot, is_replaced| {
        let record = copy(revision, revision.into(), InstanceStatus::Drain, is_replaced);
        let events = vec![Event::Put(Record { slot: Some(slot), ..record })];
        state.apply(Change::Events { revision: revision.into(), events }, now);
        state.table().waits.contains_key("web")
    };
    assert!(is_awaited_after(1, 0, true) && is_awaited_after(2, 1, true));
    assert!(is_awaited_after(3, 0, false));
    assert!(!is_awaited_after(4, 1, false));
}
