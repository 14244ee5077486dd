//! Picks an endpoint for a request and takes an in-flight slot there.
//!
//! Every pick uses the latest pools of the request's route, so a retry sees changes made since the first attempt.

use std::time::Instant;

use super::context::RequestContext;
use crate::picker::{self, Key, PickError, PickRequest, Strategy};
use crate::pool::{InFlight, Pool};
use crate::route::{Route, Target};
use crate::table::Table;

/// How often one pick is repeated when another worker takes the last slot of the picked endpoint first.
const RACES_MAX: usize = 64;

/// Picks an endpoint whose key is not in `tried`, from the drawn target or else from the next target that has one.
pub fn endpoint(context: &mut RequestContext, tried: &[u64]) -> Result<InFlight, PickError> {
    let (local, latest) = (context.local.clone(), context.worker.table.latest());
    let route = local.table.routes.get(context.route_index);
    for selector in selectors(context, route, &latest.table) {
        match from_pool(context, tried, route, local.table.pool(selector, &latest.table)) {
            Err(PickError::NoEndpoint) => {}
            picked => return picked,
        }
    }
    Err(PickError::NoEndpoint)
}

fn from_pool(
    context: &mut RequestContext,
    tried: &[u64],
    route: &Route,
    pool: &Pool,
) -> Result<InFlight, PickError> {
    let settings = &route.load_balancing;
    let now = match settings.strategy {
        Strategy::PeakEwma => Instant::now(),
        // The other strategies ignore the time.
        _ => context.metrics.started(),
    };
    for _ in 0..RACES_MAX {
        let draw = fastrand::u64(..);
        // A retry does not advance the round robin. Otherwise the next request would go to the endpoint that just failed.
        let turn = if tried.is_empty() { pool.take_turn() } else { draw as usize };
        let request = PickRequest { turn, draw, now, key: context.affinity.key(), tried };
        let entry = picker::pick(settings, pool, &request)?;
        if let Some(in_flight) = entry.endpoint.try_begin(settings.requests_max) {
            context.affinity.update_session(route, pool, entry);
            return Ok(in_flight);
        }
    }
    Err(PickError::Full)
}

/// Picks an endpoint outside the rotation, for a request that has failed at every endpoint in it.
pub fn fallback(context: &mut RequestContext, tried: &[u64]) -> Option<InFlight> {
    let (local, latest) = (context.local.clone(), context.worker.table.latest());
    let route = local.table.routes.get(context.route_index);
    selectors(context, route, &latest.table).find_map(|selector| {
        let pool = local.table.pool(selector, &latest.table);
        let entry = picker::pick_fallback(&route.load_balancing, pool, fastrand::usize(..), tried)?;
        let in_flight = entry.endpoint.try_begin(route.load_balancing.requests_max)?;
        context.affinity.update_session(route, pool, entry);
        Some(in_flight)
    })
}

/// Returns the selectors of the route's targets in order of preference: the target that contains the endpoint of a signed
/// session, then the drawn target, then the others.
fn selectors<'r>(
    context: &RequestContext,
    route: &'r Route,
    latest: &Table,
) -> impl Iterator<Item = usize> + use<'r> {
    let sticky = match context.affinity.key() {
        Some(Key::Sticky(session)) if route.is_split() => {
            let pool = |t: &Target| context.local.table.pool(t.selector, latest);
            route.targets(context.target_draw).find(|t| pool(t).index_of(session.endpoint).is_some())
        }
        _ => None,
    };
    let others = route.targets(context.target_draw).filter(move |t| Some(*t) != sticky);
    sticky.into_iter().chain(others).map(|target| target.selector)
}

/// Returns the key of the drawn target's pending queue. It depends only on the selector, so it survives a reload.
pub fn queue_key(context: &RequestContext) -> u64 {
    let selectors = context.local.table.routes.selectors();
    context.route().targets(context.target_draw).next().map_or(0, |target| selectors[target.selector].key())
}
