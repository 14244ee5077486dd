//! Sends a connection that would wait for the next copy of its service to the draining one, while that
//! [admits it](crate::pool::HeldDrain).

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::atomic::{Ordering, fence};
use std::task::{Poll, ready};
use std::time::Duration;

use crate::clock;
use crate::http::context::RequestContext;
use crate::http::worker::Worker;
use crate::pool::{Endpoint, InFlight};
use crate::table::local::LocalTable;

/// How often a held connection looks for such a copy.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Returns a future that takes a slot at a draining endpoint of the route, other than those with a key in `tried`.
pub fn draining_slot(context: &RequestContext, tried: &[u64]) -> impl Future<Output = InFlight> + use<> {
    let (worker, local, route) = (context.worker.clone(), Rc::clone(&context.local), context.route_index);
    let (timer, tried) = (worker.deadlines.add(), tried.to_vec());
    poll_fn(move |cx| {
        loop {
            if let Some(slot) = take_slot(&worker, &local, route, &tried) {
                return Poll::Ready(slot);
            }
            ready!(timer.poll(cx, clock::now() + CHECK_INTERVAL));
        }
    })
}

fn take_slot(worker: &Worker, local: &LocalTable, route: usize, tried: &[u64]) -> Option<InFlight> {
    let (route, latest) = (local.table.routes.get(route), worker.table.latest());
    let admits = |endpoint: &Endpoint| {
        endpoint.held_drain().is_some_and(|drain| drain.admits_connections)
            && !worker.table.latest().table.pauses.contains_key(&endpoint.service)
    };
    let entries =
        route.targets(0).flat_map(|target| local.table.pool(target.selector, &latest.table).entries());
    let endpoints = entries.map(|entry| &entry.endpoint).filter(|endpoint| !tried.contains(&endpoint.key));
    let endpoint =
        endpoints.filter(|endpoint| admits(endpoint)).min_by_key(|endpoint| endpoint.in_flight())?;
    let slot = endpoint.try_begin(route.load_balancing.requests_max)?;
    // Either an operator's pause counts the slot, or its table is visible here.
    fence(Ordering::SeqCst);
    admits(endpoint).then_some(slot)
}
