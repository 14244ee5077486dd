//! How many requests a route takes, from everybody together or from each client: the generic cell rate algorithm, in
//! which a bucket of `burst` requests is refilled evenly.
//!
//! All workers share one count. What is counted per client is bounded: see `KEYS_MAX`.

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

#[cfg(test)]
mod tests;

/// Clients that are told apart, about 100 bytes each. Those with a full bucket are forgotten when there are as many; those
/// who are known then keep their own, and newcomers share [`CROWD`] buckets: whoever sends from a million addresses gets no
/// million allowances and no memory, and spoils nobody's who was there before.
const KEYS_MAX: usize = 65_536;

/// Buckets of those who came when the table was full.
const CROWD: u64 = 1024;

/// Between two looks for clients that can be forgotten, as each goes through the whole table.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// What is counted together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RateLimitKey {
    /// All requests of the route.
    Route,
    /// The requests of one address; of an IPv6 address the first 64 bits, which one customer has.
    Client,
    /// Requests with the same value of this field; those without it by their address.
    Field(String),
}

/// What is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// Requests ...
    pub requests: NonZeroU32,
    /// ... in this time.
    pub per: Duration,
    /// At once, after a rest.
    pub burst: NonZeroU32,
    /// What is counted together.
    pub by: RateLimitKey,
}

/// For people.
impl std::fmt::Display for RateLimit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let per = humantime::format_duration(self.per);
        write!(f, "{} requests in {per}, {} at once, ", self.requests, self.burst)?;
        match &self.by {
            RateLimitKey::Route => write!(f, "from all together"),
            RateLimitKey::Client => write!(f, "from each client"),
            RateLimitKey::Field(name) => write!(f, "with the same {name}"),
        }
    }
}

impl RateLimit {
    /// `None` if that is more than one request in a nanosecond, or none in centuries.
    fn quota(&self) -> Option<Quota> {
        Some(Quota::with_period(self.per / self.requests.get())?.allow_burst(self.burst))
    }
}

/// The counts of one allowance.
pub struct Limiter<C: Clock + Clone = DefaultClock> {
    /// What is counted.
    pub limit: RateLimit,
    counts: RateLimiter<u64, Buckets, C, NoOpMiddleware<C::Instant>>,
    hasher: RandomState,
    clock: C,
    began: C::Instant,
    forgot_at: AtomicU64,
    keys_max: usize,
}

impl Limiter {
    /// Nothing counted yet. `None` if the rate cannot be counted.
    pub fn new(limit: RateLimit) -> Option<Limiter> {
        Limiter::with_clock(limit, DefaultClock::default(), KEYS_MAX)
    }
}

impl<C: Clock + Clone> Limiter<C> {
    fn with_clock(limit: RateLimit, clock: C, keys_max: usize) -> Option<Limiter<C>> {
        let buckets = Buckets { keys_max, all: Mutex::default() };
        let counts = RateLimiter::new(limit.quota()?, buckets, clock.clone());
        let (began, hasher, forgot_at) = (clock.now(), RandomState::new(), AtomicU64::new(0));
        Some(Limiter { limit, counts, hasher, clock, began, forgot_at, keys_max })
    }

    /// Counts a request of `client`, whose field is `value`. If there are too many already it is not counted, and the
    /// error says when there will be room.
    pub fn take(&self, client: &str, value: Option<&[u8]>) -> Result<(), Duration> {
        let key = match (&self.limit.by, value) {
            (RateLimitKey::Route, _) => 0,
            (RateLimitKey::Field(_), Some(value)) => self.hasher.hash_one(value),
            (RateLimitKey::Client | RateLimitKey::Field(_), _) => self.hasher.hash_one(network(client)),
        };
        self.forget_if_full();
        self.counts.check_key(&key).map_err(|until| until.wait_time_from(self.clock.now()))
    }

    fn forget_if_full(&self) {
        if self.counts.len() < self.keys_max {
            return;
        }
        let now = self.clock.now().duration_since(self.began).as_u64();
        let before = self.forgot_at.load(Ordering::Relaxed);
        let is_due = before == 0 || now.saturating_sub(before) >= FORGET_EVERY.as_nanos() as u64;
        if is_due
            && self
                .forgot_at
                .compare_exchange(before, now.max(1), Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
        {
            self.counts.retain_recent();
        }
    }
}

/// Who has used up how much: the theoretical arrival time of each, as governor counts it.
struct Buckets {
    keys_max: usize,
    all: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    known: HashMap<u64, Nanos>,
    /// Of those who came when there were too many.
    crowd: HashMap<u64, Nanos>,
}

impl Buckets {
    fn all(&self) -> MutexGuard<'_, Shared> {
        // What it guards is whole after every statement, so a panic elsewhere does not spoil it.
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
        let (buckets, key) = if has_own { (&mut all.known, *key) } else { (&mut all.crowd, key % CROWD) };
        let (result, now) = decide(buckets.get(&key).copied())?;
        buckets.insert(key, now);
        Ok(result)
    }
}

impl ShrinkableKeyedStateStore<u64> for Buckets {
    fn retain_recent(&self, drop_below: Nanos) {
        let mut all = self.all();
        all.known.retain(|_, at| *at > drop_below);
        all.crowd.retain(|_, at| *at > drop_below);
    }

    fn len(&self) -> usize {
        let all = self.all();
        all.known.len() + all.crowd.len()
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

/// What of a client's address is told apart.
fn network(client: &str) -> (u64, bool) {
    match client.parse() {
        Ok(IpAddr::V4(ip)) => (u64::from(ip.to_bits()), true),
        Ok(IpAddr::V6(ip)) => ((ip.to_bits() >> 64) as u64, false),
        Err(_) => (0, false),
    }
}
