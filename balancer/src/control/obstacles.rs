//! Tracks why this balancer cannot confirm a deploy barrier for an instance. Only instances that have changed, or that
//! are waiting for requests to end, are examined.
//!
//! # Why a drain is exact
//! A worker may hold an old table, so a new table alone does not stop requests. After publishing it, the control task
//! [closes](Endpoint::close) the endpoint and then reads its in-flight count. A worker increments that count and then
//! checks whether the endpoint is closed. So either the control task sees the request, or the worker sees the closed
//! endpoint and picks again. No worker has to respond, so an idle one delays nothing.
//!
//! Attempts, mirrored copies and tunnels each hold an in-flight slot, and a retry at the same endpoint keeps its slot.
//! A queued request has not picked an endpoint yet.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_records::Cause;
use tokio::sync::mpsc;

use super::endpoint_set::EndpointSet;
use super::endpoint_state::EndpointState;
use super::record::InstanceStatus;
use crate::pool::Endpoint;
use crate::route::Routes;

/// How often the counts of instances in use are read again. It keeps the reasons current. The end of an endpoint's last
/// request is signalled at once, unless the channel is full.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a barrier for an instance cannot be confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The instance is up, but a route for it is rejected, or one selects it and it is not known to be healthy.
    NotReady(Cause, String),
    /// The instance is not up, but has or may still get requests.
    InUse(String),
}

/// A stored route that this balancer cannot serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// The catalog revision at which it arrived. Instances that register later are not ready.
    pub since: u64,
    /// The route and the cause.
    pub reason: String,
}

/// The rejected routes of one service: a stored one, and those in tags by instance id.
type Rejections = (Option<Rejection>, BTreeMap<String, String>);

/// Endpoints by a name and their key.
type Index = BTreeMap<(Arc<str>, u64), Arc<Endpoint>>;

/// The obstacles of all instances.
pub struct Obstacles {
    /// The `host:port` of the endpoints that were closed, until the control task takes them.
    pub closed: Vec<Arc<str>>,
    /// The endpoints that are out of service and at which requests have been cut, by instance id.
    pub with_cuts: BTreeMap<String, Arc<Endpoint>>,
    /// The obstacles as of the last [`Obstacles::update`]. At startup every instance has one, and a hash table would keep
    /// that size.
    current: BTreeMap<String, Obstacle>,
    /// The ids whose obstacle may have changed since then.
    touched: BTreeSet<String>,
    /// The endpoints that have left the catalog or were replaced since then.
    retired: Vec<Arc<Endpoint>>,
    /// The closed endpoints that still have requests, by instance id and by `host:port`. The second index finds requests
    /// that reached the same process through an earlier record.
    busy_by_id: Index,
    busy_by_address: Index,
    /// The ids with an [`Obstacle::InUse`].
    in_use: BTreeSet<String>,
    recount_at: Option<Instant>,
    rejections: HashMap<Arc<str>, Rejections>,
    /// Receives the id of a closed endpoint when its last request ends.
    idle: mpsc::Sender<Arc<str>>,
}

impl Obstacles {
    /// Creates an empty set. Each id that arrives through `idle` must be passed to [`Obstacles::touch`].
    pub fn new(idle: mpsc::Sender<Arc<str>>) -> Obstacles {
        Obstacles {
            closed: Vec::new(),
            with_cuts: BTreeMap::new(),
            current: BTreeMap::new(),
            touched: BTreeSet::new(),
            retired: Vec::new(),
            busy_by_id: Index::new(),
            busy_by_address: Index::new(),
            in_use: BTreeSet::new(),
            recount_at: None,
            rejections: HashMap::new(),
            idle,
        }
    }

    /// Records that the obstacle of `id` may have changed.
    pub fn touch(&mut self, id: &str) {
        self.touched.insert(id.to_owned());
    }

    /// Replaces the rejected routes of `service`. The caller touches its instances.
    pub fn set_rejections(
        &mut self,
        service: &Arc<str>,
        stored: Option<Rejection>,
        tags: BTreeMap<String, String>,
    ) {
        match stored.is_none() && tags.is_empty() {
            true => self.rejections.remove(service),
            false => self.rejections.insert(service.clone(), (stored, tags)),
        };
    }

    /// Records that the next table will not contain `endpoint`.
    pub fn retire(&mut self, endpoint: Arc<Endpoint>) {
        self.touch(&endpoint.id);
        self.retired.push(endpoint);
    }

    /// Reopens the endpoints that have returned to service. Call it before publishing a table.
    pub fn reopen(&self, endpoints: &EndpointSet) {
        let touched = self.touched.iter().filter_map(|id| endpoints.get(id));
        touched.filter(|member| member.takes_requests()).for_each(|member| member.endpoint.reopen());
    }

    /// Iterates over the closed endpoints that had requests at the last [`Obstacles::update`].
    pub fn busy(&self) -> impl Iterator<Item = &Arc<Endpoint>> {
        self.busy_by_id.values()
    }

    /// When [`Obstacles::update`] is due even if nothing changes.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.recount_at
    }

    /// Closes the endpoints that must get no more requests, and returns the ids whose obstacle has changed. The published
    /// table must reflect `endpoints`.
    pub fn update(
        &mut self,
        endpoints: &EndpointSet,
        routes: &Routes,
        now: Instant,
    ) -> Vec<(String, Option<Obstacle>)> {
        if self.recount_at.take_if(|at| *at <= now).is_some() {
            for index in [&mut self.busy_by_id, &mut self.busy_by_address] {
                index.retain(|_, endpoint| endpoint.is_closed() && endpoint.in_flight() > 0);
            }
            self.touched.extend(self.in_use.iter().cloned());
        }
        let touched = std::mem::take(&mut self.touched);
        let members = touched.iter().filter_map(|id| endpoints.get(id));
        let leaving = members.filter(|member| !member.takes_requests()).map(|member| member.endpoint.clone());
        for endpoint in std::mem::take(&mut self.retired).into_iter().chain(leaving) {
            self.closed.push(endpoint.authority.clone());
            if endpoint.close(&self.idle) > 0 {
                self.busy_by_id.insert((endpoint.id.clone(), endpoint.key), endpoint.clone());
                self.busy_by_address.insert((endpoint.authority.clone(), endpoint.key), endpoint);
            }
        }
        let mut changes = Vec::new();
        for id in touched {
            let obstacle = self.obstacle(&id, endpoints.get(&id), routes);
            // This follows the count of the requests, so a drain is never confirmed without its last cut.
            match endpoints.get(&id).filter(|member| !member.is_probed() && member.endpoint.cut_count() > 0) {
                Some(member) => self.with_cuts.insert(id.clone(), member.endpoint.clone()),
                None => self.with_cuts.remove(&id),
            };
            if obstacle.as_ref() != self.current.get(&id) {
                self.set(&id, obstacle.clone());
                changes.push((id, obstacle));
            }
        }
        if !self.busy_by_id.is_empty() || !self.in_use.is_empty() {
            self.recount_at.get_or_insert(now + RECOUNT_INTERVAL);
        }
        changes
    }

    fn set(&mut self, id: &str, obstacle: Option<Obstacle>) {
        match obstacle {
            Some(Obstacle::InUse(_)) => self.in_use.insert(id.to_owned()),
            _ => self.in_use.remove(id),
        };
        match obstacle {
            Some(obstacle) => self.current.insert(id.to_owned(), obstacle),
            None => self.current.remove(id),
        };
    }

    /// Returns the obstacle of `id`. `member` is `None` if the instance is not in the catalog.
    fn obstacle(&self, id: &str, member: Option<&EndpointState>, routes: &Routes) -> Option<Obstacle> {
        if let Some(member) = member {
            let record = &member.record;
            if member.expired_at.is_some() {
                return Some(Obstacle::InUse("still in use although its lease has expired".into()));
            }
            if member.expires_at.is_some() && member.takes_requests() {
                return Some(Obstacle::InUse(
                    "still in use because the catalog suddenly became empty".into(),
                ));
            }
            if member.expires_at.is_none() && record.intent == InstanceStatus::Serve {
                if let Some((stored, tags)) = self.rejections.get(&*record.service) {
                    let stored = stored.as_ref().filter(|stored| record.incarnation > stored.since);
                    if let Some(reason) = tags.get(id).or(stored.map(|stored| &stored.reason)) {
                        return Some(Obstacle::NotReady(Cause::RouteRejected, reason.clone()));
                    }
                }
                let (cause, reason) = member.not_ready_reason()?;
                let is_selected = routes
                    .selectors_of(&member.endpoint.service)
                    .filter(|s| s.service.is_some() || !routes.is_only_named(&record.service))
                    .any(|s| s.matches(&record.service, &record.version))
                    || routes.subsets_of(&member.endpoint.service).any(|(subset, _)| record.is_in(subset));
                return is_selected.then_some(Obstacle::NotReady(cause, reason));
            }
            if member.held_drain_check.is_some() {
                return Some(Obstacle::InUse("its TCP connections are still in use".into()));
            }
            if let Some(sessions) = &member.sessions {
                let timeout = humantime::format_duration(sessions.idle_timeout);
                return Some(Obstacle::InUse(format!(
                    "keeping sticky sessions until none is used for {timeout}"
                )));
            }
        }
        match self.in_flight(id, member.map(|member| &*member.endpoint)) {
            0 => None,
            1 => Some(Obstacle::InUse("1 request in flight".into())),
            count => Some(Obstacle::InUse(format!("{count} requests in flight"))),
        }
    }

    /// Counts the requests at every closed endpoint of `id`, and at those of its service that have the address of `own`.
    fn in_flight(&self, id: &str, own: Option<&Endpoint>) -> u32 {
        let at_address = own.into_iter().flat_map(|own| {
            let is_earlier_record = move |other: &&Arc<Endpoint>| {
                other.id != own.id && other.service == own.service && other.address == own.address
            };
            named(&self.busy_by_address, &own.authority).filter(is_earlier_record)
        });
        let closed = named(&self.busy_by_id, id).chain(at_address).filter(|endpoint| endpoint.is_closed());
        closed.map(|endpoint| endpoint.in_flight()).sum()
    }
}

fn named<'a>(index: &'a Index, name: &str) -> impl Iterator<Item = &'a Arc<Endpoint>> + use<'a> {
    let name: Arc<str> = name.into();
    index.range((name.clone(), 0)..=(name, u64::MAX)).map(|(_, endpoint)| endpoint)
}
