use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn listed(timer: &Timer, length_s: u32, remaining_s: Option<u32>) -> Listed {
    Listed {
        timer: timer.clone(),
        length: length_s * SECOND,
        is_native: true,
        remaining: remaining_s.map(|it| it * SECOND),
    }
}

#[test]
fn renewals_and_stalls_extend_a_session_until_it_expires() {
    let (start, session) = (Instant::now(), Timer::Session("a".into()));
    let timers = || vec![listed(&session, 10, None), listed(&Timer::Wait(1), 15, None)];
    let mut deadlines = Deadlines::default();
    deadlines.sync(timers(), false, start);
    assert_eq!(deadlines.renew(session.clone(), 10 * SECOND, true, start + 5 * SECOND), Some(Record::None));
    deadlines.sync(timers(), false, start + 9 * SECOND);
    deadlines.tick(start + 16 * SECOND, 2 * SECOND);
    assert!(deadlines.expired().eq([&Timer::Wait(1)]));
    deadlines.tick(start + 17 * SECOND, Duration::ZERO);
    assert_eq!(deadlines.renew(session, 10 * SECOND, true, start + 17 * SECOND), None);
    deadlines.sync(Vec::new(), false, start);
    assert_eq!(deadlines.expired().count(), 0);
}

#[test]
fn records_start_when_a_session_is_overdue_and_become_rarer() {
    let (start, session, delay) =
        (Instant::now(), Timer::Session("a".into()), Timer::Delay { revision: 1, ms: 1 });
    for (timer, are_inherited, expected) in [
        (&session, false, &[18, 15, 11, 6][..]),
        (&session, true, &[29, 28, 27, 26, 25, 23, 21, 18, 15, 11, 6]),
        (&delay, false, &[29, 28, 27, 26, 25, 23, 21, 18, 15, 11, 6]),
    ] {
        let mut deadlines = Deadlines::default();
        deadlines.sync(vec![listed(timer, 30, None)], are_inherited, start);
        let records = (0..30).flat_map(|second| deadlines.take_due(1, start + second * SECOND));
        assert_eq!(Vec::from_iter(records.map(|due| due.remaining.as_secs())), expected);
    }
}

#[test]
fn renewal_needs_a_removal_unless_the_record_was_refused() {
    let (start, [old, new]) = (Instant::now(), ["a", "b"].map(|id| Timer::Session(id.into())));
    let (mut deadlines, now) = (Deadlines::default(), start + SECOND);
    deadlines.sync(vec![listed(&old, 30, Some(5)), listed(&new, 30, None)], true, start);
    let records = deadlines.take_due(9, now);
    assert_eq!(Vec::from_iter(records.iter().map(|due| due.remaining.as_secs())), [4, 29]);
    assert_eq!(deadlines.renew(new.clone(), 30 * SECOND, true, now), Some(Record::Outdated));
    assert_eq!(deadlines.outdated_with(&old, 9), [old.clone(), new.clone()]);
    deadlines.refused(&records);
    assert_eq!(deadlines.outdated_with(&new, 9), []);
    assert_eq!(deadlines.renew(old.clone(), 30 * SECOND, true, now), Some(Record::Outdated));
    deadlines.removed(&old);
    assert_eq!(deadlines.renew(old, 30 * SECOND, true, now), Some(Record::None));
}
