//! The load-balancing strategies, as pure functions that pick an endpoint from a [`Pool`].
//!
//! The pool decides which endpoints may get requests. Randomness, counters and the time are arguments, so a pick can be
//! replayed. A few strategies with one caller need no trait.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::pool::{Endpoint, Entry, Pool, Slot};

mod adaptive;
mod hashed;
mod load;
mod session;
mod split;

pub use crate::pool::{hash, mix};
pub use flux_routes::values::HashOn;
pub use session::{COOKIE_AGE, SecretTooShort, Session, Signer};
pub use split::{GOLDEN_STEP, pick_with_splits};

#[cfg(test)]
mod tests;

/// A value of the `strategy` key. The legacy balancer had round robin, least connections and sticky sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, clap::ValueEnum)]
#[serde(remote = "Self", rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum Strategy {
    /// Each endpoint in turn, by weight.
    RoundRobin,
    /// The endpoint with the fewest requests in flight per weight.
    LeastConnections,
    /// The less loaded of two random endpoints, by weight.
    LeastRequest,
    /// The one of two random endpoints with the lower expected response time.
    PeakEwma,
    /// The same endpoint for the same header, cookie or client address.
    ConsistentHash,
    /// A random endpoint, by weight.
    Random,
    /// The same endpoint for the same session cookie.
    StickySessions,
    /// Each endpoint in turn, avoiding those that are busier, slower or fail more than the others.
    Adaptive,
}

flux_config::any_case!(Strategy);

impl Strategy {
    /// The name in configuration and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Strategy::RoundRobin => "round_robin",
            Strategy::LeastConnections => "least_connections",
            Strategy::LeastRequest => "least_request",
            Strategy::PeakEwma => "peak_ewma",
            Strategy::ConsistentHash => "consistent_hash",
            Strategy::Random => "random",
            Strategy::StickySessions => "sticky_sessions",
            Strategy::Adaptive => "adaptive",
        }
    }
}

/// The load-balancing settings of one route.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The strategy.
    pub strategy: Strategy,
    /// The source of the key for [`Strategy::ConsistentHash`].
    pub hash_on: HashOn,
    /// `hashBalanceFactor`: a key's endpoint is skipped while its load exceeds this percentage of the average. 0
    /// disables the limit. For the default, see [`Settings::balance_percent`].
    pub balance: Option<u32>,
    /// Maximum requests in flight per endpoint. `u32::MAX` means unlimited.
    pub requests_max: u32,
    /// The queue for requests that find every endpoint at that limit.
    pub queue: Queue,
    /// Signs the cookies of [`Strategy::StickySessions`]. Without a signer, the cookie value is only hashed.
    pub signer: Option<Arc<Signer>>,
    /// If set, a draining endpoint keeps its sticky sessions until it has had no request for this long.
    pub sticky_drain: Option<Duration>,
}

impl From<Strategy> for Settings {
    fn from(strategy: Strategy) -> Settings {
        Settings {
            strategy,
            hash_on: HashOn::ClientIp,
            balance: Some(0),
            requests_max: u32::MAX,
            queue: Queue { size: 0, timeout: Duration::ZERO },
            signer: None,
            sticky_drain: None,
        }
    }
}

/// The default load limit of consistent hashing, in percent of the average. HAProxy and Envoy suggest 125 to 200.
const BALANCE_PERCENT: u32 = 150;

impl Settings {
    /// Returns the load limit of hashing in percent of the average, or 0 for no limit.
    pub fn balance_percent(&self) -> u32 {
        self.balance.unwrap_or(match self.strategy {
            Strategy::ConsistentHash => BALANCE_PERCENT,
            _ => 0,
        })
    }
}

/// Maximum weighted random draws to replace an unavailable endpoint. After that, weights are ignored.
const DRAWS_MAX: usize = 16;

/// The limits of the pending queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queue {
    /// Maximum waiting requests per pool.
    pub size: usize,
    /// Maximum waiting time per request.
    pub timeout: Duration,
}

/// The inputs of one pick.
#[derive(Clone, Copy, Debug)]
pub struct PickRequest<'a> {
    /// The pool's round-robin counter. See [`Pool::take_turn`].
    pub turn: usize,
    /// A random number.
    pub draw: u64,
    /// The current time. Only [`Strategy::PeakEwma`] and [`Strategy::Adaptive`] use it.
    pub now: Instant,
    /// Whether the request can be sent twice without an effect.
    pub is_safe: bool,
    /// Whether the request will probably open a lasting stream.
    pub opens_stream: bool,
    /// The request's affinity key. Without one, sticky sessions and consistent hashing behave like
    /// [`Strategy::LeastRequest`].
    pub key: Option<Key>,
    /// The keys of endpoints to exclude, because the request has already tried them.
    pub tried: &'a [u64],
}

impl PickRequest<'_> {
    /// Returns the inputs of a first attempt that has neither a turn in the round robin nor an affinity key.
    pub fn random(now: Instant, is_safe: bool) -> Self {
        let draw = fastrand::u64(..);
        PickRequest { turn: draw as usize, draw, now, key: None, tried: &[], is_safe, opens_stream: false }
    }
}

/// The affinity key of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// A well-mixed hash, which the Maglev table maps to an endpoint.
    Hash(u64),
    /// A signed session, which names its endpoint.
    Sticky(Session),
}

impl Key {
    /// Hashes `bytes` into a key.
    pub fn of(bytes: &[u8]) -> Key {
        Key::Hash(mix(hash(bytes)))
    }
}

/// The reason that no endpoint was picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PickError {
    /// No untried endpoint is in rotation.
    NoEndpoint,
    /// All untried endpoints are at their request limit.
    Full,
}

/// Excludes endpoints that were already tried or are at their request limit.
#[derive(Clone, Copy)]
struct Filter<'a> {
    tried: &'a [u64],
    requests_max: u32,
}

impl Filter<'_> {
    fn admits(&self, endpoint: &Endpoint) -> bool {
        // `tried` is almost always empty, and reading the key would touch another cache line.
        (self.tried.is_empty() || !self.tried.contains(&endpoint.key)) && endpoint.has_room(self.requests_max)
    }
}

/// Picks an eligible endpoint that the request has not tried and that is below its request limit.
pub fn pick<'a>(
    settings: &Settings,
    pool: &'a Pool,
    request: &PickRequest<'_>,
) -> Result<&'a Entry, PickError> {
    let filter = Filter { tried: request.tried, requests_max: settings.requests_max };
    let percent = settings.balance_percent();
    let bound = || (percent > 0).then(|| pool.bound(percent));
    let picked = match settings.strategy {
        Strategy::LeastConnections => load::least_connections(pool, request.turn, &filter),
        Strategy::LeastRequest => load::least_request(pool, request.draw, &filter),
        Strategy::PeakEwma => load::peak_ewma(pool, request.draw, request.now, &filter),
        Strategy::Adaptive => adaptive::pick(pool, request, &filter),
        Strategy::Random => round_robin(pool, request.draw as usize, &filter),
        Strategy::RoundRobin => round_robin(pool, request.turn, &filter),
        Strategy::ConsistentHash | Strategy::StickySessions => match request.key {
            Some(Key::Hash(key)) => hashed::draining_owner(settings, pool, key, &filter)
                .or_else(|| hashed::pick(pool, key, bound(), &filter)),
            Some(Key::Sticky(session)) => hashed::pick_sticky(pool, session, bound(), &filter),
            None => load::least_request(pool, request.draw, &filter),
        },
    };
    picked.or_else(|| pick_standby(pool, request.turn, &filter)).ok_or_else(|| pick_error(pool, &filter))
}

/// Picks an eligible endpoint in another zone, for use when the local zone has no free slot.
fn pick_standby<'a>(pool: &'a Pool, turn: usize, filter: &Filter<'_>) -> Option<&'a Entry> {
    if pool.slots().iter().all(|slot| slot.endpoint.limit(filter.requests_max) == u32::MAX) {
        return None;
    }
    let peers = || pool.standbys().filter(|e| filter.admits(&e.endpoint));
    let n = peers().count();
    (n > 0).then(|| peers().nth(turn % n))?
}

fn pick_error(pool: &Pool, filter: &Filter<'_>) -> PickError {
    let untried = pool.slots().iter().any(|slot| !filter.tried.contains(&slot.endpoint.key));
    if untried { PickError::Full } else { PickError::NoEndpoint }
}

/// Picks an endpoint outside the rotation for a request that has failed at the whole rotation. It is untried, has a
/// free slot and is in the best remaining tier. `turn` spreads such requests over that tier.
pub fn pick_fallback<'a>(
    settings: &Settings,
    pool: &'a Pool,
    turn: usize,
    tried: &[u64],
) -> Option<&'a Entry> {
    let filter = Filter { tried, requests_max: settings.requests_max };
    let untried: Vec<&Entry> = pool.fallbacks().filter(|e| filter.admits(&e.endpoint)).collect();
    let best = untried.first()?.health.tier();
    let peers = untried.iter().take_while(|e| e.health.tier() == best).count();
    Some(untried[turn % peers])
}

fn round_robin<'a>(pool: &'a Pool, turn: usize, filter: &Filter<'_>) -> Option<&'a Entry> {
    let slots = pool.slots();
    let admitted = |slot: &&Slot| filter.admits(&slot.endpoint);
    let own = Some(&slots[pool.scheduled(turn)?]).filter(admitted);
    // Draw a replacement by weight, because the next endpoint in order would get all turns of a full one. Invert
    // `turn`, because 0 mixes to 0.
    let mut draw = !(turn as u64);
    let mut others = (0..DRAWS_MAX).filter_map(|_| {
        draw = mix(draw);
        pool.scheduled(draw as usize).map(|index| &slots[index])
    });
    let left = || slots.iter().filter(admitted);
    let picked = own.or_else(|| others.find(admitted)).or_else(|| left().nth(turn % left().count().max(1)));
    picked.map(|slot| pool.entry(slot))
}
