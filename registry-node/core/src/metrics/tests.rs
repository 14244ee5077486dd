use std::thread;

use super::*;

fn facts(watch_wake_ups: u64) -> NodeGauges {
    NodeGauges {
        keys: Default::default(),
        revision: 0,
        instances: 0,
        term: 0,
        role: ROLES[0],
        log: ["last", "committed", "applied", "snapshot", "purged"].map(|mark| (mark, 0)),
        ready: true,
        quarantined: false,
        alarm: false,
        rolled_back: false,
        read_rounds: [("quorum", 0), ("leader", 0)],
        watchers: 0,
        watch_ring_bytes: 0,
        watch_wake_ups,
        leader_age: Duration::ZERO,
        disk_free: None,
        disk_full: false,
        disk_slow: false,
        fsync_age: Duration::ZERO,
        stalled_for: Duration::ZERO,
        links: ["good", "small_packets", "lost"].map(|state| (state, 0)),
        tokens: 0,
        authentication_enabled: false,
    }
}

/// Several scrapers may scrape a node at the same time.
#[test]
fn concurrent_scrapes_count_once() {
    let (metrics, arrived) = (Metrics::new(), AtomicU64::new(0));
    let meet = |times: u64| {
        arrived.fetch_add(1, Ordering::SeqCst);
        while arrived.load(Ordering::SeqCst) < 2 * times {
            std::hint::spin_loop();
        }
    };
    let scrape = || {
        let is_wrong = |&found: &u64| {
            meet(2 * found - 1);
            metrics.note(&facts(found));
            meet(2 * found);
            metrics.watch_wake_ups.get() != found
        };
        (1..=20_000_u64).filter(is_wrong).count()
    };
    let wrong = thread::scope(|scope| {
        let other = scope.spawn(scrape);
        scrape() + other.join().expect("no panic")
    });
    assert_eq!(wrong, 0);
}
