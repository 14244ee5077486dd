//! Load-aware strategies, based on requests in flight and response times.

use std::cmp::Ordering;
use std::time::Instant;

use super::{Filter, round_robin};
use crate::pool::{Entry, Pool, Slot};

/// The latency, in µs, assumed for a busy endpoint without samples. As in Finagle, it gets one request at a time until
/// it responds.
const UNKNOWN: f32 = 1e9;

/// Scans for the endpoint with the lowest load per weight, stopping early at an idle one of the largest weight. The
/// scan starts at the round-robin position, so that ties are shared evenly.
pub fn least_connections<'a>(pool: &'a Pool, turn: usize, filter: &Filter<'_>) -> Option<&'a Entry> {
    let (before, from) = pool.slots().split_at(pool.scheduled(turn)?);
    let mut best: Option<&Slot> = None;
    // The initial best load is higher than any real load.
    let (mut least, mut weight) = (u32::MAX, 1);
    // At this load no endpoint can win, whatever its weight. One comparison then skips most endpoints.
    let mut too_many = filter.requests_max;
    for mut slots in [from.iter(), before.iter()] {
        while too_many > 0
            && let Some(slot) = slots.find(|slot| slot.endpoint.in_flight() < too_many)
        {
            let load = slot.endpoint.in_flight();
            if lighter(load, slot.weight, least, weight).is_lt() && filter.admits(&slot.endpoint) {
                (best, least, weight) = (Some(slot), load, slot.weight);
                let as_heavy =
                    ((u64::from(load) + 1) * u64::from(pool.weight_max())).div_ceil(weight.into()) - 1;
                too_many = as_heavy.min(too_many.into()) as u32;
            }
        }
    }
    best.map(|slot| pool.entry(slot))
}

/// Picks the one of two random endpoints with the lower load per weight.
pub fn least_request<'a>(pool: &'a Pool, draw: u64, filter: &Filter<'_>) -> Option<&'a Entry> {
    two_choices(pool, draw, filter, |a, b| {
        lighter(a.endpoint.in_flight(), a.weight, b.endpoint.in_flight(), b.weight)
    })
}

/// Picks the one of two random endpoints with the lower cost: latency times requests in flight, including the new one,
/// as in Finagle's `PeakEwma`. Failures raise the latency; see [`crate::pool::Endpoint::observe`].
pub fn peak_ewma<'a>(pool: &'a Pool, draw: u64, now: Instant, filter: &Filter<'_>) -> Option<&'a Entry> {
    let cost = |slot: &Slot, latency: Option<f32>| {
        let load = slot.endpoint.in_flight() as f32;
        latency.unwrap_or(if load == 0.0 { 0.0 } else { UNKNOWN }) * (load + 1.0) / slot.weight as f32
    };
    two_choices(pool, draw, filter, |a, b| {
        let (of_a, of_b) = a.endpoint.relative_latency(&b.endpoint, now);
        cost(a, of_a).total_cmp(&cost(b, of_b))
    })
}

/// The power of two choices (Mitzenmacher 2001). It balances almost as well as a full scan, in constant time, and
/// independent balancers do not all rush to the same idle endpoint.
fn two_choices<'a>(
    pool: &'a Pool,
    draw: u64,
    filter: &Filter<'_>,
    compare: impl Fn(&Slot, &Slot) -> Ordering,
) -> Option<&'a Entry> {
    let slots = pool.slots();
    let one = pool.drawn((draw >> 32) as u32)?;
    let mut other = pool.drawn(draw as u32)?;
    if other == one && slots.len() > 1 {
        // Choose uniformly among the rest, because the next in order would get all the overflow of a heavy endpoint.
        other = (one + 1 + (draw >> 16) as usize % (slots.len() - 1)) % slots.len();
    }
    let (one, other) = (&slots[one], &slots[other]);
    let picked = match (filter.admits(&one.endpoint), filter.admits(&other.endpoint)) {
        (true, true) => std::hint::select_unpredictable(compare(other, one).is_lt(), other, one),
        (true, false) => one,
        (false, true) => other,
        (false, false) => return round_robin(pool, draw as usize, filter),
    };
    Some(pool.entry(picked))
}

/// Compares load per weight without dividing. The load includes the new request, so the heavier of two idle endpoints
/// wins.
fn lighter(a_load: u32, a_weight: u32, b_load: u32, b_weight: u32) -> Ordering {
    let a = (u64::from(a_load) + 1) * u64::from(b_weight);
    let b = (u64::from(b_load) + 1) * u64::from(a_weight);
    a.cmp(&b)
}
