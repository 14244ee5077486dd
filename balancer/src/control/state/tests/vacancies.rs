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
