use super::*;

fn add(outbox: &mut Outbox, id: &str, attempts: u64, now: Instant) {
    let mut counts = AttemptCounts::default();
    (0..attempts).for_each(|_| counts.attempt(RequestKind::Safe, Some(Duration::from_millis(3))));
    outbox.add(AttemptTarget { service: "web".into(), version: "v1".into(), id: id.into() }, &counts, now);
}

fn attempts(batch: &wire::TrafficBatch) -> u64 {
    batch.samples.iter().map(|sample| sample.safe.unwrap().attempts).sum()
}

#[test]
fn every_count_arrives_once_although_requests_and_responses_are_lost() {
    let (mut rng, now) = (fastrand::Rng::with_seed(1), Instant::now());
    let (mut outbox, mut sent, mut received, mut last_number) = (Outbox::default(), 0, 0, 0);
    for round in 0..2_000 {
        if round < 1_900 {
            let count = rng.u64(1..5);
            add(&mut outbox, &format!("web-{}", rng.u8(..4)), count, now);
            sent += count;
        }
        let Some(batch) = outbox.batch(now).filter(|_| rng.bool()) else { continue };
        if batch.number > last_number {
            (last_number, received) = (batch.number, received + attempts(&batch));
        }
        if rng.bool() {
            outbox.finish();
        }
    }
    assert_eq!((received, outbox.batch(now)), (sent, None));
}

#[test]
fn a_backlog_is_split_and_old_counts_are_dropped() {
    let (mut outbox, start) = (Outbox::default(), Instant::now());
    (0..2_500).for_each(|n| add(&mut outbox, &n.to_string(), 1, start));
    assert_eq!(attempts(&outbox.batch(start).unwrap()), 1_000);
    assert_eq!(outbox.batch(start + Duration::from_secs(2)).unwrap().age_ms, 2_000);
    add(&mut outbox, "recent", 7, start + AGE_MAX);
    let batch = outbox.batch(start + AGE_MAX + Duration::from_secs(1)).unwrap();
    assert_eq!((batch.number, attempts(&batch)), (2, 7));
}

#[test]
fn a_late_failure_never_exceeds_the_attempts() {
    let mut counts = AttemptCounts::default();
    counts.failure(RequestKind::Other);
    let target = AttemptTarget { service: "web".into(), version: "".into(), id: "a".into() };
    let other = sample(&target, counts).other.unwrap();
    assert_eq!((other.attempts, other.failures), (1, 1));
}
