//! Waits for the end of a program's [`Grace`].

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::settings::grace::Grace;
use crate::system::processes::{DiskUse, Process};

/// The pause between two looks at what a program has written.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until a program that has just got the stop signal must be killed, and returns the time that it had.
/// `hurry` ends the wait at [`Grace::shortest`]. `processes` returns those of the program that this user can see.
pub(crate) async fn run_out(
    grace: Grace,
    hurry: &CancellationToken,
    processes: impl AsyncFn() -> Vec<Process>,
) -> Duration {
    let began = Instant::now();
    let is_idle = async {
        match grace {
            Grace::Save => end_of_writing(grace.shortest(), processes).await,
            Grace::Fixed(_) | Grace::Job => std::future::pending().await,
        }
    };
    let is_hurried = async {
        hurry.cancelled().await;
        sleep_until(began + grace.shortest()).await;
    };
    tokio::select! {
        biased;
        () = sleep(grace.longest()) => return grace.longest(),
        () = is_idle => {}
        () = is_hurried => {}
    }
    Duration::from_secs(began.elapsed().as_secs())
}

/// Waits until the processes have written nothing for `quiet`. A program that cannot be observed counts as writing.
async fn end_of_writing(quiet: Duration, processes: impl AsyncFn() -> Vec<Process>) {
    let mut last_write = Instant::now();
    let mut last = DiskUse::of(&processes().await);
    while last_write.elapsed() < quiet {
        sleep(POLL_INTERVAL).await;
        let now = DiskUse::of(&processes().await);
        if now != last || !matches!(now, DiskUse::Written(_)) {
            last_write = Instant::now();
        }
        last = now;
    }
}
