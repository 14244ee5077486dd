//! All members, whom a selector means, and who is next. Pure.
//!
//! Whatever happens, only those are looked at that something is due for: with ten thousand, of which a hundred change each
//! second, it would else be all that is ever done.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::endpoint_state::EndpointState;
use crate::route::Selector;

/// Members by id. They change through [`EndpointSet::change`] alone, so that it is always known what is due when.
#[derive(Default)]
pub struct EndpointSet {
    by_id: BTreeMap<String, EndpointState>,
    /// Services, each with the ids of its members.
    by_service: BTreeSet<(Arc<str>, String)>,
    /// Ids by the keys of their endpoints.
    ids: HashMap<u64, String>,
    /// Keys of those that are probed next, and when.
    probes: BTreeSet<(Instant, u64)>,
    /// The same for whatever else comes with time alone: see [`EndpointState::due`].
    turns: BTreeSet<(Instant, u64)>,
    slow_start: Duration,
}

impl EndpointSet {
    /// Nobody yet.
    pub fn new(slow_start: Duration) -> EndpointSet {
        EndpointSet { slow_start, ..EndpointSet::default() }
    }

    /// To read.
    pub fn by_id(&self) -> &BTreeMap<String, EndpointState> {
        &self.by_id
    }

    /// Whom `selector` means, by id. If it names a service, nobody else is looked at.
    pub fn matching<'a>(&'a self, selector: &'a Selector) -> impl Iterator<Item = &'a EndpointState> {
        let everybody = selector.service.is_none().then(|| self.by_id.values());
        let of_service = selector.service.iter().flat_map(move |service| {
            let ids = self.by_service.range((service.clone(), String::new())..);
            ids.take_while(move |(s, _)| s == service).filter_map(move |(_, id)| self.by_id.get(id))
        });
        let all = everybody.into_iter().flatten().chain(of_service);
        all.filter(move |m| selector.matches(&m.record.service, &m.record.version))
    }

    /// Whose endpoint has this key.
    pub fn id_of(&self, key: u64) -> Option<&String> {
        self.ids.get(&key)
    }

    /// Adds one, in place of none.
    pub fn insert(&mut self, member: EndpointState) {
        let (id, key) = (member.record.id.clone(), member.endpoint.key);
        self.requeue(key, [None; 2], member.due(self.slow_start));
        self.ids.insert(key, id.clone());
        self.by_service.insert((member.endpoint.service.clone(), id.clone()));
        self.by_id.insert(id, member);
    }

    /// Takes one out.
    pub fn remove(&mut self, id: &str) -> Option<EndpointState> {
        let member = self.by_id.remove(id)?;
        let key = member.endpoint.key;
        self.requeue(key, member.due(self.slow_start), [None; 2]);
        self.ids.remove(&key);
        self.by_service.remove(&(member.endpoint.service.clone(), id.to_owned()));
        Some(member)
    }

    /// Changes one. Its endpoint stays the same.
    pub fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut EndpointState) -> T) -> Option<T> {
        let member = self.by_id.get_mut(id)?;
        let key = member.endpoint.key;
        let before = member.due(self.slow_start);
        let result = change(member);
        let after = member.due(self.slow_start);
        self.requeue(key, before, after);
        Some(result)
    }

    /// What was due for `key` is due at other times: see [`EndpointState::due`].
    fn requeue(&mut self, key: u64, before: [Option<Instant>; 2], after: [Option<Instant>; 2]) {
        for (nth, queue) in [&mut self.probes, &mut self.turns].into_iter().enumerate() {
            if before[nth] != after[nth] {
                before[nth].map(|at| queue.remove(&(at, key)));
                queue.extend(after[nth].map(|at| (at, key)));
            }
        }
    }

    /// Changes all.
    pub fn change_all(&mut self, mut change: impl FnMut(&mut EndpointState)) {
        for id in self.by_id.keys().cloned().collect::<Vec<_>>() {
            self.change(&id, &mut change);
        }
    }

    /// Tells everybody's window of the requests since the last time.
    pub fn count_requests(&mut self, now: Instant) {
        // Nothing is due because of a count, so this may go past `change`.
        self.by_id.values_mut().for_each(|member| member.count_requests(now));
    }

    /// Ids of those that are to be probed by `now`, who has been due for longest first.
    pub fn to_probe(&self, now: Instant) -> impl Iterator<Item = &String> {
        self.probes.range(..=(now, u64::MAX)).filter_map(|(_, key)| self.ids.get(key))
    }

    /// Ids of those whose turn has come by `now`: see [`EndpointState::due`].
    pub fn to_turn(&self, now: Instant) -> impl Iterator<Item = &String> {
        self.turns.range(..=(now, u64::MAX)).filter_map(|(_, key)| self.ids.get(key))
    }

    /// When the next of all these is due.
    pub fn next(&self) -> Option<Instant> {
        [&self.probes, &self.turns].into_iter().filter_map(BTreeSet::first).map(|(at, _)| *at).min()
    }
}
