//! Keeps serving instances whose leases have expired, under `keepExpired`.
//!
//! An expiry only shows that an instance cannot reach the registry. If more than half of a service's instances expire
//! together, the likely cause is a network fault or a credential, and the balancer trusts its own health checks instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use failpoints::Bug;
use tracing::warn;

use super::State;
use crate::control::endpoint_state::{EndpointState, Verdict};
use crate::control::record::Record;
use crate::route::Selector;

/// Leases that expire within this time count as having expired together. Their last heartbeats were up to a TTL apart.
const TOGETHER: Duration = Duration::from_secs(60);

/// The maximum number of dropped instances that are remembered for that time.
const DROPPED_MAX: usize = 10_000;

/// Why an instance is taken to have expired.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    Event,
    /// A new catalog lacks it, so it may also have been deregistered.
    Absence,
}

/// An instance that has recently expired, and has left the pools.
struct Dropped {
    at: Instant,
    service: Arc<str>,
    authority: Arc<str>,
    /// Set if it returns should most of the others expire too.
    record: Option<Record>,
}

/// The endpoints of one service that can take requests.
#[derive(Default)]
struct Census {
    /// The ids of those that have expired.
    kept: Vec<String>,
    /// The numbers of registered ones that have passed their last check, and that have not had one.
    up: usize,
    unproven: usize,
}

/// The expired instances.
#[derive(Default)]
pub(super) struct Expired {
    /// The endpoints that have been kept. Those that have since left or registered again are removed at the next review.
    kept: BTreeSet<String>,
    /// The services with an expiry in the change that is being applied, each with the endpoints that it may keep.
    pending: BTreeMap<Arc<str>, Vec<(String, Evidence)>>,
    dropped: BTreeMap<String, Dropped>,
    /// The services whose endpoints are kept only until enough registered ones have passed their first check. After a
    /// rollback of the registry, those may be the records of stopped copies.
    provisional: BTreeSet<Arc<str>>,
    /// By service, the versions that have or recently had a share, and when that was last seen. A deploy's candidate does
    /// not count.
    favoured: BTreeMap<String, (Vec<String>, Instant)>,
    has_changed: bool,
}

impl Expired {
    /// Call it at a reset, which may hide a later registration or deregistration.
    pub(super) fn forget_dropped(&mut self) {
        self.dropped.clear();
    }

    fn remember(&mut self, member: &EndpointState, may_return: bool, at: Instant) {
        if self.dropped.len() < DROPPED_MAX {
            let (service, authority) = (member.endpoint.service.clone(), member.endpoint.authority.clone());
            let record = may_return.then(|| member.record.clone());
            self.dropped.insert(member.record.id.clone(), Dropped { at, service, authority, record });
        }
    }
}

impl State {
    /// Iterates over the records that are kept, each with the time of its expiry.
    pub fn expired(&self) -> impl Iterator<Item = (&Record, Instant)> {
        let members = self.expired.kept.iter().filter_map(|id| self.endpoints.by_id().get(id));
        members.filter_map(|member| Some((&member.record, member.expired_at?)))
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

    /// Removes the endpoint `id` if it is kept.
    pub fn drop_expired(&mut self, id: &str, why: &str, now: Instant) {
        if self.endpoints.by_id().get(id).is_some_and(|member| member.expired_at.is_some()) {
            warn!(instance = id, why, "no longer serving an expired instance");
            self.remove(id, now);
        }
    }

    /// Notes an expiry. Returns whether the endpoint stays until [`State::judge_expiries`], or is kept already.
    pub(super) fn expire(&mut self, id: &str, evidence: Evidence, now: Instant) -> bool {
        let Some(member) = self.endpoints.by_id().get(id) else { return false };
        if member.expired_at.is_some() {
            return true;
        }
        if self.pools.routes().keep_expired().is_zero() || !member.is_probed() {
            return false;
        }
        let may_stay = member.passes_checks() && self.obstacle_to_keeping(member).is_none();
        let pending = self.expired.pending.entry(member.endpoint.service.clone()).or_default();
        if !may_stay {
            self.expired.remember(member, false, now);
            return false;
        }
        pending.push((id.to_owned(), evidence));
        self.endpoints.change(id, |member| member.expired_at = Some(now));
        true
    }

    /// Keeps the endpoints that the last change has expired if they are most of their service, and otherwise removes them.
    pub(super) fn judge_expiries(&mut self, now: Instant) {
        for (service, mut pending) in std::mem::take(&mut self.expired.pending) {
            // The same change may have registered one again.
            pending
                .retain(|(id, _)| self.endpoints.by_id().get(id).is_some_and(|it| it.expired_at.is_some()));
            let is_recent = |it: &Dropped| it.service == service && now < it.at + TOGETHER;
            let Census { kept, up, unproven } = self.census(&service);
            let expired = kept.len() + self.expired.dropped.values().filter(|it| is_recent(it)).count();
            if expired <= up {
                for (id, evidence) in pending {
                    let Some(member) = self.endpoints.by_id().get(&id) else { continue };
                    self.expired.remember(member, evidence == Evidence::Event, now);
                    self.remove(&id, now);
                }
                continue;
            }
            if expired <= up + unproven {
                self.expired.provisional.insert(service.clone());
            }
            let returning = self.expired.dropped.extract_if(.., |_, it| is_recent(it) && it.record.is_some());
            let returning: Vec<Record> = returning.filter_map(|(_, it)| it.record).collect();
            let ids = pending.into_iter().map(|(id, _)| id).chain(returning.iter().map(|it| it.id.clone()));
            let ids: Vec<String> = ids.collect();
            // These are not new at their addresses, where their processes may have other services.
            returning.into_iter().for_each(|record| self.upsert(record, None, false, now));
            for id in ids {
                warn!(%service, instance = id, "serving an expired instance while it passes its health checks");
                self.keep_expired(&id, now);
                self.endpoints.change(&id, |member| member.probe_due = member.probe_due.min(now));
            }
        }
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

    /// Removes the kept endpoints that may no longer stay, apart from those that fail a check.
    pub(super) fn review_expired(&mut self, now: Instant) {
        self.note_shares(now);
        self.review_provisional(now);
        let Expired { kept, dropped, has_changed, .. } = &mut self.expired;
        dropped.retain(|_, it| now < it.at + TOGETHER);
        let (members, count) = (self.endpoints.by_id(), kept.len());
        kept.retain(|id| members.get(id).is_some_and(|member| member.expired_at.is_some()));
        *has_changed |= kept.len() < count;
        let (limit, mut replaced) = (self.pools.routes().keep_expired(), BTreeMap::new());
        let mut ended = Vec::new();
        for member in self.expired.kept.iter().map(|id| &members[id]) {
            let version = (&member.record.service, &member.record.version);
            let why = if member.expired_at.is_some_and(|at| now.saturating_duration_since(at) >= limit) {
                Some("keepExpired has passed")
            } else if *replaced.entry(version).or_insert_with(|| self.is_replaced(member)) {
                Some("another version has replaced it")
            } else if self.has_successor(member, now) {
                Some("another instance has registered at its address")
            } else {
                self.obstacle_to_keeping(member)
            };
            ended.extend(why.map(|why| (member.record.id.clone(), why)));
        }
        for (id, why) in ended {
            self.drop_expired(&id, why, now);
            self.expired.kept.remove(&id);
            self.expired.has_changed = true;
        }
    }

    fn census(&self, service: &Arc<str>) -> Census {
        let (whole, mut census) = (Selector::of(service.clone()), Census::default());
        for member in self.endpoints.matching(&whole) {
            if member.expired_at.is_some() {
                census.kept.push(member.record.id.clone());
            } else if member.is_probed() && member.passes_checks() && member.expires_at.is_none() {
                census.up += usize::from(member.verdict == Verdict::Up);
                census.unproven += usize::from(member.verdict != Verdict::Up);
            }
        }
        census
    }

    fn review_provisional(&mut self, now: Instant) {
        for service in std::mem::take(&mut self.expired.provisional) {
            let Census { kept, up, unproven } = self.census(&service);
            if kept.len() <= up {
                for id in kept {
                    self.drop_expired(&id, "the registered instances can take its requests", now);
                }
            } else if kept.len() <= up + unproven {
                self.expired.provisional.insert(service);
            }
        }
    }

    fn note_shares(&mut self, now: Instant) {
        let favoured = &mut self.expired.favoured;
        favoured.retain(|_, (_, seen)| now < *seen + TOGETHER);
        if self.pools.routes().keep_expired().is_zero() {
            return;
        }
        for (service, shares) in self.pools.traffic() {
            let versions: Vec<String> = match self.pools.deploys().get(service) {
                Some(deploy) => vec![deploy.old.clone()],
                None => shares.iter().filter(|(_, share)| **share > 0).map(|(it, _)| it.clone()).collect(),
            };
            favoured.insert(service.clone(), (versions, now));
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
                .filter_map(|id| self.endpoints.by_id().get(id))
                .any(|it| it.expired_at.is_none() && it.record.incarnation > record.incarnation)
    }

    /// Iterates over the selectors of all routes that reach `member`.
    fn selectors_for<'a>(&'a self, member: &'a EndpointState) -> impl Iterator<Item = &'a Selector> {
        let (routes, service) = (self.pools.routes(), &member.endpoint.service);
        let registered = routes.subsets_of(service).map(|(subset, _)| &subset.selector);
        routes
            .selectors_of(service)
            .chain(registered)
            .filter(|selector| member.record.is_selected_by(selector))
    }

    fn obstacle_to_keeping(&self, member: &EndpointState) -> Option<&'static str> {
        if !member.is_routed || !member.is_probed() || failpoints::is(Bug::ExpiredNotKept) {
            return Some("it is not checked any more");
        }
        // A former primary still passes its health check.
        let is_tagged = self.selectors_for(member).any(|selector| selector.tag.is_some());
        (is_tagged && !failpoints::is(Bug::TaggedExpiredKept)).then_some("a route selects it by a tag")
    }

    /// Returns whether other versions have taken over from that of `member`. The shares of a deploy end with its losing
    /// version's last record, so such an endpoint would otherwise get requests again.
    fn is_replaced(&self, member: &EndpointState) -> bool {
        let Record { service, version, .. } = &member.record;
        let has_share =
            self.pools.traffic().get(service).and_then(|all| all.get(version)).is_some_and(|it| *it > 0);
        let is_deploying = self.pools.deploys().get(service).is_some_and(|deploy| !deploy.is_standby);
        if has_share || is_deploying || self.selectors_for(member).any(|selector| selector.version.is_some())
        {
            return false;
        }
        let whole = Selector::of(member.endpoint.service.clone());
        if let Some((favoured, _)) = self.expired.favoured.get(service)
            && !favoured.contains(version)
            && self.endpoints.matching(&whole).any(|it| favoured.contains(&it.record.version) && it.is_up())
        {
            return true;
        }
        let registered = || self.endpoints.matching(&whole).filter(|it| it.expired_at.is_none());
        registered().any(EndpointState::is_up) && registered().all(|it| it.record.version != *version)
    }
}
