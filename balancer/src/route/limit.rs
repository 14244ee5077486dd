//! Rate limits per route, client or header value. Uses the generic cell rate algorithm (GCRA): a bucket of `burst`
//! requests refills at a constant rate.
//!
//! All workers share the same buckets. `KEYS_MAX` bounds their memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use governor::clock::{Clock, DefaultClock, Reference};
use governor::middleware::NoOpMiddleware;
use governor::nanos::Nanos;
use governor::state::StateStore;
use governor::state::keyed::ShrinkableKeyedStateStore;
use governor::{Quota, RateLimiter};

pub use flux_routes::spec::RateLimitKey;

#[cfg(test)]
mod tests;

/// Maximum keys with their own bucket, at about 100 bytes each. At this limit, keys whose bucket is full are evicted.
/// The remaining keys keep their buckets, and new keys share [`OVERFLOW_BUCKETS`]. A client with a million addresses
/// therefore gains neither a million quotas nor more memory, and cannot affect existing clients.
const KEYS_MAX: usize = 65_536;

/// The number of buckets that keys share while the table is full.
const OVERFLOW_BUCKETS: u64 = 1024;

/// Minimum time between evictions, each of which scans the whole table.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// The parameters of a rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// The number of requests allowed in each period.
    pub requests: NonZeroU32,
    /// The length of the period.
    pub per: Duration,
    /// The number of requests allowed at once after an idle time.
    pub burst: NonZeroU32,
    /// Determines which requests share a bucket.
    pub by: RateLimitKey,
}

/// Formats the limit for `/v1/explain`.
impl std::fmt::Display for RateLimit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let per = humantime::format_duration(self.per);
        write!(f, "{} requests in {per}, burst {}, ", self.requests, self.burst)?;
        match &self.by {
            RateLimitKey::Route => write!(f, "for all clients together"),
            RateLimitKey::Client => write!(f, "from each client"),
            RateLimitKey::Field(name) => write!(f, "with the same {name}"),
        }
    }
}

impl RateLimit {
    /// Returns `None` if the rate exceeds one request per nanosecond or is too low to represent.
    fn quota(&self) -> Option<Quota> {
        Some(Quota::with_period(self.per / self.requests.get())?.allow_burst(self.burst))
    }
}

/// The buckets of one rate limit.
pub struct Limiter<C: Clock + Clone = DefaultClock> {
    /// The limit that is enforced.
    pub limit: RateLimit,
    counts: RateLimiter<u64, Buckets, C, NoOpMiddleware<C::Instant>>,
    hasher: RandomState,
    clock: C,
    began: C::Instant,
    evicted_at: AtomicU64,
    keys_max: usize,
}

impl Limiter {
    /// Creates a limiter with full buckets. Returns `None` if the rate cannot be represented.
    pub fn new(limit: RateLimit) -> Option<Limiter> {
        Limiter::with_clock(limit, DefaultClock::default(), KEYS_MAX)
    }
}

impl<C: Clock + Clone> Limiter<C> {
    fn with_clock(limit: RateLimit, clock: C, keys_max: usize) -> Option<Limiter<C>> {
        let buckets = Buckets { keys_max, all: Mutex::default() };
        let counts = RateLimiter::new(limit.quota()?, buckets, clock.clone());
        let (began, hasher, evicted_at) = (clock.now(), RandomState::new(), AtomicU64::new(0));
        Some(Limiter { limit, counts, hasher, clock, began, evicted_at, keys_max })
    }

    /// Counts a request from `client`, where `value` is the value of the key header. If the limit is exceeded, the
    /// request is not counted, and the error is the time until one is allowed.
    pub fn take(&self, client: &str, value: Option<&[u8]>) -> Result<(), Duration> {
        let key = match (&self.limit.by, value) {
            (RateLimitKey::Route, _) => 0,
            (RateLimitKey::Field(_), Some(value)) => self.hasher.hash_one(value),
            (RateLimitKey::Client | RateLimitKey::Field(_), _) => self.hasher.hash_one(network(client)),
        };
        self.evict_if_full();
        self.counts.check_key(&key).map_err(|until| until.wait_time_from(self.clock.now()))
    }

    fn evict_if_full(&self) {
        if self.counts.len() < self.keys_max {
            return;
        }
        let now = self.clock.now().duration_since(self.began).as_u64();
        let before = self.evicted_at.load(Ordering::Relaxed);
        let is_due = before == 0 || now.saturating_sub(before) >= EVICTION_INTERVAL.as_nanos() as u64;
        if is_due
            && self
                .evicted_at
                .compare_exchange(before, now.max(1), Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        {
            self.counts.retain_recent();
        }
    }
}

/// The state store for governor: the theoretical arrival time of each key.
struct Buckets {
    keys_max: usize,
    all: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    known: HashMap<u64, Nanos>,
    /// The shared buckets for keys that did not fit into `known`.
    overflow: HashMap<u64, Nanos>,
}

impl Buckets {
    fn all(&self) -> MutexGuard<'_, Shared> {
        // The data is consistent after every statement, so a poisoned lock is safe to use.
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateStore for Buckets {
    type Key = u64;

    fn measure_and_replace<T, F, E>(&self, key: &u64, decide: F) -> Result<T, E>
    where
        F: Fn(Option<Nanos>) -> Result<(T, Nanos), E>,
    {
        let mut all = self.all();
        let has_own = all.known.len() < self.keys_max || all.known.contains_key(key);
        let (buckets, key) =
            if has_own { (&mut all.known, *key) } else { (&mut all.overflow, key % OVERFLOW_BUCKETS) };
        let (result, now) = decide(buckets.get(&key).copied())?;
        buckets.insert(key, now);
        Ok(result)
    }
}

impl ShrinkableKeyedStateStore<u64> for Buckets {
    fn retain_recent(&self, drop_below: Nanos) {
        let mut all = self.all();
        all.known.retain(|_, at| *at > drop_below);
        all.overflow.retain(|_, at| *at > drop_below);
    }

    fn len(&self) -> usize {
        let all = self.all();
        all.known.len() + all.overflow.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<C: Clock + Clone> std::fmt::Debug for Limiter<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}, {} keys", self.limit, self.counts.len())
    }
}

/// Returns the part of an address that identifies a client, and whether it is IPv4.
fn network(client: &str) -> (u64, bool) {
    match client.parse() {
        Ok(IpAddr::V4(ip)) => (u64::from(ip.to_bits()), true),
        Ok(IpAddr::V6(ip)) => ((ip.to_bits() >> 64) as u64, false),
        Err(_) => (0, false),
    }
}
