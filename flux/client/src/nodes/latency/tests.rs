use tokio::time::{advance, sleep};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn estimate_follows_the_responses() {
    let latency = Latency::default();
    for (elapsed_ms, held_ms, expected_ms) in [
        (200, 0, 0),
        // A long poll says nothing about a node unless it takes longer than its wait, or less than the estimate.
        (2_100, 2_000, 0),
        (5_000, 2_000, 3_000),
        (3_500, 50_000, 3_000),
        (2_000, 50_000, 2_000),
        (60_000, 0, 5_000),
        (1, 0, 1_250),
        (1, 0, 320),
        (1, 0, 0),
    ] {
        latency.record(Duration::from_millis(elapsed_ms), Duration::from_millis(held_ms));
        assert_eq!(latency.estimate().as_millis(), expected_ms, "after {elapsed_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn estimate_is_forgotten_unless_it_is_confirmed() {
    let latency = Latency::default();
    latency.raise(3 * SECOND);
    for (least, expected) in
        [(2 * SECOND, 3 * SECOND), (SECOND, 3 * SECOND), (Duration::ZERO, Duration::ZERO)]
    {
        advance(ESTIMATE_LIFETIME * 2 / 3).await;
        latency.raise(least);
        assert_eq!(latency.estimate(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_response_lengthens_a_wait() {
    for (responds, expected) in [(false, 5 * SECOND), (true, 23 * SECOND)] {
        let (latency, began) = (Latency::default(), Instant::now());
        let work = async {
            sleep(3 * SECOND).await;
            if responds {
                latency.raise(began.elapsed());
            }
            std::future::pending::<()>().await;
        };
        assert_eq!(until(|| began + 5 * SECOND + latency.allowance(), work).await, None);
        assert_eq!(began.elapsed(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn one_stall_does_not_delay_a_failover() {
    let (latency, usual, stall) = (Latency::default(), 2 * SECOND, 4 * SECOND);
    // Several calls wait for the same stall.
    for _ in 0..3 {
        latency.record(stall, Duration::ZERO);
    }
    assert_eq!((latency.timeout(usual), latency.idle_timeout()), (usual, 5 * SECOND));
    advance(stall).await;
    latency.record(stall, Duration::ZERO);
    assert_eq!((latency.timeout(usual), latency.idle_timeout()), (2 * stall, 17 * SECOND));
}
