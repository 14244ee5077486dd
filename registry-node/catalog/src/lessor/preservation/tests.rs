use super::*;

const TTL: Duration = Duration::from_secs(90);

fn id(number: u64) -> InstanceId {
    InstanceId::new(number.to_string()).expect("valid")
}

/// Runs `total` Eureka instances and one native instance for `seconds`. Those below `silent` and the native one send no
/// heartbeats, and the others one every 30 s. Returns the lessor and the time.
fn run(total: u64, silent: u64, seconds: u64) -> (Lessor, Instant) {
    let (mut lessor, start) = (Lessor::new(), Instant::now());
    let at = |second| start + Duration::from_secs(second);
    for number in 0..total {
        lessor.grant(id(number), 1, TTL, at(number % 30));
        lessor.mark_eureka(&id(number));
    }
    lessor.grant(id(total), 1, TTL, start);
    for second in 30..=seconds {
        for number in (silent..total).filter(|number| number % 30 == second % 30) {
            lessor.renew(&id(number), None, at(second));
        }
        for (id, reg_rev) in lessor.take_overdue(at(second), 100) {
            lessor.revoke(&id, reg_rev);
        }
    }
    (lessor, at(seconds))
}

#[test]
fn only_a_large_share_of_silent_eureka_instances_is_preserved() {
    for (total, silent, seconds, left) in [
        (10, 10, 7_200, 10),
        (2, 2, 7_200, 2),
        (1, 1, 200, 0),
        (10, 2, 200, 8),
        (10, 3, 900, 10),
        (10, 3, 1_100, 7),
        (30, 4, 200, 26),
    ] {
        assert_eq!(run(total, silent, seconds).0.len(), left, "{silent} of {total} for {seconds} s");
    }
}

#[test]
fn heartbeats_or_an_operator_end_the_preservation() {
    let (mut lessor, now) = run(10, 10, 200);
    (1..10)
        .for_each(|number| assert_eq!(lessor.renew(&id(number), None, now), crate::lessor::Renewal::Renewed));
    assert_eq!(lessor.take_overdue(now + REVIEW_INTERVAL, 100), [(id(0), 1)]);

    let (mut lessor, now) = run(10, 10, 200);
    assert_eq!(lessor.preserved(), 10);
    lessor.override_brake();
    assert_eq!((lessor.take_overdue(now, 100).len(), lessor.preserved()), (10, 0));
}

#[test]
fn dead_eureka_instances_expire_while_native_heartbeats_arrive() {
    let (mut lessor, start) = run(10, 10, 200);
    lessor.grant(id(11), 1, TTL, start);
    let expired_after = (1..2_000).map(Duration::from_secs).find(|&elapsed| {
        lessor.renew(&id(11), None, start + elapsed);
        !lessor.take_overdue(start + elapsed, 100).is_empty()
    });
    assert_eq!(expired_after, Some(PRESERVATION_MAX));
}
