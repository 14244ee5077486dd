//! The health state of all endpoints, without network I/O. Catalog changes, probe results and failure reports go in,
//! together with the time. Due probes and tables come out. Only [`UpstreamTls`] reads files.
//!
//! # Invariants
//! - At most one probe per endpoint is valid. A second one starts only if newer information makes the running one
//!   obsolete, and the obsolete result is then ignored.
//! - An instance keeps its [`Endpoint`], with its load and key, while its id, URL and protocol stay the same and its
//!   host name loses no address and its TLS files do not change. A new key makes the workers open new connections.
//! - An instance that the registry removes leaves the pool immediately, unless `expired` keeps it. The other exception is
//!   a reset to an empty catalog, which may mean that the registry lost its data. The existing endpoints are then marked
//!   as stale, and stay until they fail or [`Policy::hold`] has passed.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use failpoints::Bug;
use flux_probe::{Definition, Form, FormSearch, Kind};
use tokio::sync::mpsc;

use self::expired::{Evidence, Expired};
use self::routed::Routed;
pub use self::vacancies::SavedVacancy;
use self::vacancies::Vacancies;
use super::endpoint_set::EndpointSet;
use super::endpoint_state::Verdict;
use super::hosts::Hosts;
use super::notes::Findings;
use super::obstacles::{Obstacle, Obstacles};
use super::occupancy::Occupancy;
use super::pools::Pools;
use super::record::{Change, Deploys, Event, PreviousTraffic, Record, RequestLimits, Traffic};
use crate::pool::{AllowedNetworks, Endpoint, HealthStatus, PendingQueue, UpstreamTls};
use crate::report::Report;
use crate::table::Table;

pub use super::endpoint_state::{Policy, ProbeConnection, ProbeResult};

mod comparison;
mod expired;
mod held_drains;
mod limits;
mod pauses;
mod records;
mod routed;
mod routes;
mod vacancies;

#[cfg(test)]
mod tests;

/// Minimum time between two probes of one endpoint.
const PROBE_GAP: Duration = Duration::from_millis(100);

/// A probe that fails after this long counts as slow.
const SLOW_PROBE: Duration = Duration::from_millis(500);

/// Maximum concurrent probes of endpoints whose last probe was slow, so that silent hosts leave room for the others.
const SLOW_PROBES_MAX: usize = 256;

/// Above this many probes a second, their connections stay open. Only a new connection shows that an instance still
/// accepts connections, so each probe opens one as long as that is cheap.
const KEEP_ALIVE_RATE: f64 = 1_000.0;

/// Routine probes start in groups of about this size, which saves wake-ups. For that they start early, by up to a tenth of
/// their interval. At high rates, a group has the probes of [`PROBE_GROUP_TIME_MIN`].
const PROBE_GROUP: usize = 16;
const PROBE_GROUP_TIME_MIN: Duration = Duration::from_millis(10);

/// How often request counts are added to the outlier windows. Equal to the width of a window bucket.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// A probe to send now.
#[derive(Clone, Debug)]
pub struct ProbeOrder {
    /// Identifies this probe, and must be passed back with its result.
    pub ticket: ProbeTicket,
    /// The endpoint to probe.
    pub endpoint: Arc<Endpoint>,
    /// The record's check, with the type that the protocol implies.
    pub definition: Definition,
    /// The path of a GET, base path included.
    pub path: String,
    /// See [`Record::is_consul_check`].
    pub is_consul_check: bool,
    /// Whether the probe uses no TLS, whatever the URL. The certificate of a passed-through service is for its clients.
    pub is_plain: bool,
    /// The forms in which the routes' traffic reaches the endpoint.
    pub forms: Arc<[Form]>,
    /// Which of them the endpoint accepts.
    pub search: Arc<Mutex<FormSearch>>,
    /// Which connection the probe uses.
    pub connection: ProbeConnection,
}

/// Identifies the probe that a result belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeTicket {
    id: Arc<str>,
    number: u64,
}

/// A change of an endpoint's health, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthChange {
    /// The instance id.
    pub id: String,
    /// The endpoint's `host:port`.
    pub authority: Arc<str>,
    /// The new health status.
    pub health: HealthStatus,
    /// The cause of the change.
    pub why: String,
}

/// The state machine of the control task.
pub struct State {
    policy: Policy,
    endpoints: EndpointSet,
    /// When requests were last counted.
    counted: Option<Instant>,
    pools: Pools,
    hosts: Hosts,
    networks: AllowedNetworks,
    tls: UpstreamTls,
    occupancy: Occupancy,
    obstacles: Obstacles,
    /// How often the catalog has been reset to empty.
    epoch: u64,
    pending_queue: Arc<PendingQueue>,
    revision: u64,
    next_key: u64,
    next_ticket: u64,
    /// The tickets of the running probes that count towards [`SLOW_PROBES_MAX`].
    slow_tickets: HashSet<u64>,
    ejections: u64,
    health_changes: Vec<HealthChange>,
    /// The services in which an instance with route tags has changed.
    retagged: BTreeSet<Arc<str>>,
    routed: Routed,
    expired: Expired,
    vacancies: Vacancies,
    /// Caches the forms of each service's traffic until the routes change.
    forms: HashMap<Arc<str>, Arc<[Form]>>,
    request_limits: RequestLimits,
    /// See [`State::take_findings`].
    findings: Option<Findings>,
}

impl State {
    /// Creates a state without endpoints.
    pub fn new(policy: Policy) -> State {
        State {
            endpoints: EndpointSet::new(policy.slow_start),
            pools: Pools::new(),
            hosts: Hosts::default(),
            networks: AllowedNetworks::default(),
            tls: UpstreamTls::default(),
            occupancy: Occupancy::default(),
            obstacles: Obstacles::new(mpsc::channel(1).0),
            epoch: 0,
            policy,
            counted: None,
            pending_queue: Arc::default(),
            revision: 0,
            next_key: 1,
            next_ticket: 1,
            slow_tickets: HashSet::new(),
            ejections: 0,
            health_changes: Vec::new(),
            retagged: BTreeSet::new(),
            routed: Routed::default(),
            expired: Expired::default(),
            vacancies: Vacancies::default(),
            forms: HashMap::new(),
            request_limits: RequestLimits::new(),
            findings: None,
        }
    }

    /// Sets the queue that new endpoints notify when a slot becomes free.
    pub fn with_queue(self, pending_queue: Arc<PendingQueue>) -> State {
        State { pending_queue, ..self }
    }

    /// Sets the addresses that new endpoints may have, and their TLS settings.
    pub fn with_upstream_security(self, networks: AllowedNetworks, tls: UpstreamTls) -> State {
        State { networks, tls, ..self }
    }

    /// Sets the channel whose messages the caller passes to [`State::became_idle`].
    pub fn with_idle_channel(self, idle: mpsc::Sender<Arc<str>>) -> State {
        State { obstacles: Obstacles::new(idle), ..self }
    }

    /// Applies a change of the catalog.
    pub fn apply(&mut self, change: Change, now: Instant) {
        self.revision = match change {
            Change::Reset { revision, records } => {
                self.reset(records, now);
                revision
            }
            Change::Events { revision, events } => {
                events.into_iter().for_each(|event| match event {
                    Event::Put(record) => self.put(record, Some(now), now),
                    Event::Gone(id) => self.remove(&id, now),
                    Event::Expired(id) if self.expire(&id, Evidence::Event, now) => {}
                    Event::Expired(id) => self.remove(&id, now),
                });
                revision
            }
            Change::Progress { revision } => revision,
        };
        self.judge_expiries(now);
    }

    /// Applies a probe result, unless a newer probe has superseded it.
    pub fn probed(
        &mut self,
        ticket: &ProbeTicket,
        result: ProbeResult,
        now: Instant,
        rng: &mut fastrand::Rng,
    ) {
        self.slow_tickets.remove(&ticket.number);
        let policy = &self.policy;
        let changed = self.endpoints.change(&ticket.id, |member| {
            if member.probe_running != Some(ticket.number) {
                return None;
            }
            member.probe_running = None;
            // While a probe runs, `probe_due` is its start.
            member.is_probe_slow = result != ProbeResult::Healthy && now >= member.probe_due + SLOW_PROBE;
            member.was_busy = member.is_probe_slow && member.endpoint.in_flight() > 0;
            let is_news = result != ProbeResult::Healthy || !member.is_settled();
            let before = member.verdict;
            let reason = (before == Verdict::Failing).then(|| member.why.clone());
            member.apply_probe(result, policy, now);
            if reason.is_some_and(|reason| reason != member.why) {
                self.pools.touch(member);
            }
            self.occupancy.note_refusal(member);
            member.probe_due = now + jittered(member.probe_interval(policy, now), rng);
            member.connections.set_routine_due(member.is_settled().then_some(member.probe_due));
            let changed = before != member.verdict;
            if changed {
                // Start the slow-start ramp now. Otherwise the endpoint would get its full share until the next tick.
                member.ramp = member.ramp_at(policy.slow_start, now);
            }
            is_news.then_some(changed)
        });
        let Some(changed) = changed.flatten() else { return };
        self.obstacles.touch(&ticket.id);
        self.routed.unchecked.remove(&*ticket.id);
        if changed {
            self.record_health_change(&ticket.id);
        }
        // A new incarnation at an old address may pass its first probe without a change of the verdict.
        self.vacancies.touched.insert(ticket.id.clone());
        self.remove_stale(&ticket.id, now);
    }

    /// Applies a worker's failure report.
    pub fn report(&mut self, report: Report, now: Instant) {
        let Some(id) = self.endpoints.id_of(report.endpoint).cloned() else { return };
        let changed = self.endpoints.change(&id, |member| {
            if report.began < member.since {
                return None;
            }
            let before = member.verdict;
            member.apply_report(report, &self.policy, now);
            self.occupancy.note_refusal(member);
            Some(before != member.verdict)
        });
        let Some(changed) = changed.flatten() else { return };
        if changed {
            self.record_health_change(&id);
        }
        self.remove_stale(&id, now);
        self.consider_ejection(&id, now);
    }

    /// Advances time: ends ejections, drops stale endpoints and former routes, and slides the outlier windows.
    pub fn tick(&mut self, now: Instant) {
        let is_count_due = self.counted.is_none_or(|at| at + COUNT_INTERVAL <= now);
        if is_count_due {
            self.counted = Some(now);
            self.endpoints.count_requests(now);
            self.compare_endpoints(now);
            self.expire_vacancies(now);
        }
        self.pools.tick(now);
        self.stop_unrouted_probes(now);
        if is_count_due || self.has_changes() {
            self.review_expired(now);
        }
        self.hosts.sweep(now, |name| self.occupancy.on_host(name).next().is_some());
        for id in self.endpoints.due_timers(now).cloned().collect::<Vec<_>>() {
            if self.endpoints.get(&id).is_some_and(|m| m.expires_at.is_some_and(|at| at <= now)) {
                self.remove(&id, now);
                continue;
            }
            self.settle(&id, now);
            self.review_held_drain(&id, now);
            let changed = self.endpoints.change(&id, |member| {
                let before = (member.ramp, member.outlier.ejected_until(), member.sessions.is_some());
                member.ramp = member.ramp_at(self.policy.slow_start, now);
                member.sessions =
                    member.sessions.take().and_then(|kept| kept.check(&member.endpoint, now)).map(Box::new);
                let is_readmitted = member.readmit(now);
                let after = (member.ramp, member.outlier.ejected_until(), member.sessions.is_some());
                (is_readmitted, before != after)
            });
            match changed {
                Some((true, _)) => self.record_health_change(&id),
                Some((_, true)) => self.touch(&id),
                _ => {}
            }
        }
        self.review_vacancies(now);
    }

    /// Returns up to `max` due probes, most overdue first and those of slow endpoints last. The rest stay due. Each counts as running until its result
    /// is passed to [`State::probed`].
    pub fn due(&mut self, now: Instant, max: usize) -> Vec<ProbeOrder> {
        // Services that are gone must not pile up.
        if self.forms.len() > 2 * self.endpoints.by_id().len() {
            self.forms.clear();
        }
        let keeps_alive =
            self.endpoints.awaiting_probes() as f64 > KEEP_ALIVE_RATE * self.policy.interval.as_secs_f64();
        let is_any_due = self.endpoints.due_probes(now, false).next().is_some();
        let groups = (self.endpoints.awaiting_probes() / PROBE_GROUP).max(10) as u32;
        let lead = (self.policy.interval / groups).max(PROBE_GROUP_TIME_MIN);
        let may_start = |id: &&Arc<str>| {
            let member = &self.endpoints.by_id()[&***id];
            member.probe_not_before <= now && (member.probe_due <= now || member.is_settled())
        };
        let group =
            self.endpoints.due_probes(if is_any_due { now + lead } else { now }, false).filter(may_start);
        let slow = self.endpoints.due_probes(now, true).take(SLOW_PROBES_MAX - self.slow_tickets.len());
        let due: Vec<Arc<str>> = group.chain(slow).take(max).cloned().collect();
        let orders = due.into_iter().filter_map(|id| {
            let number = self.next_ticket;
            self.next_ticket += 1;
            let routes = self.pools.routes();
            self.endpoints.change(&id, |member| {
                let connection = if keeps_alive {
                    member.connections.choose(member.probe_due, member.endpoint.key)
                } else {
                    ProbeConnection::Single
                };
                member.probe_running = Some(number);
                self.slow_tickets.extend(member.is_probe_slow.then_some(number));
                member.probe_due = now;
                member.probe_not_before = now + PROBE_GAP;
                let tcp = routes.is_tcp_service(&member.record.service).then_some(Kind::Tcp);
                let definition = Definition { kind: member.probe().or(tcp), ..member.record.definition() };
                let cached = self.forms.entry(member.endpoint.service.clone());
                let mut forms = cached.or_insert_with_key(|service| routes.forms(service).into()).clone();
                if !definition.host.is_empty() || !definition.scheme.is_empty() {
                    Arc::make_mut(&mut forms).iter_mut().for_each(|form| definition.overrule(form));
                }
                ProbeOrder {
                    ticket: ProbeTicket { id: id.clone(), number },
                    endpoint: member.endpoint.clone(),
                    definition,
                    forms,
                    search: member.form_search.clone(),
                    connection,
                    path: member.probe_path(&self.policy.health_path),
                    is_consul_check: member.record.is_consul_check,
                    is_plain: tcp.is_some()
                        && member.probe().is_none_or(|kind| kind == Kind::Tcp)
                        && member.record.probe_options.scheme.is_empty(),
                }
            })
        });
        orders.collect()
    }

    /// When [`State::tick`] or [`State::due`] next has something to do.
    pub fn next_deadline(&self) -> Option<Instant> {
        let count = self.counted.map(|at| at + COUNT_INTERVAL);
        self.endpoints.next(self.slow_tickets.len() < SLOW_PROBES_MAX).into_iter().chain(count).min()
    }

    /// Whether the table has changed since it was last taken.
    pub fn has_changes(&self) -> bool {
        self.pools.has_changes(self.revision)
    }

    /// Returns the table if it has changed since the last call.
    pub fn take_table(&mut self) -> Option<Table> {
        self.has_changes().then(|| self.table())
    }

    /// Closes the endpoints that have left the last table, and returns the obstacles that have changed. Call it after
    /// publishing that table. Returns `None` while the state is ahead of it.
    pub fn take_obstacles(&mut self, now: Instant) -> Option<Vec<(String, Option<Obstacle>)>> {
        (!self.has_changes()).then(|| self.obstacles.update(&self.endpoints, self.pools.routes(), now))
    }

    /// Iterates over the draining endpoints at which requests have been cut, as of [`State::take_obstacles`].
    pub fn endpoints_with_cuts(&self) -> impl Iterator<Item = &Arc<Endpoint>> {
        self.obstacles.with_cuts.values()
    }

    /// Returns the `host:port` of the endpoints that [`State::take_obstacles`] has closed since the last call.
    pub fn take_closed(&mut self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.obstacles.closed)
    }

    /// When [`State::take_obstacles`] next has something to do, if nothing changes.
    pub fn next_recount(&self) -> Option<Instant> {
        self.obstacles.next_deadline()
    }

    /// Records that the last request at a closed endpoint of `id` has ended.
    pub fn became_idle(&mut self, id: &str) {
        self.obstacles.touch(id);
    }

    /// Returns the host names in use.
    pub fn hosts(&mut self) -> &mut Hosts {
        &mut self.hosts
    }

    /// Returns the `traffic` settings.
    pub fn traffic(&self) -> &Traffic {
        self.pools.traffic()
    }

    /// Returns the earlier `traffic` settings.
    pub fn previous_traffic(&self) -> &PreviousTraffic {
        self.pools.previous_traffic()
    }

    /// Replaces the earlier `traffic` settings.
    pub fn set_previous_traffic(&mut self, previous: PreviousTraffic) {
        self.pools.set_previous_traffic(previous);
    }

    /// Replaces the `traffic` settings with those of the settings revision `revision`.
    pub fn set_traffic(&mut self, traffic: Traffic, revision: u64) {
        self.pools.set_traffic(traffic, revision);
    }

    /// Returns the running deploys.
    pub fn deploys(&self) -> &Deploys {
        self.pools.deploys()
    }

    /// Replaces the running deploys.
    pub fn set_deploys(&mut self, deploys: Deploys) {
        let stopping = self.deploys().iter().chain(&deploys).filter(|(_, deploy)| deploy.stops_first);
        let services = Vec::from_iter(stopping.map(|(service, _)| Arc::from(service.as_str())));
        self.pools.set_deploys(deploys);
        services.into_iter().for_each(|service| self.update_wait(service));
    }

    /// Returns the health changes since the last call.
    pub fn take_health_changes(&mut self) -> Vec<HealthChange> {
        std::mem::take(&mut self.health_changes)
    }

    /// Returns the number of ejections so far.
    pub fn ejections(&self) -> u64 {
        self.ejections
    }

    /// Returns the catalog revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Iterates over all records, ordered by id.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.endpoints.iter().map(|m| &m.record)
    }

    fn table(&mut self) -> Table {
        self.routed.end_wait();
        self.obstacles.reopen(&self.endpoints);
        self.pools.table(&self.endpoints, &self.policy, self.revision)
    }

    /// Marks the pools that contain `id` for rebuilding, and its obstacle for review.
    fn touch(&mut self, id: &str) {
        self.obstacles.touch(id);
        if let Some(member) = self.endpoints.get(id) {
            self.pools.touch(member);
            self.vacancies.touched.extend(member.record.succession.map(|_| member.endpoint.id.clone()));
        }
    }

    /// Removes a stale or expired endpoint once it also fails its health check.
    fn remove_stale(&mut self, id: &str, now: Instant) {
        let Some(member) = self.endpoints.get(id) else { return };
        if member.expires_at.is_some() && matches!(member.verdict, Verdict::Down | Verdict::Failing) {
            self.remove(id, now);
        } else if !member.seems_alive() && !failpoints::is(Bug::ExpiredOutlivesCheck) {
            self.drop_expired(id, "it has failed a health check or a connection", now);
        }
    }

    fn consider_ejection(&mut self, id: &str, now: Instant) {
        let why = self.endpoints.change(id, |member| {
            if member.verdict != Verdict::Up || member.outlier.ejected_until().is_some() {
                return None;
            }
            member.count_requests(now);
            member.should_eject(&self.policy.outlier)
        });
        if let Some(why) = why.flatten() {
            self.try_eject(id, &why, now);
        }
    }

    /// Ejects `id` if its pools can do without it.
    fn try_eject(&mut self, id: &str, why: &str, now: Instant) {
        if !self.pools.can_eject(id, &self.endpoints, &self.policy) {
            return;
        }
        self.endpoints.change(id, |member| {
            let until = member.outlier.eject(&self.policy.outlier, now);
            let seconds = until.saturating_duration_since(now).as_secs();
            member.sessions = None;
            member.why = format!("{why}; ejected for {seconds} s");
        });
        self.ejections += 1;
        self.record_health_change(id);
    }

    fn record_health_change(&mut self, id: &str) {
        let Some(member) = self.endpoints.get(id) else { return };
        let (health, why) = member.health();
        let authority = member.endpoint.authority.clone();
        self.touch(id);
        self.health_changes.push(HealthChange { id: id.to_owned(), authority, health, why });
    }
}

/// Varies `interval` by up to 10%, so that balancers that start together do not keep probing in step.
fn jittered(interval: Duration, rng: &mut fastrand::Rng) -> Duration {
    interval.mul_f64(0.9 + 0.2 * rng.f64())
}
