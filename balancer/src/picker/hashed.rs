//! Consistent hashing and sticky sessions: every balancer maps the same key to the same endpoint.
//!
//! A key maps to one slot of the pool's Maglev table. If that endpoint is ineligible, already tried or overloaded, the
//! key is rehashed until one fits. All balancers therefore choose the same replacement, the keys of one endpoint spread
//! over all others, and no other key moves.

use super::{Filter, Session, Settings, Strategy, mix};
use crate::pool::{Entry, LoadBound, Pool};

/// Maximum hashes per key before falling back to a linear scan. With half of the endpoints unavailable, one key in
/// 65,536 needs the scan.
const HASHES_MAX: usize = 16;

/// An endpoint with fewer requests in flight never counts as overloaded, because averages of so few mean little.
const SMALL_LOAD: u32 = 4;

/// Returns the endpoint for `key`.
pub fn pick<'a>(
    pool: &'a Pool,
    key: u64,
    bound: Option<LoadBound>,
    filter: &Filter<'_>,
) -> Option<&'a Entry> {
    let fits = |&index: &usize| {
        let entry = &pool.entries()[index];
        pool.is_eligible(index) && filter.admits(&entry.endpoint) && !is_overloaded(entry, bound)
    };
    let hashes = std::iter::successors(Some(key), |key| Some(mix(key.wrapping_add(1))));
    let found = hashes.take(HASHES_MAX).map_while(|key| pool.owner(key)).find(fits);
    let index = found.or_else(|| {
        let n = pool.entries().len();
        let first = key.checked_rem(n as u64)? as usize;
        (first..n).chain(0..first).find(fits)
    });
    match (index, bound) {
        (Some(index), _) => Some(&pool.entries()[index]),
        // The bound is slightly outdated and every endpoint exceeds it, so ignore it.
        (None, Some(_)) => pick(pool, key, None, filter),
        (None, None) => None,
    }
}

/// Returns the endpoint that owns the unsigned session `key`, if it is draining and keeps its sessions.
pub fn draining_owner<'a>(
    settings: &Settings,
    pool: &'a Pool,
    key: u64,
    filter: &Filter<'_>,
) -> Option<&'a Entry> {
    // With a signer, a request that has only a hash key is about to start a new session.
    if settings.sticky_drain.is_none()
        || settings.strategy != Strategy::StickySessions
        || settings.signer.is_some()
    {
        return None;
    }
    let owner = &pool.entries()[pool.owner(key)?];
    (owner.keeps_sessions && filter.admits(&owner.endpoint)).then_some(owner)
}

/// Returns the session's endpoint if it is available, or else the endpoint that the session hashes to.
pub fn pick_sticky<'a>(
    pool: &'a Pool,
    session: Session,
    bound: Option<LoadBound>,
    filter: &Filter<'_>,
) -> Option<&'a Entry> {
    let sticky = pool.index_of(session.endpoint);
    let sticky = sticky.filter(|&index| pool.is_eligible(index) || pool.entries()[index].keeps_sessions);
    let sticky = sticky.map(|index| &pool.entries()[index]);
    let sticky = sticky.filter(|entry| filter.admits(&entry.endpoint) && !is_overloaded(entry, bound));
    sticky.or_else(|| pick(pool, session.key(), bound, filter))
}

fn is_overloaded(entry: &Entry, bound: Option<LoadBound>) -> bool {
    let Some(bound) = bound else { return false };
    let load = entry.endpoint.in_flight();
    bound.is_reached(load, entry.weight) & (load >= SMALL_LOAD)
}
