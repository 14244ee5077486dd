//! Picks an endpoint for a request and takes an in-flight slot there.
//!
//! Every pick uses the latest pools of the request's route, so a retry sees changes made since the first attempt.

use std::borrow::Cow;
use std::time::Instant;

use super::context::RequestContext;
use super::deploy;
use crate::picker::{self, Key, PickError, PickRequest, Settings, Strategy};
use crate::pool::{Endpoint, Entry, HealthStatus, InFlight, Pool};
use crate::route::{Route, Target};
use crate::table::Table;

/// How often one pick is repeated when another worker takes the last slot of the picked endpoint first.
const RACES_MAX: usize = 64;

/// How often a new unsigned session draws another cookie because its cookie maps to a draining endpoint.
const REDRAWS_MAX: usize = 256;

/// Why a pool did not yield an endpoint.
enum Miss {
    /// The picker found none.
    Pick(PickError),
    /// The endpoint with this key was closed after the table was read.
    Closed(u64),
    /// The cookie of a new session maps to a draining endpoint.
    Draining,
}

/// Picks an endpoint whose key is not in `tried`, from the drawn target or else from the next target that has one.
pub fn endpoint(context: &mut RequestContext, tried: &[u64]) -> Result<InFlight, PickError> {
    let (mut excluded, mut redraws) = (Cow::Borrowed(tried), 0);
    loop {
        match from_latest_table(context, &excluded, redraws < REDRAWS_MAX) {
            Ok(in_flight) => return Ok(in_flight),
            Err(Miss::Pick(error)) => return Err(error),
            // Exclude it as well, because the pool of a route that was replaced long ago is no longer updated.
            Err(Miss::Closed(key)) => excluded.to_mut().push(key),
            Err(Miss::Draining) => {
                redraws += 1;
                let key = context.affinity.redraw();
                context.target_draw = context.route().draw(key);
            }
        }
    }
}

/// Like [`endpoint`], after a failed attempt at `failed`. If an endpoint may have received the request, or a retry has
/// failed too, this may be its last chance. A version on trial then does not get it, and another machine is preferred.
pub fn for_retry(
    context: &mut RequestContext,
    failed: &Endpoint,
    tried: &[u64],
) -> Result<InFlight, PickError> {
    if context.deliveries == 0 && tried.len() < 2 {
        return endpoint(context, tried);
    }
    let before = context.deploy.as_mut().and_then(|state| state.repeats_at.replace(failed.service.clone()));
    let avoided = [tried, &neighbours(context, failed)].concat();
    let picked = endpoint(context, &avoided).or_else(|_| endpoint(context, tried));
    if let Some(state) = &mut context.deploy {
        state.repeats_at = before;
    }
    picked
}

/// Returns the keys of the endpoints on the machine of `failed` whose version is healthy on another machine. The copies on
/// a machine often end together, and a process still accepts connections while it is being killed.
fn neighbours(context: &RequestContext, failed: &Endpoint) -> Vec<u64> {
    // A request with a key goes where the later requests with that key will go.
    if context.affinity.key().is_some() {
        return Vec::new();
    }
    let latest = context.worker.table.latest();
    let Some(pool) = latest.table.services.get(&failed.service) else { return Vec::new() };
    let (near, far): (Vec<&Entry>, Vec<&Entry>) =
        pool.rotation().partition(|entry| entry.endpoint.address.host == failed.address.host);
    let has_substitute = |entry: &&Entry| {
        let version = entry.endpoint.version();
        far.iter().any(|other| other.health == HealthStatus::Up && other.endpoint.version() == version)
    };
    near.into_iter().filter(has_substitute).map(|entry| entry.endpoint.key).collect()
}

fn from_latest_table(
    context: &mut RequestContext,
    tried: &[u64],
    may_redraw: bool,
) -> Result<InFlight, Miss> {
    let (local, latest) = (context.local.clone(), context.worker.table.latest());
    let route = local.table.routes.get(context.route_index);
    for selector in selectors(context, route, &latest.table) {
        match from_pool(context, tried, route, local.table.pool(selector, &latest.table), may_redraw) {
            Err(Miss::Pick(PickError::NoEndpoint)) => {}
            picked => return picked,
        }
    }
    Err(Miss::Pick(PickError::NoEndpoint))
}

fn from_pool(
    context: &mut RequestContext,
    tried: &[u64],
    route: &Route,
    pool: &Pool,
    may_redraw: bool,
) -> Result<InFlight, Miss> {
    let settings = &route.load_balancing;
    let now = match settings.strategy {
        Strategy::PeakEwma => Instant::now(),
        Strategy::Adaptive => crate::clock::now(),
        // The other strategies ignore the time.
        _ => context.metrics.started(),
    };
    // A retry does not advance the round robin. Otherwise the next request would go to the endpoint that just failed.
    let turn_of = |pool: &Pool| if tried.is_empty() { pool.take_turn() } else { fastrand::usize(..) };
    for _ in 0..RACES_MAX {
        let (turn, draw) = (turn_of(pool), fastrand::u64(..));
        let request = PickRequest {
            turn,
            draw,
            now,
            key: context.affinity.key(),
            tried,
            is_safe: context.metrics.is_safe(),
            opens_stream: context.opens_stream,
        };
        let mut picked = picker::pick_with_splits(settings, pool, &request, &turn_of);
        if let Some(deploy) = &context.deploy {
            picked = deploy.steer(settings, pool, &request, &turn_of, picked);
        }
        let entry = picked.map_err(Miss::Pick)?;
        if entry.keeps_sessions && context.affinity.is_new_unsigned() {
            return Err(if may_redraw { Miss::Draining } else { Miss::Pick(PickError::NoEndpoint) });
        }
        if let Some(in_flight) = entry.endpoint.try_begin(settings.requests_max) {
            context.affinity.update_session(route, pool, entry);
            return Ok(in_flight);
        }
        if entry.endpoint.is_closed() {
            return Err(Miss::Closed(entry.endpoint.key));
        }
    }
    Err(Miss::Pick(PickError::Full))
}

/// Picks an endpoint outside the rotation, for a request that has failed at every endpoint in it.
pub fn fallback(context: &mut RequestContext, tried: &[u64]) -> Option<InFlight> {
    let (local, latest) = (context.local.clone(), context.worker.table.latest());
    let route = local.table.routes.get(context.route_index);
    selectors(context, route, &latest.table).find_map(|selector| {
        let pool = local.table.pool(selector, &latest.table);
        let entry = picker::pick_fallback(&route.load_balancing, pool, fastrand::usize(..), tried)?;
        if deploy::is_off_limits(pool, &entry.endpoint) {
            return None;
        }
        let in_flight = entry.endpoint.try_begin(route.load_balancing.requests_max)?;
        context.affinity.update_session(route, pool, entry);
        Some(in_flight)
    })
}

/// Picks a healthy endpoint of the route with one version of `service`, whatever its share. It picks by load, so that
/// neither the round robin nor the client's session changes.
pub fn of_version(
    context: &RequestContext,
    service: &str,
    version: &str,
    requests_max: u32,
) -> Option<InFlight> {
    let settings = Settings { requests_max, ..Strategy::LeastRequest.into() };
    let latest = context.worker.table.latest();
    let request = PickRequest::random(context.metrics.started(), context.metrics.is_safe());
    context.route().targets(context.target_draw).find_map(|target| {
        let split = context.local.table.pool(target.selector, &latest.table).splits().get(service)?;
        let entry = picker::pick(&settings, split.healthy_pool(version)?, &request).ok()?;
        entry.endpoint.try_begin(requests_max).filter(|_| !entry.endpoint.is_paused())
    })
}

/// Whether a retry could use a healthy endpoint with a free slot, other than the current one and those in `tried`.
pub fn has_healthy_endpoint(context: &RequestContext, tried: &[u64]) -> bool {
    let (route, latest) = (context.route(), context.worker.table.latest());
    let current = context.metrics.endpoint().map(|endpoint| endpoint.key);
    let is_available = |Entry { endpoint, health, .. }: &Entry| {
        *health == HealthStatus::Up
            && Some(endpoint.key) != current
            && !tried.contains(&endpoint.key)
            && endpoint.has_room(route.load_balancing.requests_max)
    };
    route.targets(context.target_draw).any(|target| {
        let pool = context.local.table.pool(target.selector, &latest.table);
        pool.entries()
            .iter()
            .any(|entry| is_available(entry) && !deploy::is_off_limits(pool, &entry.endpoint))
    })
}

/// Takes a slot at an endpoint of the route that [is being checked](Entry::is_being_checked).
pub fn being_checked(context: &RequestContext) -> Option<InFlight> {
    let (route, latest) = (context.route(), context.worker.table.latest());
    let pools = route
        .targets(context.target_draw)
        .map(|target| context.local.table.pool(target.selector, &latest.table));
    let mut checked = pools.flat_map(|pool| pool.entries()).filter(|entry| entry.is_being_checked);
    checked.find_map(|entry| entry.endpoint.try_begin(route.load_balancing.requests_max))
}

/// Returns whether the latest table takes `endpoint` to be running, or `None` if it is not a supervisor's copy.
pub fn copy_runs(context: &RequestContext, endpoint: &Endpoint) -> Option<bool> {
    let latest = context.worker.table.latest();
    let pool = latest.table.services.get(&endpoint.service)?;
    let entry = &pool.entries()[pool.index_of(endpoint.id_hash)?];
    entry.is_supervised.then_some(matches!(entry.health, HealthStatus::Up | HealthStatus::Unproven))
}

/// Whether the route has an endpoint that speaks HTTP/1.
pub fn has_http1_endpoint(context: &RequestContext) -> bool {
    let latest = context.worker.table.latest();
    context.route().targets(context.target_draw).any(|target| {
        let pool = context.local.table.pool(target.selector, &latest.table);
        pool.rotation().any(|entry| !entry.endpoint.protocol.is_http2())
    })
}

/// Whether `endpoint` belongs to one of the route's targets and may get new requests.
pub fn is_eligible(context: &RequestContext, endpoint: &Endpoint) -> bool {
    let latest = context.worker.table.latest();
    context.route().targets(context.target_draw).any(|target| {
        let pool = context.local.table.pool(target.selector, &latest.table);
        let index = pool.index_of(endpoint.id_hash);
        index.is_some_and(|i| pool.entries()[i].endpoint.key == endpoint.key && pool.is_eligible(i))
            && !deploy::is_off_limits(pool, endpoint)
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
    let routes = &context.local.table.routes;
    context
        .route()
        .targets(context.target_draw)
        .next()
        .map_or(0, |target| routes.selector(target.selector).key())
}

/// Counts a request that got no slot, at an endpoint that it could have used.
pub fn count_refusal(context: &RequestContext) {
    let latest = context.worker.table.latest();
    for target in context.route().targets(context.target_draw) {
        if let Some(slot) = fastrand::choice(context.local.table.pool(target.selector, &latest.table).slots())
        {
            return slot.endpoint.record_refusal();
        }
    }
}
