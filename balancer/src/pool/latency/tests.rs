use super::*;

fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

fn read(latency: &Latency, now_ms: u32) -> f32 {
    latency.read(now_ms).expect("a sample was observed") / 1000.0
}

#[test]
fn average_rises_immediately_and_decays_slowly() {
    let latency = Latency::default();
    assert_eq!(latency.read(5), None);
    latency.observe(ms(10), 0);
    latency.observe(ms(200), 1);
    assert!((read(&latency, 1) - 200.0).abs() < 0.1);
    latency.observe(ms(10), 1001);
    assert!((170.0..185.0).contains(&read(&latency, 1001)), "{}", read(&latency, 1001));
    (2..100).for_each(|second| latency.observe(ms(10), second * 1000));
    assert!((10.0..11.0).contains(&read(&latency, 99_000)));
}

#[test]
fn average_decays_without_samples() {
    let latency = Latency::default();
    latency.observe(ms(1000), 0);
    assert!((360.0..375.0).contains(&read(&latency, 10_000)));
    assert!(read(&latency, 60_000) < 3.0);
}

#[test]
fn relative_latencies_keep_their_ratio() {
    let observed = |took, at| {
        let latency = Latency::default();
        latency.observe(ms(took), at);
        latency
    };
    let (old, new) = (observed(1000, 0), observed(100, 20_000));
    let ratio = |(a, b): (Option<f32>, Option<f32>)| a.expect("observed") / b.expect("observed");
    let alone = read(&old, 25_000) / read(&new, 25_000);
    assert!((ratio(old.relative_to(&new, 25_000)) / alone - 1.0).abs() < 1e-3);
    assert!((ratio(new.relative_to(&old, 25_000)) * alone - 1.0).abs() < 1e-3);
    let day_later = observed(1, 86_400_000);
    assert!(
        ratio(old.relative_to(&day_later, 86_400_000)) < 1.0
            && ratio(day_later.relative_to(&old, 86_400_000)) > 1.0
    );
    assert_eq!(Latency::default().relative_to(&new, 20_000), (None, Some(100_000.0)));
}

#[test]
fn fast_failures_raise_average_up_to_cap() {
    let latency = Latency::default();
    latency.observe(ms(5), 0);
    let mut before = read(&latency, 0);
    for _ in 0..4 {
        latency.observe_failure(Duration::from_micros(50), 1);
        assert!(read(&latency, 1) >= before * 3.9, "{before} then {}", read(&latency, 1));
        before = read(&latency, 1);
    }
    (0..100).for_each(|_| latency.observe_failure(ms(0), 2));
    assert!((read(&latency, 2) - 10_000.0).abs() < 1.0);
    let fresh = Latency::default();
    fresh.observe_failure(Duration::ZERO, 0);
    assert!((read(&fresh, 0) - 10.0).abs() < 0.1);
}

#[test]
fn abandoned_attempt_counts_only_if_slow() {
    let latency = Latency::default();
    latency.observe(ms(100), 0);
    let before = read(&latency, 10_000);
    latency.observe_abandoned(ms(5), 10_000);
    assert_eq!(read(&latency, 10_000), before);
    latency.observe_abandoned(ms(3000), 10_000);
    assert!((read(&latency, 10_000) - 3000.0).abs() < 1.0);
    for (took, known) in [(3000, 3000.0), (1, 10.0)] {
        let fresh = Latency::default();
        fresh.observe_abandoned(ms(took), 0);
        assert!((read(&fresh, 0) - known).abs() < 1.0);
    }
}

#[test]
fn clock_wrap_and_skew_are_tolerated() {
    let latency = Latency::default();
    latency.observe(ms(100), u32::MAX - 10);
    assert!((99.0..=100.1).contains(&read(&latency, 5)));
    latency.observe(ms(100), 1000);
    assert!((99.0..=100.1).contains(&read(&latency, 990)));
}
