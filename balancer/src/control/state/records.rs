//! Adds, updates and removes the endpoints of a [`State`] as records, routes, host addresses and TLS files change.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use super::{Evidence, State};
use crate::control::endpoint_state::{EndpointState, Superseded, Verdict};
use crate::control::occupancy::{self, Place};
use crate::control::record::{InstanceStatus, Record};
use crate::control::sessions::{self, KeptSessions};
use crate::pool::{Address, Endpoint, Protocol, TlsTarget};
use crate::route::Routes;

impl State {
    /// Replaces the routes. Endpoints whose configured protocol changes are recreated.
    pub fn set_routes(&mut self, routes: Arc<Routes>, now: Instant) {
        self.pools.set_routes(routes, now);
        self.forms.clear();
        for id in self.endpoints.by_id().keys().cloned().collect::<Vec<_>>() {
            self.review(&id, now);
        }
    }

    /// Applies the current routes to the endpoint `id`.
    pub(super) fn review(&mut self, id: &str, now: Instant) {
        // The new routes may select other instances.
        self.obstacles.touch(id);
        self.review_routing(id, now);
        let member = &self.endpoints.by_id()[id];
        if member.endpoint.protocol != self.protocol(&member.record) {
            self.recreate(id, now);
        } else if let Some(kept) = &member.sessions {
            let timeout = sessions::idle_timeout(self.pools.routes(), &member.record);
            if timeout != Some(kept.idle_timeout) {
                self.keep_sessions(id, now);
                self.touch(id);
            }
        }
    }

    /// Handles new addresses of the host `name`. `is_move` tells whether it has lost an address.
    pub fn addresses_changed(&mut self, name: &str, is_move: bool, now: Instant) {
        for id in self.occupancy.on_host(name).cloned().collect::<Vec<_>>() {
            if is_move {
                self.reconnect(&id);
            } else if matches!(self.endpoints.by_id()[&id].verdict, Verdict::Up | Verdict::Unproven) {
                continue;
            }
            self.endpoints.change(&id, |member| member.recheck(now));
            self.touch(&id);
        }
    }

    /// Reads the TLS files that have changed. The endpoints that use them get new connections and a health check.
    pub fn reload_tls(&mut self, now: Instant) {
        if !self.tls.reload() {
            return;
        }
        let is_outdated = |member: &&EndpointState| {
            let endpoint = &member.endpoint;
            endpoint.address.is_tls && self.tls.is_outdated(&endpoint.service, endpoint.tls.as_deref())
        };
        let outdated = self.endpoints.iter().filter(is_outdated);
        for id in outdated.map(|member| member.endpoint.id.clone()).collect::<Vec<_>>() {
            if self.endpoints.by_id()[&id].unusable.is_some() {
                self.recreate(&id, now);
                self.occupancy.insert(&self.endpoints.by_id()[&id]);
                self.settle(&id, now);
                continue;
            }
            self.reconnect(&id);
            self.endpoints.change(&id, |member| (member.probe_due, member.probe_running) = (now, None));
            self.touch(&id);
        }
    }

    /// Replaces the endpoint of `id` and keeps its health, so that new requests use new connections.
    fn reconnect(&mut self, id: &str) {
        let Some(mut member) = self.endpoints.remove(id) else { return };
        let (endpoint, _) = self.new_endpoint(&member.record);
        self.obstacles.retire(member.replace_endpoint(endpoint));
        self.endpoints.insert(member);
    }

    pub(super) fn reset(&mut self, records: Vec<Record>, now: Instant) {
        self.expired.forget_dropped();
        let listed: BTreeSet<&str> = records.iter().map(|r| r.id.as_str()).collect();
        let mut gone: Vec<Arc<str>> =
            self.endpoints.by_id().keys().filter(|id| !listed.contains(id.as_ref())).cloned().collect();
        let evidence = if records.is_empty() { Evidence::EmptyCatalog } else { Evidence::Absence };
        gone.retain(|id| !self.expire(id, evidence, now));
        if records.is_empty() {
            self.epoch += 1;
            gone.iter().for_each(|id| self.hold_stale(id, now));
            return;
        }
        gone.iter().for_each(|id| self.remove(id, now));
        records.into_iter().for_each(|record| self.put(record, None, now));
    }

    /// Keeps `id`, which an empty catalog lacks, until it fails or the hold has passed.
    pub(super) fn hold_stale(&mut self, id: &str, now: Instant) {
        let at = now + self.policy.hold;
        self.endpoints.change(id, |member| member.expires_at = member.expires_at.or(Some(at)));
        self.obstacles.touch(id);
    }

    /// Adds or updates a record. `written_at` is `None` if it comes from a snapshot, and may therefore be of any age.
    pub(super) fn put(&mut self, record: Record, written_at: Option<Instant>, now: Instant) {
        self.upsert(record, written_at, true, now);
    }

    /// Like [`State::put`]. With `displaces`, a record that is new at its address ends the expired ones there.
    pub(super) fn upsert(
        &mut self,
        record: Record,
        written_at: Option<Instant>,
        displaces: bool,
        now: Instant,
    ) {
        let (id, protocol, epoch) = (record.id.clone(), self.protocol(&record), self.epoch);
        let before = self.endpoints.get(&id);
        if record.tags.read().or(before.and_then(|member| member.record.tags.read())).is_some() {
            self.retagged.insert(record.service.as_str().into());
        }
        let is_new_here = before.is_none_or(|member| member.record.url != record.url);
        let is_registration =
            is_new_here || before.is_some_and(|m| m.record.incarnation != record.incarnation);
        let starts_draining =
            record.intent == InstanceStatus::Drain && before.is_none_or(EndpointState::is_probed);
        // A rollback of the registry can bring back the drained record of a copy that has since registered again.
        let reverted =
            before.filter(|member| member.was_serving && record.incarnation < member.record.incarnation);
        let reverted =
            reverted.filter(|_| record.intent != InstanceStatus::Serve).map(|member| member.record.clone());
        if let Some(member) = before.filter(|member| member.is_same_endpoint(&record, protocol)) {
            self.occupancy.remove(member);
            self.endpoints.change(&id, |member| member.update(record, now));
            self.review_routing(&id, now);
        } else {
            self.remove(&id, now);
            let member = self.new_member(record, now);
            // The host name may have moved to the new instance.
            member
                .endpoint
                .host
                .iter()
                .filter(|host| !host.is_pending())
                .for_each(|h| h.refresh.notify_one());
            self.endpoints.insert(member);
        }
        self.endpoints.change(&id, |member| {
            member.epoch = epoch;
            if is_registration {
                member.starting_since = written_at;
            }
        });
        self.touch(&id);
        let record = &self.endpoints.by_id()[id.as_str()].record;
        if let Some(lost) =
            (starts_draining && record.is_being_replaced()).then(|| record.clone()).or(reverted)
        {
            self.open_vacancy(lost, now);
        } else {
            self.note_successor(&record.clone());
        }
        if is_new_here && displaces {
            self.displace_expired(&id, now);
        }
        let member = &self.endpoints.by_id()[id.as_str()];
        let Some(place) = Place::of(member) else { return };
        let previous = self.occupancy.newest(&place).cloned();
        self.occupancy.insert(member);
        previous.as_deref().into_iter().chain([id.as_str()]).for_each(|id| self.settle(id, now));
        if is_registration {
            self.supersede_refusing(&id, &place, is_new_here, now);
        }
        if starts_draining {
            self.keep_sessions(&id, now);
            self.begin_held_drain(&id, now);
        }
    }

    pub(super) fn remove(&mut self, id: &str, now: Instant) {
        let Some(member) = self.endpoints.remove(id) else { return };
        self.pools.touch(&member);
        self.note_removal(&member, now);
        self.retagged.extend(member.record.tags.read().map(|_| member.endpoint.service.clone()));
        self.occupancy.remove(&member);
        let newest = Place::of(&member).and_then(|place| self.occupancy.newest(&place).cloned());
        self.obstacles.retire(member.endpoint);
        if let Some(newest) = newest {
            self.settle(&newest, now);
        }
    }

    /// Decides whether `id` is superseded, given the other records of its service at its URL.
    pub(super) fn settle(&mut self, id: &str, now: Instant) {
        let members = self.endpoints.by_id();
        let Some(member) = members.get(id) else { return };
        let place = Place::of(member);
        let Some(newest) = place.as_ref().and_then(|place| self.occupancy.newest(place)) else { return };
        let is_here = |other: &str| members.get(other).is_some_and(|other| Place::of(other) == place);
        let superseded = occupancy::within_service(member, newest, is_here, now);
        if superseded.as_ref() != member.superseded.as_deref() {
            self.set_superseded(id, superseded, now);
        }
    }

    /// Supersedes the records that were refusing connections when `id` registered at their host and port.
    fn supersede_refusing(&mut self, id: &str, place: &Place, is_new_here: bool, now: Instant) {
        for other in self.occupancy.take_refusing(place) {
            let members = self.endpoints.by_id();
            let Some(member) = members.get(other.as_str()) else { continue };
            match occupancy::across_services(member, &members[id], is_new_here, now) {
                None => self.occupancy.note_refusal(member),
                superseded => self.set_superseded(&other, superseded, now),
            }
        }
    }

    fn set_superseded(&mut self, id: &str, superseded: Option<Superseded>, now: Instant) {
        let is_news = self.endpoints.change(id, |member| {
            let is_news = superseded.is_some() && member.superseded.is_none();
            member.set_superseded(superseded, now);
            is_news
        });
        match is_news {
            Some(true) => self.record_health_change(id),
            _ => self.touch(id),
        }
    }

    /// Lets the draining endpoint `id` keep its sticky sessions, if the routes ask for that and it can serve them.
    fn keep_sessions(&mut self, id: &str, now: Instant) {
        let routes = self.pools.routes();
        // Sessions would keep every other client waiting.
        let is_awaited = self.endpoints.get(id).is_some_and(|member| self.holds_requests_for(&member.record));
        self.endpoints.change(id, |member| {
            let timeout =
                sessions::idle_timeout(routes, &member.record).filter(|_| member.can_serve() && !is_awaited);
            member.sessions =
                timeout.map(|timeout| Box::new(KeptSessions::new(&member.endpoint, timeout, now)));
        });
    }

    /// Replaces the endpoint of `id` and forgets its health. What is known about its record stays.
    fn recreate(&mut self, id: &str, now: Instant) {
        let Some(old) = self.endpoints.remove(id) else { return };
        let EndpointState { record, endpoint, expires_at, expired_at, epoch, superseded, .. } = old;
        self.obstacles.retire(endpoint);
        let record = Arc::unwrap_or_clone(record);
        let member =
            EndpointState { expires_at, expired_at, epoch, superseded, ..self.new_member(record, now) };
        self.endpoints.insert(member);
        self.touch(id);
    }

    fn new_member(&mut self, record: Record, now: Instant) -> EndpointState {
        let (endpoint, unusable) = self.new_endpoint(&record);
        let is_routed = self.is_routed(&record, &endpoint.service);
        EndpointState { is_routed, ..EndpointState::new(endpoint, record, unusable, &self.policy, now) }
    }

    /// Creates an endpoint with a new key. Also returns the reason why its URL cannot be used, if there is one.
    fn new_endpoint(&mut self, record: &Record) -> (Endpoint, Option<String>) {
        let parsed = Address::parse(&record.url);
        let checked = match &parsed {
            Ok(address) => self.check(&record.service, address),
            Err(error) => Err(error.to_string()),
        };
        let address = parsed.unwrap_or_default();
        let (host, tls, unusable) = match checked {
            Ok(tls) => (self.hosts.get(&address.host), tls, None),
            Err(why) => (None, None, Some(why)),
        };
        let endpoint = Endpoint::new(self.next_key, &record.id, &record.service, address)
            .with_host(host)
            .with_fallback_address(record.fallback_address)
            .with_networks(self.networks.clone())
            .with_tls(tls)
            .with_protocol(self.protocol(record))
            .with_queue(self.pending_queue.clone());
        endpoint.set_version(&record.version);
        endpoint.set_deadline(record.deadline());
        endpoint.set_paused(self.pools.pauses().contains_key(&*record.service));
        endpoint.set_requests_max(self.request_limits.get(&record.service).copied());
        self.next_key += 1;
        (endpoint, unusable)
    }

    /// Returns the TLS target of an `https` address. Fails if the host is a forbidden IP address, or cannot be verified.
    /// The addresses of a host name are checked with each connection.
    fn check(&mut self, service: &str, address: &Address) -> Result<Option<TlsTarget>, String> {
        if let Ok(ip) = address.host.parse() {
            self.networks.check(ip).map_err(|error| error.to_string())?;
        }
        address.is_tls.then(|| self.tls.target(service, &address.host)).transpose()
    }

    /// Returns the instance's own protocol, or else the one configured for its service.
    fn protocol(&self, record: &Record) -> Protocol {
        record.protocol.unwrap_or_else(|| self.pools.routes().protocol(&record.service))
    }
}
