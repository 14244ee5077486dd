use tokio::time::sleep;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn lease_ends_before_the_ttl_after_the_last_renewal_was_sent() {
    let start = Instant::now();
    let lease = Lease::new(10 * SECOND, start);
    sleep(6 * SECOND).await;
    lease.renew(start + 2 * SECOND);
    lease.running_out(3 * SECOND).await;
    assert_eq!((start.elapsed().as_secs(), lease.is_valid()), (8, true));
    assert_eq!(lease.running_out(Duration::ZERO).await.code(), Code::LeaseLost);
    assert_eq!((start.elapsed().as_secs(), lease.is_valid()), (11, false));

    lease.renew(start + 10 * SECOND);
    assert!(!lease.is_valid(), "a late response revived the lease");
}

#[tokio::test(start_paused = true)]
async fn old_lease_is_fresh_only_after_a_renewal() {
    let (renewed, silent) =
        (Lease::new(10 * SECOND, Instant::now()), Lease::new(10 * SECOND, Instant::now()));
    sleep(6 * SECOND).await;
    let renew = async {
        sleep(SECOND).await;
        renewed.renew(Instant::now());
    };
    let (renewed, silent, ()) = tokio::join!(renewed.fresh(), silent.fresh(), renew);
    assert!(renewed.is_ok() && silent.is_err());
}
