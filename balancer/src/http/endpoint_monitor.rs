//! Tracks which endpoints are down or draining, for the requests that are already in flight there.
//!
//! Each worker compares the table with the previous one a few times a second, and examines the services that differ.
//! Requests register nowhere: when an endpoint with requests in flight changes, the worker wakes all of its tasks, and
//! each looks up its own endpoint.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;

use crate::pool::{Endpoint, Entry, HealthStatus};
use crate::table::Table;

#[cfg(test)]
mod tests;

/// How long requests keep waiting at an endpoint that is down. A server that is shutting down refuses connections and
/// fails its health checks, but still finishes its requests.
const DOWN_GRACE: Duration = Duration::from_secs(1);

/// The same for an endpoint that left the catalog without draining. A frozen process does so when its lease expires, and
/// is no longer probed. So does a working process that deregisters before it finishes its requests.
const REMOVED_GRACE: Duration = Duration::from_secs(5);

/// The endpoints that are not in normal service.
#[derive(Default)]
pub struct EndpointMonitor {
    previous: RefCell<Option<Arc<Table>>>,
    states: RefCell<HashMap<u64, State, RandomState>>,
}

struct State {
    endpoint: Arc<Endpoint>,
    give_up_at: Option<Instant>,
    draining_since: Option<Instant>,
    /// Whether the table is known to have this endpoint. If not, the state lasts only while it has requests.
    is_listed: bool,
    /// See [`EndpointMonitor::has_given_up_drain`].
    has_given_up: bool,
    /// The service in which its instance was last found.
    service: Arc<str>,
}

/// Returns the services that have another pool in the two tables, or a pause in either.
fn changed_services(previous: Option<&Table>, table: &Table) -> BTreeSet<Arc<str>> {
    let Some(previous) = previous else { return table.services.keys().cloned().collect() };
    let mut changed: BTreeSet<Arc<str>> =
        previous.pauses.keys().chain(table.pauses.keys()).cloned().collect();
    let mut old = previous.services.iter().peekable();
    for (service, pool) in table.services.iter() {
        while let Some((gone, _)) = old.next_if(|(other, _)| *other < service) {
            changed.insert(gone.clone());
        }
        if !old.next_if(|(other, _)| *other == service).is_some_and(|(_, was)| Arc::ptr_eq(was, pool)) {
            changed.insert(service.clone());
        }
    }
    changed.extend(old.map(|(gone, _)| gone.clone()));
    changed
}

fn entries_of<'a>(table: &'a Table, services: &'a BTreeSet<Arc<str>>) -> impl Iterator<Item = &'a Entry> {
    services.iter().filter_map(|service| table.services.get(service)).flat_map(|pool| pool.entries())
}

impl EndpointMonitor {
    /// Returns when requests should stop waiting for a response from the endpoint `key`, if it is down.
    #[inline]
    pub fn give_up_at(&self, key: u64) -> Option<Instant> {
        self.states.borrow().get(&key)?.give_up_at
    }

    /// Returns since when `endpoint` has been draining, or otherwise out of service. The next update examines it, because
    /// an endpoint that comes and goes between two updates is in neither table.
    pub fn draining_since(&self, endpoint: &Arc<Endpoint>) -> Option<Instant> {
        let unknown = || State {
            endpoint: endpoint.clone(),
            give_up_at: None,
            draining_since: None,
            is_listed: false,
            has_given_up: false,
            service: endpoint.service.clone(),
        };
        self.states.borrow_mut().entry(endpoint.key).or_insert_with(unknown).draining_since
    }

    /// Whether the instance of the endpoint `key` has drained, and then deregistered although it still has requests. A
    /// supervisor does that at the deadline, just before it stops the program.
    pub fn has_given_up_drain(&self, key: u64) -> bool {
        self.states.borrow().get(&key).is_some_and(|state| state.has_given_up)
    }

    /// Applies `table`. Returns whether an endpoint with requests in flight has gone down or started to drain.
    pub fn update(&self, table: &Arc<Table>, now: Instant) -> bool {
        let previous = self.previous.replace(Some(table.clone()));
        if previous.as_ref().is_some_and(|previous| Arc::ptr_eq(previous, table)) {
            return false;
        }
        let (mut states, mut has_news) = (self.states.borrow_mut(), false);
        let mut changed = changed_services(previous.as_deref(), table);
        changed.extend(states.values().filter(|state| !state.is_listed).map(|state| state.service.clone()));
        let before: HashMap<u64, State> =
            states.extract_if(|_, state| changed.contains(&state.service)).collect();
        let known = |key: &u64| before.get(key).map_or((None, None), |s| (s.give_up_at, s.draining_since));
        // The endpoints with requests in flight by instance, minus those that the loop finds in the table.
        let mut removed: HashMap<u64, Vec<&Arc<Endpoint>>> = HashMap::new();
        let listed =
            previous.iter().flat_map(|previous| entries_of(previous, &changed)).map(|entry| &entry.endpoint);
        for endpoint in
            listed.chain(before.values().map(|state| &state.endpoint)).filter(|e| e.in_flight() > 0)
        {
            removed.entry(endpoint.id_hash).or_default().push(endpoint);
        }
        let is_paused = |endpoint: &Endpoint| {
            table.pauses.get(&endpoint.service).is_some_and(|pause| pause.mode.is_total())
        };
        let mut record = |endpoint: &Arc<Endpoint>, entry: Option<&Entry>| {
            let health = entry.map(|entry| entry.health);
            let old = known(&endpoint.key);
            let (give_up_at, draining_since) = match health {
                Some(HealthStatus::Failing | HealthStatus::Down) => (old.0.or(Some(now + DOWN_GRACE)), None),
                Some(health) if health.tier().is_some() => (None, None),
                None if old == (None, None) => (Some(now + REMOVED_GRACE), Some(now)),
                _ => (old.0, old.1.or(Some(now))),
            };
            let draining_since = draining_since.or_else(|| is_paused(endpoint).then(|| old.1.unwrap_or(now)));
            has_news |= (give_up_at, draining_since) != old && endpoint.in_flight() > 0;
            let is_listed = entry.is_some_and(|entry| entry.endpoint.key == endpoint.key);
            if !is_listed || (give_up_at, draining_since) != (None, None) {
                let has_drained =
                    |old: &State| old.has_given_up || old.is_listed && old.draining_since.is_some();
                let service = entry.map_or(endpoint, |entry| &entry.endpoint).service.clone();
                let state = State {
                    endpoint: endpoint.clone(),
                    give_up_at,
                    draining_since,
                    is_listed,
                    has_given_up: entry.is_none() && before.get(&endpoint.key).is_some_and(has_drained),
                    service,
                };
                states.insert(endpoint.key, state);
            }
        };
        for entry in entries_of(table, &changed) {
            let Entry { endpoint, health, .. } = entry;
            if *health != HealthStatus::Up || is_paused(endpoint) {
                record(endpoint, Some(entry));
            }
            // An instance gets a new endpoint when its host name resolves differently. The old one shares its state.
            let Some(busy) = removed.get_mut(&endpoint.id_hash) else { continue };
            for same in busy.extract_if(.., |other| other.address == endpoint.address) {
                if same.key != endpoint.key {
                    record(same, Some(entry));
                }
            }
        }
        removed.into_values().flatten().for_each(|endpoint| record(endpoint, None));
        has_news
    }
}
