use super::*;
use crate::pool::{Address, Pool};

/// Applies tables in which the endpoint has each of `steps` in turn, ten seconds apart. `None` removes it.
fn follow(steps: &[Option<HealthStatus>], start: Instant) -> (EndpointMonitor, Arc<Endpoint>) {
    let endpoint = Arc::new(Endpoint::new(1, "e", "s", Address::parse("http://127.0.0.1:1").unwrap()));
    let _request = endpoint.begin();
    let monitor = EndpointMonitor::default();
    for (n, health) in (0..).zip(steps) {
        let entries = health.iter().map(|&health| Entry::new(endpoint.clone(), 1, health, String::new()));
        let mut table = Table::default();
        table.services.insert_mut("s".into(), Arc::new(Pool::new(1, entries.collect())));
        monitor.update(&Arc::new(table), start + Duration::from_secs(10 * n));
    }
    (monitor, endpoint)
}

/// Returns the two times of the endpoint after `steps`, in seconds.
fn times(steps: &[Option<HealthStatus>]) -> (Option<u64>, Option<u64>) {
    let start = Instant::now();
    let (monitor, endpoint) = follow(steps, start);
    let seconds = |at: Instant| (at - start).as_secs();
    (monitor.give_up_at(1).map(seconds), monitor.draining_since(&endpoint).map(seconds))
}

#[test]
fn only_endpoints_that_fail_or_vanish_are_given_up() {
    let [up, ejected, failing, draining] =
        [HealthStatus::Up, HealthStatus::Ejected, HealthStatus::Failing, HealthStatus::Draining].map(Some);
    assert_eq!(times(&[up, ejected]), (None, None));
    assert_eq!(times(&[up, failing, failing]), (Some(11), None));
    assert_eq!(times(&[up, failing, up]), (None, None));
    assert_eq!(times(&[up, failing, None]), (Some(11), Some(20)));
    assert_eq!(times(&[up, None, None]), (Some(15), Some(10)));
    assert_eq!(times(&[up, draining, None]), (None, Some(10)));
    assert_eq!(times(&[up, draining, up]), (None, None));
}

#[test]
fn replaced_endpoint_shares_the_state_of_its_instance() {
    let endpoint = |key| Arc::new(Endpoint::new(key, "e", "s", Address::parse("http://a:1").unwrap()));
    let (old, new, monitor, now) = (endpoint(1), endpoint(2), EndpointMonitor::default(), Instant::now());
    let _request = old.begin();
    let (up, draining) = (HealthStatus::Up, HealthStatus::Draining);
    for (current, health, since) in
        [(&old, up, None), (&new, up, None), (&new, up, None), (&new, draining, Some(now))]
    {
        let (mut table, entry) = (Table::default(), Entry::new(current.clone(), 1, health, String::new()));
        table.services.insert_mut("s".into(), Arc::new(Pool::new(1, vec![entry])));
        monitor.update(&Arc::new(table), now);
        assert_eq!((monitor.give_up_at(1), monitor.draining_since(&old)), (None, since));
    }
}

#[test]
fn only_changed_services_are_examined_and_the_others_keep_their_states() {
    let pool = |key: u64, service: &str| {
        let endpoint = Arc::new(Endpoint::new(key, service, service, Address::parse("http://a:1").unwrap()));
        Arc::new(Pool::new(1, vec![Entry::new(endpoint, 1, HealthStatus::Down, String::new())]))
    };
    let (mut first, monitor, now) = (Table::default(), EndpointMonitor::default(), Instant::now());
    for (key, service) in [(1, "a"), (2, "b"), (3, "c"), (4, "e")] {
        first.services.insert_mut(service.into(), pool(key, service));
    }
    let mut second = first.clone();
    second.services.remove_mut("a");
    second.services.remove_mut("e");
    second.services.insert_mut("c".into(), pool(5, "c"));
    second.services.insert_mut("d".into(), pool(6, "d"));
    let changed = changed_services(Some(&first), &second);
    assert_eq!(Vec::from_iter(changed.iter().map(|service| &**service)), ["a", "c", "d", "e"]);

    let later = now + Duration::from_secs(10);
    monitor.update(&Arc::new(first), now);
    monitor.update(&Arc::new(second), later);
    let want = [None, Some(now + DOWN_GRACE), Some(later + DOWN_GRACE)];
    assert_eq!([1, 2, 6].map(|key| monitor.give_up_at(key)), want);
}

#[test]
fn stream_learns_of_an_endpoint_that_came_and_went_between_two_updates() {
    let endpoint = Arc::new(Endpoint::new(1, "e", "s", Address::parse("http://a:1").unwrap()));
    let (_stream, monitor, now) = (endpoint.begin(), EndpointMonitor::default(), Instant::now());
    for since in [None, Some(now)] {
        monitor.update(&Arc::default(), now);
        assert_eq!(monitor.draining_since(&endpoint), since);
    }
}

#[test]
fn only_a_removal_during_a_drain_gives_the_drain_up() {
    let [up, failing, draining] = [HealthStatus::Up, HealthStatus::Failing, HealthStatus::Draining].map(Some);
    let has_given_up = |steps: &[_]| follow(steps, Instant::now()).0.has_given_up_drain(1);
    assert!(has_given_up(&[up, draining, None, None]));
    // A server with one thread fails its health checks while it sends a long response.
    assert!(has_given_up(&[up, failing, draining, None]));
    assert!(!has_given_up(&[up, draining]));
    assert!(!has_given_up(&[up, None, None]));
}
