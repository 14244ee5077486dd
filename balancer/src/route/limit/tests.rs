use governor::clock::FakeRelativeClock;

use super::*;

fn limiter(requests: u32, burst: u32, by: RateLimitKey) -> (Limiter<FakeRelativeClock>, FakeRelativeClock) {
    let clock = FakeRelativeClock::default();
    let number = |n| NonZeroU32::new(n).expect("not 0");
    let limit =
        RateLimit { requests: number(requests), per: Duration::from_secs(1), burst: number(burst), by };
    (Limiter::with_clock(limit, clock.clone(), 100).expect("the rate is representable"), clock)
}

#[test]
fn a_burst_is_allowed_and_then_the_rate() {
    let (limiter, clock) = limiter(10, 3, RateLimitKey::Route);
    let mut taken = 0;
    for _ in 0..40 {
        taken += (0..5).filter(|n| limiter.take(&format!("10.0.0.{n}"), None).is_ok()).count();
        clock.advance(Duration::from_millis(50));
    }
    // Two seconds at 10 per second, plus the initial burst.
    assert!((22..=23).contains(&taken), "{taken}");
    while limiter.take("", None).is_ok() {}
    let wait = limiter.take("", None).expect_err("the bucket is empty");
    assert!(wait > Duration::ZERO && wait <= Duration::from_millis(100), "{wait:?}");
}

#[test]
fn clients_are_keyed_by_address_or_ipv6_network() {
    let (limiter, _clock) = limiter(1, 1, RateLimitKey::Client);
    assert!(limiter.take("10.0.0.1", None).is_ok());
    assert!(limiter.take("10.0.0.1", None).is_err());
    assert!(limiter.take("10.0.0.2", None).is_ok());
    assert!(limiter.take("2001:db8::1", None).is_ok());
    assert!(limiter.take("2001:db8::2", None).is_err());
    assert!(limiter.take("2001:db8:0:1::2", None).is_ok());
}

#[test]
fn header_key_falls_back_to_client_address() {
    let (limiter, _clock) = limiter(1, 1, RateLimitKey::Field("x-api-key".into()));
    assert!(limiter.take("10.0.0.1", Some(b"a")).is_ok());
    assert!(limiter.take("10.0.0.2", Some(b"a")).is_err());
    assert!(limiter.take("10.0.0.1", Some(b"b")).is_ok());
    assert!(limiter.take("10.0.0.1", None).is_ok());
    assert!(limiter.take("10.0.0.1", None).is_err());
}

#[test]
fn memory_is_bounded_and_reclaimed() {
    let (limiter, clock) = limiter(1, 1, RateLimitKey::Client);
    let keys = |from: u32, n: u32| {
        let take = |i| limiter.take(&std::net::Ipv4Addr::from_bits(i).to_string(), None).is_ok();
        (from..from + n).filter(|i| take(*i)).count()
    };
    assert_eq!(keys(0, 100), 100);
    let overflow = keys(1000, 100_000);
    assert!(overflow <= OVERFLOW_BUCKETS as usize, "{overflow} requests of new clients were allowed");
    assert!(limiter.counts.len() <= 100 + OVERFLOW_BUCKETS as usize, "{limiter:?}");
    // After an idle time all buckets are full, so all keys can be evicted.
    clock.advance(Duration::from_secs(10));
    assert_eq!(keys(0, 90), 90);
    assert!(limiter.counts.len() <= 100, "{limiter:?}");
}

#[test]
fn known_clients_keep_their_buckets_when_table_is_full() {
    let (limiter, clock) = limiter(1, 3, RateLimitKey::Client);
    let take = |i: u32| limiter.take(&std::net::Ipv4Addr::from_bits(i).to_string(), None).is_ok();
    assert!((0..100).all(take) && (0..100).all(take));
    let newcomers = (1000..50_000).filter(|i| take(*i)).count();
    assert!(newcomers <= 3 * OVERFLOW_BUCKETS as usize, "{newcomers} requests of new clients were allowed");
    assert!((0..100).all(take), "each known client has one request left");
    assert!(!(0..100).any(take), "known clients have used up their buckets");
    // Idle clients are evicted, and start again with a full bucket.
    clock.advance(Duration::from_secs(10));
    assert!((2000..2100).all(take) && (2000..2100).all(take));
}

#[test]
fn unrepresentable_rate_is_rejected() {
    let number = |n| NonZeroU32::new(n).expect("not 0");
    let limit = RateLimit {
        requests: number(1000),
        per: Duration::from_nanos(10),
        burst: number(1),
        by: RateLimitKey::Route,
    };
    assert!(Limiter::new(limit).is_none());
}
