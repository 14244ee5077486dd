use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

/// With 10,000 endpoints the text exceeds 10 MB.
#[tokio::test(start_paused = true)]
async fn scrapes_within_a_second_share_one_rendering() {
    let times = AtomicUsize::new(0);
    let exposition = Exposition::new(move || format!("made {}", times.fetch_add(1, Ordering::Relaxed)));
    // A cancelled scrape still fills the cache for the next ones.
    tokio::select! {
        biased;
        _ = exposition.text() => {}
        () = std::future::ready(()) => {}
    }
    let (one, other) = tokio::join!(exposition.text(), exposition.text());
    assert_eq!((&one, one.as_ptr()), (&Bytes::from("made 0"), other.as_ptr()));
    tokio::time::advance(CACHE_TTL * 2).await;
    assert_eq!(exposition.text().await, "made 1");
}
