//! The states of all endpoints, indexed by id, service, key and next deadline.
//!
//! The indexes let each event touch only the affected endpoints. With ten thousand endpoints and a hundred changes per
//! second, full scans would use all of the control thread's time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::endpoint_state::EndpointState;
use crate::route::Selector;

/// All endpoint states. Modifications go through [`EndpointSet::change`], which keeps the deadline indexes current.
#[derive(Default)]
pub struct EndpointSet {
    /// The states are boxed, because the map's nodes are often half empty.
    by_id: BTreeMap<Arc<str>, Box<EndpointState>>,
    /// Pairs of service name and instance id.
    by_service: BTreeSet<(Arc<str>, Arc<str>)>,
    /// Instance ids by endpoint key.
    ids: HashMap<u64, Arc<str>>,
    /// Endpoint keys by the time of their next probe.
    probes: BTreeSet<(Instant, u64)>,
    /// The same for the endpoints whose last probe was slow, which are not in `probes`.
    slow_probes: BTreeSet<(Instant, u64)>,
    /// Endpoint keys by the time of their next timer. See [`EndpointState::due`].
    timers: BTreeSet<(Instant, u64)>,
    slow_start: Duration,
}

impl EndpointSet {
    /// Creates an empty set.
    pub fn new(slow_start: Duration) -> EndpointSet {
        EndpointSet { slow_start, ..EndpointSet::default() }
    }

    pub fn by_id(&self) -> &BTreeMap<Arc<str>, Box<EndpointState>> {
        &self.by_id
    }

    pub fn get(&self, id: &str) -> Option<&EndpointState> {
        self.by_id.get(id).map(Box::as_ref)
    }

    /// Iterates over all endpoints, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &EndpointState> {
        self.by_id.values().map(Box::as_ref)
    }

    /// Iterates over the endpoints that match `selector`, ordered by id. If it names a service, only that service is
    /// scanned.
    pub fn matching<'a>(&'a self, selector: &Selector) -> impl Iterator<Item = &'a EndpointState> {
        let unfiltered = selector.service.is_none().then(|| self.iter());
        let of_service = selector.service.iter().flat_map(move |service| {
            let ids = self.by_service.range((service.clone(), Arc::default())..);
            ids.take_while(move |(s, _)| s == service).filter_map(move |(_, id)| self.get(id))
        });
        let all = unfiltered.into_iter().flatten().chain(of_service);
        all.filter(move |m| m.record.is_selected_by(selector))
    }

    /// Returns the instance id of the endpoint with this key.
    pub fn id_of(&self, key: u64) -> Option<&Arc<str>> {
        self.ids.get(&key)
    }

    /// Adds an endpoint whose id is not in the set.
    pub fn insert(&mut self, member: EndpointState) {
        let (id, key) = (member.endpoint.id.clone(), member.endpoint.key);
        self.requeue(key, [None; 3], deadlines(&member, self.slow_start));
        self.ids.insert(key, id.clone());
        self.by_service.insert((member.endpoint.service.clone(), id.clone()));
        self.by_id.insert(id, Box::new(member));
    }

    pub fn remove(&mut self, id: &str) -> Option<EndpointState> {
        let member = self.by_id.remove(id)?;
        let key = member.endpoint.key;
        self.requeue(key, deadlines(&member, self.slow_start), [None; 3]);
        self.ids.remove(&key);
        self.by_service.remove(&(member.endpoint.service.clone(), member.endpoint.id.clone()));
        Some(*member)
    }

    /// Applies `change` to one endpoint state and updates its deadlines. `change` must not replace the `endpoint`
    /// field.
    pub fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut EndpointState) -> T) -> Option<T> {
        let member = self.by_id.get_mut(id)?;
        let key = member.endpoint.key;
        let before = deadlines(member, self.slow_start);
        let result = change(member);
        let after = deadlines(member, self.slow_start);
        self.requeue(key, before, after);
        Some(result)
    }

    /// Moves `key` from its old to its new deadlines. See [`EndpointState::due`].
    fn requeue(&mut self, key: u64, before: [Option<Instant>; 3], after: [Option<Instant>; 3]) {
        for (nth, queue) in
            [&mut self.probes, &mut self.slow_probes, &mut self.timers].into_iter().enumerate()
        {
            if before[nth] != after[nth] {
                before[nth].map(|at| queue.remove(&(at, key)));
                queue.extend(after[nth].map(|at| (at, key)));
            }
        }
    }

    /// Adds the requests since the last call to every endpoint's outlier window.
    pub fn count_requests(&mut self, now: Instant) {
        // Counting does not affect deadlines, so it can bypass `change`.
        let has_new = |member: &&mut EndpointState| member.endpoint.served() != member.served_seen;
        self.by_id
            .values_mut()
            .map(Box::as_mut)
            .filter(has_new)
            .for_each(|member| member.count_requests(now));
    }

    /// Returns the number of endpoints that wait for their next probe.
    pub fn awaiting_probes(&self) -> usize {
        self.probes.len() + self.slow_probes.len()
    }

    /// Iterates over the ids whose probe is due by `now`, most overdue first. `slow` selects the endpoints whose last probe
    /// was slow, or the others.
    pub fn due_probes(&self, now: Instant, slow: bool) -> impl Iterator<Item = &Arc<str>> {
        let queue = if slow { &self.slow_probes } else { &self.probes };
        queue.range(..=(now, u64::MAX)).filter_map(|(_, key)| self.ids.get(key))
    }

    /// Iterates over the ids whose timer is due by `now`. See [`EndpointState::due`].
    pub fn due_timers(&self, now: Instant) -> impl Iterator<Item = &Arc<str>> {
        self.timers.range(..=(now, u64::MAX)).filter_map(|(_, key)| self.ids.get(key))
    }

    /// Returns the earliest deadline of any probe or timer. Probes of slow endpoints count only `with_slow`.
    pub fn next(&self, with_slow: bool) -> Option<Instant> {
        let queues = [&self.probes, &self.timers].into_iter().chain(with_slow.then_some(&self.slow_probes));
        queues.filter_map(BTreeSet::first).map(|(at, _)| *at).min()
    }
}

/// Returns the deadlines of `member` in `probes`, `slow_probes` and `timers`.
fn deadlines(member: &EndpointState, slow_start: Duration) -> [Option<Instant>; 3] {
    let [probe, timer] = member.due(slow_start);
    if member.is_probe_slow { [None, probe, timer] } else { [probe, None, timer] }
}
