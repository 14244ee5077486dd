use self::model::Contender::{Adaptive, LeastConnections, PeakEwma, RoundRobin};
use self::model::{Fault, Scene, run};
use super::vitals::{MILLISECOND, SECOND};
use super::*;

mod model;

const SEEDS: u64 = 2;

fn scene(fault: Fault) -> Scene {
    Scene { fault, backends: 5, workers: 2, rate: 40.0, post_share: 0.2, measures_recovery: false }
}

/// Adds small and quiet services, and one without safe requests.
fn variants(fault: Fault) -> [Scene; 4] {
    let usual = scene(fault);
    let quiet = Scene { rate: 4.0, ..usual };
    [
        usual,
        Scene { post_share: 1.0, ..usual },
        Scene { backends: 2, ..quiet },
        Scene { backends: 3, ..quiet },
    ]
}

#[test]
fn latency_is_close_to_that_of_the_best_other_strategy() {
    for fault in [Fault::None, Fault::Slow, Fault::Pauses, Fault::Costly(0.05)] {
        let [own, others @ ..] =
            [Adaptive, LeastConnections, PeakEwma, RoundRobin].map(|it| run(scene(fault), it, SEEDS));
        for other in &others {
            assert!(own.percentile_ms(95) <= 1.25 * other.percentile_ms(95), "{fault:?}");
        }
        assert!(fault != Fault::Slow || own.percentile_ms(99) <= others[0].percentile_ms(99) / 4.0);
    }
}

#[test]
fn broken_endpoint_is_ejected_and_fails_few_requests() {
    for scene in [Fault::Fails(1.0), Fault::Hangs].into_iter().flat_map(variants) {
        let totals = run(scene, Adaptive, SEEDS);
        let [posts, gets] = totals.failed_percent();
        // Finding it takes the same number of requests at any rate, so an ejection can take over a minute.
        let scale = if scene.rate < 40.0 { 4.0 } else { 1.0 };
        assert!(
            posts <= 2.0 * scale && gets <= 0.3 * scale && (totals.ejections > 0 || scale > 1.0),
            "{scene:?}: {posts} {gets}"
        );
    }
}

#[test]
fn partly_broken_endpoint_is_avoided() {
    for fault in [Fault::Fails(0.3), Fault::FailsPosts] {
        let [own, plain] = [Adaptive, RoundRobin].map(|it| run(scene(fault), it, SEEDS).failed_percent());
        assert!(own[0] < plain[0] / 2.0 && own[1] == 0.0, "{fault:?}: {own:?} {plain:?}");
    }
}

#[test]
fn endpoint_that_refuses_alone_is_avoided() {
    let totals = run(scene(Fault::Refuses), Adaptive, SEEDS);
    assert!(totals.failed_percent().iter().all(|percent| *percent < 1.5), "{:?}", totals.failed_percent());
    assert_eq!((totals.ejections, totals.repeated_share()), (0, 0.0));
}

#[test]
fn request_that_blocks_a_single_thread_runs_once_and_at_most_two_queued_ones_twice() {
    for (backends, rate) in [(2, 5.0), (5, 12.0)] {
        let scene = Scene { backends, workers: 1, rate, ..scene(Fault::Reports(0.02)) };
        let [own, plain] = [Adaptive, LeastConnections].map(|it| run(scene, it, 10));
        // Until one has ended, a blocked endpoint looks hung, so a report that is queued behind the first can leave.
        assert!(
            own.repeated_reports[0] == 0 && own.repeated_reports[1] <= 2,
            "{scene:?}: {:?}",
            own.repeated_reports
        );
        let [own, plain] = [own, plain].map(|it| it.percentile_ms(95));
        assert!(own <= 1.1 * plain, "{scene:?}: {own} {plain}");
    }
}

#[test]
fn cold_endpoint_warms_up() {
    // The higher rate saturates the other two endpoints, so single runs differ widely.
    for rate in [10.0, 40.0] {
        let totals = run(Scene { backends: 3, rate, ..scene(Fault::Cold) }, Adaptive, 10);
        assert!(totals.share_of_first() * 3.0 > 0.8, "{rate}: {}", totals.share_of_first());
    }
}

#[test]
fn endpoint_that_is_slow_from_its_start_gets_no_more_than_under_least_connections() {
    for (backends, rate) in [(3, 10.0), (3, 24.0), (5, 40.0)] {
        let scene = Scene { backends, rate, ..scene(Fault::SlowFromStart) };
        let [own, plain] = [Adaptive, LeastConnections].map(|it| run(scene, it, 10).share_of_first());
        assert!(own <= plain, "{scene:?}: {own} {plain}");
    }
}

#[test]
fn trouble_that_all_endpoints_share_ejects_none() {
    let errors = [Fault::BadUrl(1.0), Fault::BadUrl(0.2), Fault::PeriodicBadUrl];
    let waits =
        [Fault::HangingUrl(1.0), Fault::HangingUrl(0.2), Fault::LongPolls(0.1), Fault::LongPolls(0.9)];
    for scene in errors.into_iter().chain(waits).flat_map(variants) {
        let totals = run(scene, Adaptive, SEEDS);
        assert_eq!(totals.ejections, 0, "{scene:?}");
        assert!(totals.share_of_first() * scene.backends as f64 > 0.6, "{scene:?}");
        assert!(errors.contains(&scene.fault) || totals.repeated_share() < 0.05, "{scene:?}");
    }
}

#[test]
fn recovered_endpoint_regains_its_share() {
    for scene in [Fault::Slow, Fault::Fails(1.0), Fault::Hangs].into_iter().flat_map(variants) {
        let totals = run(Scene { measures_recovery: true, ..scene }, Adaptive, 1);
        assert!(totals.share_of_first() * scene.backends as f64 > 0.8, "{scene:?}");
    }
}

/// Sends `count` requests one after another, and returns how many each endpoint got. An endpoint is its weight, its status
/// and its response time in milliseconds.
fn spread<const N: usize>(
    endpoints: [(u32, u16, u64); N],
    count: usize,
) -> ([usize; N], [Option<String>; N]) {
    let vitals = endpoints.map(|_| Vitals::default());
    let schedule: Vec<usize> = (0..N).flat_map(|at| vec![at; endpoints[at].0 as usize]).collect();
    let (mut counts, mut now) = ([0; N], SECOND);
    for turn in 0..count {
        let candidate =
            |at: usize| Candidate { vitals: &vitals[at], weight: endpoints[at].0, is_available: true };
        let request = Request { is_safe: true, opens_stream: false, is_retry: false, lot: u16::MAX, now };
        let at =
            choose(N, candidate, [turn, turn / 3].map(|it| schedule[it % schedule.len()]), request).unwrap();
        let observation = vitals[at].begin(true, now);
        now += endpoints[at].2 * MILLISECOND;
        observation.respond(&vitals[at], endpoints[at].1, now);
        counts[at] += 1;
    }
    let baseline = Baseline::of(&vitals.each_ref(), now);
    (counts, vitals.each_ref().map(|it| baseline.describe(it, now)))
}

#[test]
fn similar_endpoints_take_turns_by_weight() {
    assert_eq!(spread([(1, 200, 20), (9, 200, 30)], 100), ([10, 90], [None, None]));
    let [first, second] = spread([(1, 404, 100), (1, 404, 1)], 100).0;
    assert!(first.abs_diff(second) <= 10, "refusals that all share change nothing: {first} {second}");
}

#[test]
fn reasons_have_the_figures() {
    let (_, [good, _, slow, failing, refusing]) =
        spread([(1, 200, 33), (1, 200, 33), (1, 200, 330), (1, 500, 1), (1, 429, 1)], 400);
    assert!(
        refusing.unwrap().ends_with("requests were refused, the last with 429, against 0 of 58 elsewhere")
    );
    assert_eq!(good, None);
    assert_eq!(slow.unwrap(), "gets less traffic: responds in 328 ms, against 33 ms elsewhere");
    assert!(failing.unwrap().ends_with("requests failed or got no response, against 0 of 58 elsewhere"));
}

#[test]
fn choice_reads_a_few_endpoints_of_a_large_pool() {
    let (busy, reads) = (Vitals::default(), std::cell::Cell::new(0));
    busy.begin(true, SECOND);
    let candidate = |_| {
        reads.set(reads.get() + 1);
        Candidate { vitals: &busy, weight: 1, is_available: true }
    };
    let request = Request { is_safe: true, opens_stream: false, is_retry: false, lot: u16::MAX, now: SECOND };
    assert_eq!(choose(5_000, candidate, [7, 4_998], request).ok(), Some(7));
    assert!(reads.get() < 10);
}

#[test]
fn head_of_a_call_does_not_end_a_rest() {
    let (good, bad) = (Vitals::default(), Vitals::default());
    for _ in 0..20 {
        good.begin(false, SECOND).respond(&good, 200, SECOND);
        bad.begin(false, SECOND).respond(&bad, 500, SECOND);
    }
    let now = 40 * SECOND;
    let standing = || {
        Baseline::of(&[&good, &bad], now).standing(
            &bad,
            Request { is_safe: false, opens_stream: false, is_retry: false, lot: u16::MAX, now },
        )
    };
    assert_eq!(standing(), Standing::Normal);
    let trial = bad.begin(false, now);
    trial.open_body(&bad, now);
    assert_eq!(standing(), Standing::Resting);
    trial.confirm(&bad);
    assert_eq!(standing(), Standing::Normal);
}
