use super::*;

fn entry(id: &str, weight: u32, health: HealthStatus) -> Entry {
    let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
    Entry::new(Arc::new(Endpoint::new(0, id, "s", address)), weight, health, String::new())
}

fn rotation(statuses: &[HealthStatus]) -> Vec<HealthStatus> {
    let entries = statuses.iter().map(|&s| entry("a", 100, s)).collect();
    Pool::new(1, entries).rotation().map(|e| e.health).collect()
}

#[test]
fn urls_are_parsed() {
    let parsed = |url| Address::parse(url).map(|a| (a.authority(), a.base_path));
    assert_eq!(parsed("http://a:8082"), Ok(("a:8082".into(), String::new())));
    assert_eq!(parsed("http://a"), Ok(("a:80".into(), String::new())));
    assert_eq!(parsed("http://a:1/"), Ok(("a:1".into(), String::new())));
    assert_eq!(parsed("http://a:1/api/v2/"), Ok(("a:1".into(), "/api/v2".into())));
    assert_eq!(parsed("http://[::1]:9"), Ok(("[::1]:9".into(), String::new())));
    assert_eq!(parsed("http://[::1]"), Ok(("[::1]:80".into(), String::new())));
    assert_eq!(parsed("http://u:1@a:"), Ok(("a:80".into(), String::new())));
    assert_eq!(parsed("https://a"), Ok(("a:443".into(), String::new())));
    assert!(Address::parse("HTTPS://a").unwrap().is_tls && !Address::parse("http://a:443").unwrap().is_tls);
    assert_eq!(Address::parse("ftp://a"), Err(AddressError::Scheme("ftp".into())));
    for bad in ["", "a:80", "/x", "http://", "http://a b", "http://a/?q=1", "\0"] {
        assert!(Address::parse(bad).is_err(), "{bad:?} was accepted");
    }
}

/// Falling back to port 80 would send requests to an unrelated server.
#[test]
fn invalid_port_is_rejected() {
    for bad in ["http://a:80800", "http://a:$PORT", "http://8:88888", "http://[::1]:x", "http://u:1@a:-1/x"] {
        assert_eq!(Address::parse(bad), Err(AddressError::Port(bad.into())));
    }
}

#[test]
fn only_the_best_tier_takes_requests() {
    use HealthStatus::*;
    assert_eq!(rotation(&[Up, Unproven, Failing, Down, Draining]), [Up]);
    assert_eq!(rotation(&[Unproven, Failing, Down]), [Unproven]);
    assert_eq!(rotation(&[Failing, Ejected, Down]), [Failing, Ejected]);
    assert_eq!(rotation(&[Down, Draining]), [Down]);
    assert_eq!(rotation(&[Draining, Maintenance, Unusable]), []);
    assert_eq!(rotation(&[]), []);
}

#[test]
fn dropping_guard_decrements_in_flight() {
    let e = entry("a", 1, HealthStatus::Up).endpoint;
    let (one, two) = (e.begin(), e.begin());
    assert_eq!(e.in_flight(), 2);
    drop(one);
    assert_eq!(e.in_flight(), 1);
    let panicked = std::thread::spawn(move || {
        let _held = two;
        std::panic::resume_unwind(Box::new("simulated panic"));
    })
    .join();
    assert!(panicked.is_err());
    assert_eq!((e.in_flight(), e.served()), (0, 2));
}

#[test]
fn request_limit_holds_under_concurrency() {
    let e = entry("a", 1, HealthStatus::Up).endpoint;
    let begin = |_| {
        let e = e.clone();
        std::thread::spawn(move || (0..100).filter_map(|_| e.try_begin(70)).collect::<Vec<_>>())
    };
    let threads: Vec<_> = (0..4).map(begin).collect();
    let held: Vec<InFlight> = threads.into_iter().flat_map(|t| t.join().unwrap()).collect();
    assert_eq!((held.len(), e.in_flight(), e.served()), (70, 70, 70));
    drop(held);
    assert_eq!(e.in_flight(), 0);
}

#[test]
fn freed_slot_wakes_a_waiter() {
    let pending_queue = Arc::new(PendingQueue::default());
    let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
    let e = Arc::new(Endpoint::new(7, "a", "s", address).with_queue(pending_queue.clone()));
    let held = e.try_begin(1).unwrap();
    assert!(e.try_begin(1).is_none());
    let mut ticket = pending_queue.enqueue(0, &[], 1).unwrap();
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(ticket.poll(&mut cx).is_pending());
    drop(held);
    assert!(ticket.poll(&mut cx).is_ready());
}

/// Wakes a thread.
struct Parked(std::thread::Thread);

impl std::task::Wake for Parked {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Acquires a slot as a request does: immediately if the queue is empty, otherwise in queue order.
fn slot(endpoint: &Arc<Endpoint>, pending_queue: &Arc<PendingQueue>) -> InFlight {
    let at_once = (!pending_queue.has_waiters(0)).then(|| endpoint.try_begin(2)).flatten();
    if let Some(slot) = at_once {
        return slot;
    }
    let mut ticket = pending_queue.enqueue(0, &[], 100).unwrap();
    let waker = Arc::new(Parked(std::thread::current())).into();
    let mut cx = std::task::Context::from_waker(&waker);
    let (began, mut looked) = (std::time::Instant::now(), false);
    loop {
        let is_ready = ticket.poll(&mut cx).is_ready();
        let is_first = !std::mem::replace(&mut looked, true) && ticket.is_first();
        if !is_ready && !is_first {
            std::thread::park_timeout(std::time::Duration::from_secs(30));
            assert!(began.elapsed().as_secs() < 30, "the waiter was never woken");
        } else if let Some(slot) = endpoint.try_begin(2) {
            return slot;
        }
    }
}

/// A lost wake-up would leave a thread waiting forever once the other threads have finished.
#[test]
fn no_wake_up_is_lost_under_contention() {
    let pending_queue = Arc::new(PendingQueue::default());
    let address = Address { host: "127.0.0.1".into(), port: 80, base_path: String::new(), is_tls: false };
    let endpoint = Arc::new(Endpoint::new(7, "a", "s", address).with_queue(pending_queue.clone()));
    let run = |_| {
        let (endpoint, pending_queue) = (endpoint.clone(), pending_queue.clone());
        std::thread::spawn(move || {
            for _ in 0..500 {
                let held = slot(&endpoint, &pending_queue);
                assert!(endpoint.in_flight() <= 2);
                std::thread::yield_now();
                drop(held);
            }
        })
    };
    let threads: Vec<_> = (0..6).map(run).collect();
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert_eq!((endpoint.in_flight(), endpoint.served(), pending_queue.waiting()), (0, 3000, 0));
}

#[test]
fn panic_mode_uses_all_usable_endpoints() {
    use HealthStatus::*;
    let in_rotation = |statuses: &[HealthStatus]| {
        let entries = statuses.iter().map(|&s| entry("a", 100, s)).collect();
        let rules = RotationRules { panic_percent: 50, ..RotationRules::default() };
        Pool::with_rules(&rules, 1, entries, None).rotation().map(|e| e.health).collect::<Vec<_>>()
    };
    assert_eq!(in_rotation(&[Up, Failing]), [Up]);
    assert_eq!(in_rotation(&[Up, Failing, Down]), [Up, Failing, Down]);
    assert_eq!(in_rotation(&[Up, Draining, Maintenance, Unusable]), [Up]);
    assert_eq!(in_rotation(&[Failing, Down, Draining]), [Failing, Down]);
}

#[test]
fn slow_start_reduces_share_of_turns() {
    let slow = Entry { ramp: 2, ..entry("a", 100, HealthStatus::Up) };
    let pool = Pool::new(1, vec![slow, entry("b", 100, HealthStatus::Up)]);
    let turns = (0..600).filter(|&turn| pool.scheduled(turn) == Some(0)).count();
    assert_eq!(turns, 100);
    let shares: Vec<f64> = pool.shares().map(|(_, share)| share).collect();
    assert_eq!(shares, [2.0 / 12.0, 10.0 / 12.0]);
}

/// Building a Maglev table takes about a millisecond, so it is built on demand and reused while it is valid.
#[test]
fn maglev_table_is_reused_for_same_endpoints() {
    let entries = |health, weight| vec![entry("a", 100, health), entry("b", weight, HealthStatus::Up)];
    let built = |pool: &Pool| pool.maglev.get().is_some();
    let first = Pool::new(1, entries(HealthStatus::Up, 100));
    let next = Pool::with_rules(&RotationRules::default(), 2, entries(HealthStatus::Up, 7), Some(&first));
    assert!(!built(&first) && !built(&next));
    next.owner(1);
    let down = Pool::with_rules(&RotationRules::default(), 3, entries(HealthStatus::Down, 7), Some(&next));
    assert!(Arc::ptr_eq(&down.maglev, &next.maglev));
    for changed in [entries(HealthStatus::Draining, 7), entries(HealthStatus::Up, 8)] {
        let after = Pool::with_rules(&RotationRules::default(), 4, changed, Some(&down));
        assert!(built(&after) && !Arc::ptr_eq(&after.maglev, &down.maglev));
    }
}

#[test]
fn entry_is_found_by_id_hash() {
    let pool = Pool::new(1, ["a", "b", "c"].map(|id| entry(id, 1, HealthStatus::Down)).to_vec());
    for (i, e) in pool.entries().iter().enumerate() {
        assert_eq!(pool.index_of(e.endpoint.id_hash), Some(i));
    }
    assert_eq!(pool.index_of(1), None);
    assert_eq!(Pool::default().index_of(1), None);
}
