//! Picks that lead the same key to the same endpoint, whichever balancer is asked.
//!
//! A key belongs to one slot of the pool's table. If the slot's endpoint takes no requests, was tried or has too many,
//! the key is hashed again, and again: every balancer comes to the same next one, keys of one endpoint spread over
//! all others, and no other key moves.

use super::{Filter, Session, mix};
use crate::pool::{Entry, LoadBound, Pool};

/// Hashes of one key that are followed. If half of the endpoints are out, one key in 65 536 needs more; such keys go
/// through all in order.
const HASHES_MAX: usize = 16;

/// An endpoint with fewer in flight is never passed over for its load: of so few, an average says nothing.
const SMALL_LOAD: u32 = 4;

/// Whoever `key` leads to.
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
        // All are over what was a bound a moment ago.
        (None, Some(_)) => pick(pool, key, None, filter),
        (None, None) => None,
    }
}

/// The endpoint of `session` if it takes requests; else whoever else the session leads to.
pub fn pick_sticky<'a>(
    pool: &'a Pool,
    session: Session,
    bound: Option<LoadBound>,
    filter: &Filter<'_>,
) -> Option<&'a Entry> {
    let home = pool.index_of(session.endpoint).filter(|&index| pool.is_eligible(index));
    let home = home.map(|index| &pool.entries()[index]);
    let home = home.filter(|entry| filter.admits(&entry.endpoint) && !is_overloaded(entry, bound));
    home.or_else(|| pick(pool, session.key(), bound, filter))
}

fn is_overloaded(entry: &Entry, bound: Option<LoadBound>) -> bool {
    let Some(bound) = bound else { return false };
    let load = entry.endpoint.in_flight();
    bound.is_reached(load, entry.weight) & (load >= SMALL_LOAD)
}
