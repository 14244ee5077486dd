//! Applies [`crate::adaptive`] to a pool.

use super::{Filter, PickRequest, round_robin};
use crate::adaptive::{Candidate, Request, Standing, choose};
use crate::pool::{Entry, Pool, clock_micros};

/// The most endpoints that are searched if the sample has none for the request.
const SEARCH_MAX: usize = 64;

pub fn pick<'a>(pool: &'a Pool, of: &PickRequest<'_>, filter: &Filter<'_>) -> Option<&'a Entry> {
    let (slots, scheduled, drawn) = (pool.slots(), pool.scheduled(of.turn)?, pool.drawn(of.draw as u32)?);
    let request = Request {
        is_safe: of.is_safe,
        opens_stream: of.opens_stream,
        is_retry: !of.tried.is_empty(),
        lot: (of.draw >> 32) as u16,
        now: clock_micros(of.now),
    };
    if let [only] = slots {
        // The only endpoint of a zone can be compared only if another zone gets some requests.
        let compares = of.draw >> 63 == 1 && only.endpoint.vitals.is_suspect(request.is_safe, request.now);
        let other = compares.then(|| pool.standbys().find(|entry| filter.admits(&entry.endpoint)));
        return other.flatten().or_else(|| filter.admits(&only.endpoint).then(|| pool.entry(only)));
    }
    let candidate = |position: usize| {
        let slot = &slots[position];
        Candidate {
            vitals: &slot.endpoint.vitals,
            weight: slot.weight,
            is_available: filter.admits(&slot.endpoint),
        }
    };
    let baseline = match choose(slots.len(), candidate, [scheduled, drawn], request) {
        Ok(position) => return Some(pool.entry(&slots[position])),
        Err(baseline) => baseline,
    };
    let mut has_full = false;
    for slot in slots[drawn..].iter().chain(&slots[..drawn]).take(SEARCH_MAX) {
        if baseline.standing(&slot.endpoint.vitals, request) != Standing::Resting {
            if filter.admits(&slot.endpoint) {
                return Some(pool.entry(slot));
            }
            has_full |= !of.tried.contains(&slot.endpoint.key);
        }
    }
    // Waiting for a good endpoint is better than a free slot at a broken one.
    if has_full && slots.len() <= SEARCH_MAX { None } else { round_robin(pool, of.turn, filter) }
}
