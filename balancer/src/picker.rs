//! Which endpoint gets a request: pure functions over a [`Pool`].
//!
//! Relies on the pool's rotation being what may take requests at all. Why plain functions: a few strategies
//! with one caller need no trait, and all randomness, all counters and the time are arguments, so a pick can be
//! replayed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::pool::{Endpoint, Entry, Pool, Slot};

mod hashed;
mod load;
mod session;

pub use crate::pool::{hash, mix};
pub use session::{COOKIE_AGE, SecretTooShort, Session, Signer};

#[cfg(test)]
mod tests;

/// How endpoints are picked. The names are those of the `strategy` key; of the original are round robin, least
/// connections and sticky sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
#[value(rename_all = "snake_case")]
pub enum Strategy {
    /// One after the other, by weight.
    RoundRobin,
    /// The fewest requests in flight for its weight.
    LeastConnections,
    /// Of two endpoints drawn by weight the one with fewer requests in flight for its weight.
    LeastRequest,
    /// Of two endpoints drawn by weight the one that is likely to answer sooner.
    PeakEwma,
    /// The same endpoint for the same header, cookie or client address.
    ConsistentHash,
    /// By chance, by weight.
    Random,
    /// The same endpoint for the same session cookie.
    StickySessions,
}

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
        }
    }
}

/// A strategy and what it needs to know. One value for each route.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The strategy.
    pub strategy: Strategy,
    /// What [`Strategy::ConsistentHash`] goes by.
    pub hash_on: HashOn,
    /// A key's own endpoint is passed over while it has more than this share of what the endpoints have on average in
    /// flight, in percent; 0 for never. If it is not said, as the strategy has it: see [`Settings::balance_percent`].
    pub balance: Option<u32>,
    /// Requests an endpoint has in flight at most; `u32::MAX` for any number.
    pub requests_max: u32,
    /// Where requests wait while every endpoint has as many.
    pub queue: Queue,
    /// Signs the cookies of [`Strategy::StickySessions`]; without one the cookie is only hashed.
    pub signer: Option<Arc<Signer>>,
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
        }
    }
}

/// What an endpoint may have in flight, over the average, before keys of consistent hashing pass it over. HAProxy and
/// Envoy suggest from 125 to 200.
const BALANCE_PERCENT: u32 = 150;

impl Settings {
    /// How much more than the average an endpoint may have in flight, in percent of it; 0 for any number.
    pub fn balance_percent(&self) -> u32 {
        self.balance.unwrap_or(match self.strategy {
            Strategy::ConsistentHash => BALANCE_PERCENT,
            _ => 0,
        })
    }
}

/// Draws in place of an endpoint that cannot take its turn; after that whoever can is as good as any other.
const DRAWS_MAX: usize = 16;

/// Where a key for hashing comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HashOn {
    /// The address of the client, without its port.
    ClientIp,
    /// The first value of this header, in lower case.
    Header(String),
    /// The value of this cookie.
    Cookie(String),
}

/// A bounded wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queue {
    /// Requests that may wait for the endpoints of one pool.
    pub size: usize,
    /// How long each may.
    pub timeout: Duration,
}

/// One pick, besides the pool.
#[derive(Clone, Copy, Debug)]
pub struct PickRequest<'a> {
    /// Counts the pool's picks: see [`Pool::take_turn`].
    pub turn: usize,
    /// A random number.
    pub draw: u64,
    /// Now; only [`Strategy::PeakEwma`] looks at it.
    pub now: Instant,
    /// What the request belongs to, where that decides. Without one, sticky sessions and consistent hashing pick like
    /// [`Strategy::LeastRequest`].
    pub key: Option<Key>,
    /// The keys of endpoints that are out of the question.
    pub tried: &'a [u64],
}

/// What a request belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// To whoever a good hash leads to.
    Hash(u64),
    /// To an endpoint that a signed session names.
    Sticky(Session),
}

impl Key {
    /// What leads everything that comes with the same `bytes` to the same endpoint.
    pub fn of(bytes: &[u8]) -> Key {
        Key::Hash(mix(hash(bytes)))
    }
}

/// Why nobody was picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PickError {
    /// There is nobody who takes requests and was not tried.
    NoEndpoint,
    /// There is, but each has as many requests as it may have.
    Full,
}

/// Who is out of the question.
#[derive(Clone, Copy)]
struct Filter<'a> {
    tried: &'a [u64],
    requests_max: u32,
}

impl Filter<'_> {
    fn admits(&self, endpoint: &Endpoint) -> bool {
        // Nearly always nobody was, and the key would be one more cache line.
        (self.tried.is_empty() || !self.tried.contains(&endpoint.key))
            && (self.requests_max == u32::MAX || endpoint.in_flight() < self.requests_max)
    }
}

/// Picks from `pool` an endpoint that takes requests, whose key is not among those tried.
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
        Strategy::Random => round_robin(pool, request.draw as usize, &filter),
        Strategy::RoundRobin => round_robin(pool, request.turn, &filter),
        Strategy::ConsistentHash | Strategy::StickySessions => match request.key {
            Some(Key::Hash(key)) => hashed::pick(pool, key, bound(), &filter),
            Some(Key::Sticky(session)) => hashed::pick_sticky(pool, session, bound(), &filter),
            None => load::least_request(pool, request.draw, &filter),
        },
    };
    picked.or_else(|| pick_standby(pool, request.turn, &filter)).ok_or_else(|| pick_error(pool, &filter))
}

/// An endpoint as good as those of the rotation, but of another zone: asked when the own zone has no slot left.
fn pick_standby<'a>(pool: &'a Pool, turn: usize, filter: &Filter<'_>) -> Option<&'a Entry> {
    if filter.requests_max == u32::MAX {
        return None;
    }
    let peers = || pool.standbys().filter(|e| filter.admits(&e.endpoint));
    let n = peers().count();
    (n > 0).then(|| peers().nth(turn % n))?
}

fn pick_error(pool: &Pool, filter: &Filter<'_>) -> PickError {
    let any = Filter { requests_max: u32::MAX, ..*filter };
    let untried = pool.slots().iter().any(|slot| any.admits(&slot.endpoint));
    if untried { PickError::Full } else { PickError::NoEndpoint }
}

/// For a request that failed at all of the rotation: an untried endpoint outside of it, of the best tier left, which
/// has a slot. `turn` spreads such requests over its endpoints.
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
    // By weight, as it was its turn: the next in order would get all turns of one that is full. Not of `turn` itself, since
    // 0 mixes to 0.
    let mut draw = !(turn as u64);
    let mut others = (0..DRAWS_MAX).filter_map(|_| {
        draw = mix(draw);
        pool.scheduled(draw as usize).map(|index| &slots[index])
    });
    let left = || slots.iter().filter(admitted);
    let picked = own.or_else(|| others.find(admitted)).or_else(|| left().nth(turn % left().count().max(1)));
    picked.map(|slot| pool.entry(slot))
}
