//! Chooses among a few endpoints of a pool of any size.

use super::baseline::{Baseline, Request, SLOW_MARGIN, Standing};
use super::vitals::{SILENCE_MIN, Vitals};

/// The number of endpoints that a choice compares.
const SAMPLE: usize = 5;

/// A slow endpoint gets one of this many requests, which is too few to change the 99th percentile.
const STEADY_SHARE: usize = 300;

/// An endpoint in rotation.
#[derive(Clone, Copy)]
pub struct Candidate<'a> {
    pub vitals: &'a Vitals,
    pub weight: u32,
    /// False if the request has tried it, or it is at its limit.
    pub is_available: bool,
}

/// Returns the position of the endpoint for `request` among `len` candidates. It is the turn of `scheduled`, and `drawn`
/// is random by weight. Fails with the sample's baseline if all of the sample are resting or unavailable.
pub fn choose<'a>(
    len: usize,
    candidate: impl Fn(usize) -> Candidate<'a>,
    [scheduled, drawn]: [usize; 2],
    request: Request,
) -> Result<usize, Baseline> {
    // If every nth request is bad, turns would give them all to one endpoint. This exchange keeps the shares.
    let has_failed = |position| candidate(position).vitals.last_failed(request.is_safe);
    let first = if has_failed(scheduled) || has_failed(drawn) { drawn } else { scheduled };
    let own = candidate(first);
    if own.is_available
        && is_idle_and_well(own.vitals)
        && candidate(drawn).vitals.silence(request.now) < SILENCE_MIN
    {
        return Ok(first);
    }
    let (mut sample, count) = ([(first, own); SAMPLE], len.min(SAMPLE));
    let others = (drawn..len).chain(0..drawn).filter(|position| *position != first);
    for (place, position) in sample[1..].iter_mut().zip(others) {
        *place = (position, candidate(position));
    }
    let baseline = Baseline::of(&sample.map(|(_, it)| it.vitals)[..count], request.now);
    if own.is_available
        && !request.is_retry
        && keeps_turn(own.vitals, len, request)
        && baseline.standing(own.vitals, request) != Standing::Resting
    {
        return Ok(first);
    }
    let mut best = None;
    for &(position, it) in sample[..count].iter().filter(|(_, it)| it.is_available) {
        let slowness = match baseline.standing(it.vitals, request) {
            Standing::Normal => 1.0,
            Standing::Slow(factor) => factor,
            Standing::Trial => return Ok(position),
            Standing::Resting => continue,
        };
        // The lower bound lets an idle endpoint keep its turn against a heavier one.
        let load = ((it.vitals.waiting() + 1) as f32 * own.weight as f32 / it.weight as f32).max(1.0);
        let cost = (position != first && it.vitals.rejects(request.is_safe), load * slowness);
        if best.is_none_or(|(_, least)| cost < least) {
            best = Some((position, cost));
        }
    }
    best.map(|(position, _)| position).ok_or(baseline)
}

/// Whether one of `len` endpoints takes its turn even if it is slow. Nothing may be waiting at it.
fn keeps_turn(vitals: &Vitals, len: usize, request: Request) -> bool {
    // In a large pool, that is a tenth of its turns.
    let is_drawn = usize::from(request.lot) % STEADY_SHARE < len.min(STEADY_SHARE / 10);
    // Streams are no load, so they would all pile up at the fastest endpoint.
    vitals.waiting() == 0 && (is_drawn || request.opens_stream)
}

/// Whether no peer can be better, which saves the comparison.
fn is_idle_and_well(vitals: &Vitals) -> bool {
    vitals.waiting() == 0
        && vitals.silent_since.get() == 0
        && vitals.last_round() <= SLOW_MARGIN
        && vitals.tracks.iter().all(|track| track.outcomes().failures() == 0)
}
