//! Keeps serving instances whose leases have expired, under `keepExpired`.
//!
//! An expiry only shows that an instance cannot reach the registry. [`rotation`] has the rules, which the SDK shares.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use failpoints::Bug;
use flux_client::rotation::{self, Member, Shares, TOGETHER};
use tracing::warn;

use super::State;
use crate::control::endpoint_state::EndpointState;
use crate::control::record::Record;
use crate::route::Selector;

/// The maximum number of dropped instances that are remembered for [`TOGETHER`].
const DROPPED_MAX: usize = 10_000;

/// Why an instance is taken to have expired.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    Event,
    /// A new catalog lacks it, so it may also have been deregistered.
    Absence,
    /// The new catalog is empty, so the registry may have lost its data.
    EmptyCatalog,
}

/// An instance that has recently expired and left the pools. It returns if the others expire too, or stop.
struct Dropped {
    at: Instant,
    authority: Arc<str>,
    record: Record,
}

impl Dropped {
    fn of(member: &EndpointState, at: Instant) -> Dropped {
        Dropped { at, authority: member.endpoint.authority.clone(), record: Record::clone(&member.record) }
    }
}

/// The expired instances.
#[derive(Default)]
pub(super) struct Expired {
    /// The endpoints that have been kept. Those that have since left or registered again are removed at the next review.
    kept: BTreeSet<String>,
    /// The services with an expiry in the change that is being applied, each with the endpoints that it may keep.
    pending: BTreeMap<Arc<str>, Vec<(String, Evidence)>>,
    dropped: BTreeMap<String, Dropped>,
    /// By service, the current or recent shares, and when they were last seen. A deploy's candidate does not count.
    favoured: BTreeMap<String, (Shares, Instant)>,
    has_changed: bool,
}

impl Expired {
    /// Call it at a reset, which may hide a later registration or deregistration.
    pub(super) fn forget_dropped(&mut self) {
        self.dropped.clear();
    }

    fn dropped_by_service(&self) -> BTreeMap<&str, Vec<&Dropped>> {
        let mut services = BTreeMap::<&str, Vec<&Dropped>>::new();
        for dropped in self.dropped.values() {
            services.entry(&dropped.record.service).or_default().push(dropped);
        }
        services
    }

    fn remember(&mut self, dropped: Dropped) {
        if self.dropped.len() < DROPPED_MAX {
            self.dropped.insert(dropped.record.id.clone(), dropped);
        }
    }
}

impl State {
    /// Iterates over the records that are kept, each with the time of its expiry.
    pub fn expired(&self) -> impl Iterator<Item = (&Record, Instant)> {
        let members = self.expired.kept.iter().filter_map(|id| self.endpoints.get(id));
        members.filter_map(|member| Some((&*member.record, member.expired_at?)))
    }

    /// Returns whether [`State::expired`] has changed since the last call.
    pub fn take_expired_changed(&mut self) -> bool {
        std::mem::take(&mut self.expired.has_changed)
    }

    /// Keeps the endpoint `id`, whose lease expired `at` that time.
    pub fn keep_expired(&mut self, id: &str, at: Instant) {
        let mark = |member: &mut EndpointState| {
            member.expired_at = Some(at);
            member.expires_at = None;
        };
        if self.endpoints.change(id, mark).is_some() {
            self.expired.kept.insert(id.to_owned());
            self.expired.has_changed = true;
            self.touch(id);
        }
    }

    /// Removes the endpoint `id` if it is kept, and does not let it return.
    pub fn drop_expired(&mut self, id: &str, why: &str, now: Instant) {
        self.expired.dropped.remove(id);
        if self.endpoints.get(id).is_some_and(|member| member.expired_at.is_some()) {
            warn!(instance = id, why, "no longer serving an expired instance");
            self.remove(id, now);
        }
    }

    /// Keeps the dropped instances at `hosts` from returning. The registry cannot drain them, because it has no record of them.
    pub fn forget_dropped_at(&mut self, hosts: &BTreeSet<String>) {
        self.expired
            .dropped
            .retain(|_, dropped| !hosts.contains(flux_records::host_of_url(&dropped.record.url)));
    }

    /// Notes an expiry. Returns whether the endpoint stays until [`State::judge_expiries`], or is kept already.
    pub(super) fn expire(&mut self, id: &str, evidence: Evidence, now: Instant) -> bool {
        let Some(member) = self.endpoints.get(id) else { return false };
        if member.expired_at.is_some() {
            return true;
        }
        if self.pools.routes().keep_expired().is_zero() || !member.is_probed() {
            return false;
        }
        let may_stay = member.seems_alive()
            && !rotation::may_have_crashed(member.down_at, member.record.ttl(), now)
            && self.obstacle_to_keeping(member).is_none();
        if !may_stay {
            return false;
        }
        let pending = self.expired.pending.entry(member.endpoint.service.clone()).or_default();
        pending.push((id.to_owned(), evidence));
        self.endpoints.change(id, |member| member.expired_at = Some(now));
        true
    }

    /// Keeps the endpoints that the last change has expired if they are most of their service, and otherwise removes them.
    pub(super) fn judge_expiries(&mut self, now: Instant) {
        if !self.expired.pending.is_empty() {
            self.recall_dropped(now);
            self.reject_lone_expiries(now);
        }
        for (service, pending) in std::mem::take(&mut self.expired.pending) {
            let are_kept = rotation::keeps_expired(&self.members(&service), self.shares(&service));
            for (id, evidence) in pending {
                // It may have been rejected, or the same change may have registered it again.
                if self.endpoints.get(&id).is_none_or(|member| member.expired_at.is_none()) {
                    continue;
                }
                if are_kept {
                    self.serve_expired(&service, &id, now, now);
                } else {
                    self.reject_expired(&id, evidence, now);
                }
            }
        }
    }

    /// Rejects the endpoints that the last change has expired, and that look as if they had crashed.
    fn reject_lone_expiries(&mut self, now: Instant) {
        let (dropped, mut lone) = (self.expired.dropped_by_service(), Vec::new());
        for (service, pending) in &self.expired.pending {
            let together = self.expired_together(service, dropped.get(&**service).map_or(&[], Vec::as_slice));
            let is_lone = |member: &EndpointState| {
                member.expired_at.is_some()
                    && !member.record.has_automatic_port
                    && !together.contains(&*member.record.url)
            };
            lone.extend(
                pending.iter().filter(|(id, _)| self.endpoints.get(id).is_some_and(is_lone)).cloned(),
            );
        }
        lone.into_iter().for_each(|(id, evidence)| self.reject_expired(&id, evidence, now));
    }

    /// Treats the endpoint `id`, which has just expired, as it would be treated without `keepExpired`.
    fn reject_expired(&mut self, id: &str, evidence: Evidence, now: Instant) {
        let Some(member) = self.endpoints.get(id) else { return };
        match evidence {
            Evidence::Event => self.expired.remember(Dropped::of(member, now)),
            Evidence::Absence => {}
            Evidence::EmptyCatalog => {
                self.endpoints.change(id, |member| member.expired_at = None);
                return self.hold_stale(id, now);
            }
        }
        self.remove(id, now);
    }

    /// Applies [`rotation::expired_together`] to the expired endpoints of `service` and to its `dropped` instances.
    fn expired_together<'a>(&'a self, service: &str, dropped: &[&'a Dropped]) -> BTreeSet<&'a str> {
        let whole = Selector::of(service);
        let members = self.endpoints.matching(&whole);
        let members = members.filter_map(|member| Some((&*member.record.url, member.expired_at?)));
        rotation::expired_together(
            members.chain(dropped.iter().map(|dropped| (&*dropped.record.url, dropped.at))),
        )
    }

    /// Takes back the recently dropped instances of each service in which the expired ones are the majority by now.
    fn recall_dropped(&mut self, now: Instant) {
        self.expired.dropped.retain(|_, dropped| now < dropped.at + TOGETHER);
        let mut ids = BTreeSet::new();
        for (service, dropped) in self.expired.dropped_by_service() {
            let (together, mut replaced) = (self.expired_together(service, &dropped), BTreeMap::new());
            let mut candidates = Vec::from_iter(dropped.iter().map(|dropped| &dropped.record));
            candidates.retain(|record| {
                (record.has_automatic_port || together.contains(&*record.url))
                    && !*replaced.entry(&record.version).or_insert_with(|| self.is_replaced(record))
            });
            let mut members = self.members(service);
            members.extend(candidates.iter().map(|record| Member {
                version: &record.version,
                is_expired: true,
                is_healthy: true,
            }));
            if rotation::keeps_expired(&members, self.shares(service)) {
                ids.extend(candidates.into_iter().map(|record| record.id.clone()));
            }
        }
        let returning = self.expired.dropped.extract_if(.., |id, _| ids.contains(id));
        for (id, Dropped { at, record, .. }) in Vec::from_iter(returning) {
            let service = record.service.clone();
            // It is not new at its address, where its process may have other services.
            self.upsert(record, None, false, now);
            self.serve_expired(&service, &id, at, now);
        }
    }

    /// Keeps the endpoint `id`, and checks it at once.
    fn serve_expired(&mut self, service: &str, id: &str, expired_at: Instant, now: Instant) {
        warn!(%service, instance = id, "serving an expired instance while it passes its health checks");
        self.keep_expired(id, expired_at);
        self.endpoints.change(id, |member| member.probe_due = member.probe_due.min(now));
    }

    /// Ends the expired records at the host and port that `id` has just taken.
    pub(super) fn displace_expired(&mut self, id: &str, now: Instant) {
        let Expired { kept, pending, dropped, .. } = &mut self.expired;
        let endpoint = self.endpoints.by_id()[id].endpoint.clone();
        dropped.retain(|other, it| other != id && it.authority != endpoint.authority);
        if kept.is_empty() && pending.is_empty() {
            return;
        }
        for other in
            self.occupancy.at(&endpoint.address.host, endpoint.address.port).cloned().collect::<Vec<_>>()
        {
            self.drop_expired(&other, "another instance has registered at its address", now);
        }
    }

    /// Counts the expired instances again, and removes those that may no longer stay, apart from those that fail a check.
    pub(super) fn review_expired(&mut self, now: Instant) {
        self.note_shares(now);
        self.recall_dropped(now);
        let Expired { kept, has_changed, .. } = &mut self.expired;
        let (members, count) = (self.endpoints.by_id(), kept.len());
        kept.retain(|id| members.get(id.as_str()).is_some_and(|member| member.expired_at.is_some()));
        *has_changed |= kept.len() < count;
        let limit = self.pools.routes().keep_expired();
        let mut replaced = BTreeMap::new();
        let mut needed = BTreeMap::new();
        let mut ended = Vec::new();
        let mut spare = Vec::new();
        for member in self.expired.kept.iter().map(|id| &members[id.as_str()]) {
            let version = (&member.record.service, &member.record.version);
            let service = &member.endpoint.service;
            let is_needed = || rotation::keeps_expired(&self.members(service), self.shares(service));
            let why = if member.expired_at.is_some_and(|at| now.saturating_duration_since(at) >= limit) {
                Some("keepExpired has passed")
            } else if *replaced.entry(version).or_insert_with(|| self.is_replaced(&member.record)) {
                let may_return = rotation::may_return(&member.record.version, self.shares(service));
                spare.extend(member.expired_at.filter(|_| may_return).map(|at| Dropped::of(member, at)));
                Some("another version has replaced it")
            } else if self.has_successor(member, now) {
                Some("another instance has registered at its address")
            } else if let Some(obstacle) = self.obstacle_to_keeping(member) {
                Some(obstacle)
            } else if !*needed.entry(service).or_insert_with(is_needed) {
                spare.extend(member.expired_at.map(|at| Dropped::of(member, at)));
                Some("the registered instances can take its requests")
            } else {
                None
            };
            ended.extend(why.map(|why| (member.record.id.clone(), why)));
        }
        for (id, why) in ended {
            self.drop_expired(&id, why, now);
            self.expired.kept.remove(&id);
            self.expired.has_changed = true;
        }
        spare.into_iter().for_each(|dropped| self.expired.remember(dropped));
    }

    /// A record counts as healthy only after its first check, because a rollback of the registry brings back the records of
    /// stopped copies.
    fn members(&self, service: &str) -> Vec<Member<'_>> {
        let whole = Selector::of(service);
        let members = self.endpoints.matching(&whole).map(|it| Member {
            version: &it.record.version,
            is_expired: it.expired_at.is_some(),
            is_healthy: it.is_up() && it.passes_checks() && it.expires_at.is_none(),
        });
        members.collect()
    }

    /// Returns the current or recent shares of `service`. Until a deploy ends, its old version must be able to take all requests back.
    fn shares(&self, service: &str) -> &Shares {
        static NONE: Shares = Shares::new();
        self.expired.favoured.get(service).map_or(&NONE, |(shares, _)| shares)
    }

    fn note_shares(&mut self, now: Instant) {
        let favoured = &mut self.expired.favoured;
        favoured.retain(|_, (_, seen)| now < *seen + TOGETHER);
        if self.pools.routes().keep_expired().is_zero() {
            return;
        }
        for (service, shares) in self.pools.traffic() {
            let shares = match self.pools.deploys().get(service) {
                Some(deploy) => [(deploy.old.clone(), 100)].into(),
                None => shares.clone(),
            };
            favoured.insert(service.clone(), (shares, now));
        }
    }

    /// Returns whether a later registration at the host and port of `member` has outlived it. One process may register
    /// several services, whose leases then expire within a TTL of each other.
    fn has_successor(&self, member: &EndpointState, now: Instant) -> bool {
        let (address, record) = (&member.endpoint.address, &member.record);
        member.expired_at.is_some_and(|at| now >= at + record.ttl().min(TOGETHER))
            && self
                .occupancy
                .at(&address.host, address.port)
                .filter_map(|id| self.endpoints.get(id))
                .any(|it| it.expired_at.is_none() && it.record.incarnation > record.incarnation)
    }

    /// Iterates over the selectors of all routes that reach `record` of `service`.
    fn selectors_for<'a>(
        &'a self,
        service: &'a Arc<str>,
        record: &'a Record,
    ) -> impl Iterator<Item = &'a Selector> {
        let routes = self.pools.routes();
        let registered = routes.subsets_of(service).map(|(subset, _)| &subset.selector);
        routes.selectors_of(service).chain(registered).filter(|selector| record.is_selected_by(selector))
    }

    fn obstacle_to_keeping(&self, member: &EndpointState) -> Option<&'static str> {
        if !member.is_routed || !member.is_probed() || failpoints::is(Bug::ExpiredNotKept) {
            return Some("it is not checked any more");
        }
        // A former primary still passes its health check.
        let is_tagged = self
            .selectors_for(&member.endpoint.service, &member.record)
            .any(|selector| selector.tag.is_some());
        (is_tagged && !failpoints::is(Bug::TaggedExpiredKept)).then_some("a route selects it by a tag")
    }

    /// Returns whether other versions have taken over from that of `record`.
    fn is_replaced(&self, record: &Record) -> bool {
        let Record { service, version, .. } = record;
        let has_share =
            self.pools.traffic().get(service).is_some_and(|all| rotation::has_share(all, version));
        let is_deploying = self.pools.deploys().get(service).is_some_and(|deploy| !deploy.is_standby);
        if has_share
            || is_deploying
            || self.selectors_for(&service.as_str().into(), record).any(|selector| selector.version.is_some())
        {
            return false;
        }
        rotation::is_replaced(version, &self.members(service), self.shares(service))
    }
}
