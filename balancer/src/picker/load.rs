//! Picks that look at what endpoints have to do: requests in flight, and how long they take.

use std::cmp::Ordering;
use std::time::Instant;

use super::{Filter, round_robin};
use crate::pool::{Entry, Pool, Slot};

/// What an endpoint that nobody has heard from yet counts as once it has a request, in µs: one is enough to find out.
/// As Finagle has it.
const UNKNOWN: f32 = 1e9;

/// Looks at all, or until one of the heaviest is idle. Ties go to whoever's turn it is, so that idle endpoints share alike.
pub fn least_connections<'a>(pool: &'a Pool, turn: usize, filter: &Filter<'_>) -> Option<&'a Entry> {
    let (before, from) = pool.slots().split_at(pool.scheduled(turn)?);
    let mut best: Option<&Slot> = None;
    // More than anybody has.
    let (mut least, mut weight) = (u32::MAX, 1);
    // With so many nobody can be picked, whatever the weight: most are passed over by one comparison.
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

/// The fewer in flight of two.
pub fn least_request<'a>(pool: &'a Pool, draw: u64, filter: &Filter<'_>) -> Option<&'a Entry> {
    two_choices(pool, draw, filter, |a, b| {
        lighter(a.endpoint.in_flight(), a.weight, b.endpoint.in_flight(), b.weight)
    })
}

/// The likelier of two to answer soon: the least latency times requests in flight, the one to come included, after
/// Finagle's `PeakEwma`; the latency counts failures, see [`crate::pool::Endpoint::observe`].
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

/// The power of two choices (Mitzenmacher 2001): nearly as even as looking at all, at a cost that does not grow with
/// them, and many balancers that know nothing of each other do not all rush to the same idle endpoint.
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
        // Any of the others: the next in order would get whatever a heavy endpoint cannot take.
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

/// Compares load per weight without dividing. The load counts the request to come, so that of two idle
/// endpoints the heavier is preferred.
fn lighter(a_load: u32, a_weight: u32, b_load: u32, b_weight: u32) -> Ordering {
    let a = (u64::from(a_load) + 1) * u64::from(b_weight);
    let b = (u64::from(b_load) + 1) * u64::from(a_weight);
    a.cmp(&b)
}
