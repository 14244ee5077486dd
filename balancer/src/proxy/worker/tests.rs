use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// With ten thousand endpoints it has more than ten megabytes.
#[tokio::test(start_paused = true)]
async fn whoever_scrapes_within_a_second_shares_one_text() {
    let times = AtomicUsize::new(0);
    let exposition = Exposition::new(move || format!("made {}", times.fetch_add(1, Ordering::Relaxed)));
    // One that leaves at once has it made for those who come next.
    tokio::select! {
        biased;
        _ = exposition.text() => {}
        () = std::future::ready(()) => {}
    }
    let (one, other) = tokio::join!(exposition.text(), exposition.text());
    assert_eq!((&one, one.as_ptr()), (&Bytes::from("made 0"), other.as_ptr()));
    tokio::time::advance(SCRAPE_FRESH * 2).await;
    assert_eq!(exposition.text().await, "made 1");
}
