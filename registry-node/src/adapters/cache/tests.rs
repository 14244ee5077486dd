use futures_util::future::join_all;
use tokio::time::{advance, sleep};

use super::*;

const BYTES_MAX: usize = 1_000;
const KEY_BYTES: usize = 10;
const AGE_MAX: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Each value is its own size.
type Sizes = Cache<u32, usize>;

fn cache(entry_bytes_max: usize) -> Sizes {
    Cache::new(CacheLimits { bytes_max: BYTES_MAX, entry_bytes_max, age_max: AGE_MAX }, |value| *value)
}

/// Returns the cached value, or `value` if the request had to encode one.
async fn read(cache: &Sizes, key: u32, revision: u64, value: usize) -> usize {
    let encode = || async move { Ok(value) };
    cache.get_or_encode(&key, KEY_BYTES, revision, WAIT_MAX, encode).await.expect("the encoding succeeds")
}

/// Sends concurrent requests for one entry. Each encoding takes `duration`, and fails if its value is `None`.
async fn read_concurrently(duration: Duration, values: &[Option<usize>]) -> Vec<Option<usize>> {
    let cache = cache(BYTES_MAX);
    let request = |&value: &Option<usize>| {
        cache.get_or_encode(&1, KEY_BYTES, 1, WAIT_MAX, move || async move {
            sleep(duration).await;
            value.ok_or_else(|| Error::from(consensus::Error::NoLeader))
        })
    };
    join_all(values.iter().map(request)).await.into_iter().map(Result::ok).collect()
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_shared_until_a_newer_revision_replaces_it() {
    let cache = cache(500);
    assert_eq!([read(&cache, 1, 5, 90).await, read(&cache, 1, 5, 91).await], [90, 90]);
    assert_eq!(read(&cache, 1, 4, 200).await, 200);
    assert_eq!(cache.get(&1), Some((5, 90)));
    assert_eq!(cache.lock().bytes, 100);
    read(&cache, 1, 6, 40).await;
    cache.grow(&1, 5, 300);
    assert_eq!(cache.get(&1), Some((6, 40)));
    assert_eq!(cache.lock().bytes, 50);
}

#[tokio::test(start_paused = true)]
async fn the_size_is_bounded_and_entries_in_use_stay() {
    // Keys with empty values also fill the cache.
    for value in [0, 90] {
        let cache = cache(500);
        for key in 0..200 {
            read(&cache, key, 1, value).await;
            assert!(cache.get(&0).is_some() && cache.get(&key).is_some());
            let state = cache.lock();
            assert!(state.bytes <= BYTES_MAX);
            assert_eq!(state.bytes, state.entries.values().map(|entry| entry.bytes).sum::<usize>());
        }
        assert!(cache.get(&1).is_none());
        read(&cache, 500, 1, 600).await;
        assert!(cache.get(&500).is_none() && cache.get(&0).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn one_entry_may_fill_the_cache() {
    let cache = cache(BYTES_MAX);
    read(&cache, 1, 1, 400).await;
    read(&cache, 2, 1, 500).await;
    read(&cache, 2, 2, 500).await;
    assert_eq!(
        [cache.get(&1), cache.get(&2)],
        [Some((1, 400)), Some((2, 500))],
        "a replacement evicts nothing"
    );
    read(&cache, 2, 3, 991).await;
    assert_eq!(
        [cache.get(&1), cache.get(&2)],
        [Some((1, 400)), None],
        "an oversized value evicts only its key"
    );
    read(&cache, 2, 4, 990).await;
    assert_eq!([cache.get(&1), cache.get(&2)], [None, Some((4, 990))]);
}

#[tokio::test(start_paused = true)]
async fn an_old_entry_is_encoded_again() {
    let cache = cache(500);
    read(&cache, 1, 5, 90).await;
    advance(AGE_MAX / 2).await;
    assert_eq!(cache.get(&1), Some((5, 90)));
    advance(AGE_MAX / 2).await;
    assert_eq!(cache.get(&1), None);
    read(&cache, 1, 5, 40).await;
    assert_eq!(cache.get(&1), Some((5, 40)));
    assert_eq!(cache.lock().bytes, 50);
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_the_first_successful_encoding() {
    assert_eq!(read_concurrently(2 * WAIT_MAX, &[Some(1), Some(2)]).await, [Some(1), Some(1)]);
    assert_eq!(read_concurrently(WAIT_MAX / 2, &[None, Some(2), Some(3)]).await, [None, Some(2), Some(2)]);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_failing_encodings_is_bounded() {
    assert_eq!(read_concurrently(WAIT_MAX, &[None, Some(2)]).await, [None, None]);
}
