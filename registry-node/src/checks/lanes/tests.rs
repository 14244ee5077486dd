use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use tokio::time::sleep;

use super::*;

/// The clock is simulated, so the times are exact.
#[tokio::test(start_paused = true)]
async fn silent_hosts_do_not_delay_other_checks() {
    let (lanes, results) = (Arc::new(Lanes::new()), Arc::new(AtomicUsize::new(0)));
    for _ in 0..2_500 {
        let (lanes, results) = (lanes.clone(), results.clone());
        tokio::spawn(async move {
            let mut lane = Lane::default();
            for _ in 0..2 {
                lanes.run(&mut lane, || sleep(Duration::from_secs(10))).await;
                results.fetch_add(1, Relaxed);
            }
        });
    }
    let delay = async |lane: &mut Lane, takes_ms| {
        let (started, takes) = (Instant::now(), Duration::from_millis(takes_ms));
        lanes.run(lane, || sleep(takes)).await;
        started.elapsed() - takes
    };
    // All checks start together after an election, and the silent ones are not yet known.
    sleep(Duration::from_millis(1)).await;
    let mut quick = Lane::default();
    assert!(delay(&mut quick, 10).await < Duration::from_secs(4));
    assert_eq!(delay(&mut quick, 10).await, Duration::ZERO);
    sleep(Duration::from_secs(45)).await;
    assert_eq!(delay(&mut Lane::default(), 900).await, Duration::ZERO);

    sleep(Duration::from_secs(200)).await;
    assert_eq!(results.load(Relaxed), 5_000, "a silent host gets its results too");
}
