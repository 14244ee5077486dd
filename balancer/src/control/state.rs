//! What the control side believes about every endpoint. Pure: changes of the catalog, probe results and reports go in with
//! the time; due probes come out, and tables, which `pools` builds.
//!
//! Invariants
//! - At most one probe per endpoint counts: none is ordered while one runs, unless what has been learned
//!   meanwhile makes its answer worthless; then that answer is ignored.
//! - An endpoint keeps its [`Endpoint`] (its load, its key) while id, URL and what it is spoken to in stay the same.
//! - A record that the registry removed leaves the pool at once. Only a reset without a single record is
//!   doubted: it looks the same as a registry that lost its data, so what we hold stays until it fails or
//!   [`Policy::hold`] has passed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::endpoint_set::EndpointSet;
use super::endpoint_state::{EndpointState, Verdict};
use super::pools::Pools;
use super::record::{Change, Event, Probe, Record};
use crate::pool::{Endpoint, HealthStatus, PendingQueue, Protocol};
use crate::report::Report;
use crate::route::Routes;
use crate::table::Table;

pub use super::endpoint_state::{Policy, ProbeResult};

#[cfg(test)]
mod tests;

/// Least time from one probe of an endpoint to the next.
const PROBE_GAP: Duration = Duration::from_millis(100);

/// Between counts of everybody's requests: the unit of the windows that failures are judged in.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// A probe to send now.
#[derive(Clone, Debug)]
pub struct ProbeOrder {
    /// Returned with the result.
    pub ticket: ProbeTicket,
    /// Whom to probe.
    pub endpoint: Arc<Endpoint>,
    /// How, if that is said of the instance.
    pub method: Option<Probe>,
    /// The path of a GET, base path included.
    pub path: String,
    /// The service that gRPC is asked for.
    pub grpc_service: String,
}

/// Ties a probe's result to the order it answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeTicket {
    id: String,
    number: u64,
}

/// Something the shell should tell people about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The instance.
    pub id: String,
    /// Its address.
    pub authority: Arc<str>,
    /// What it stands as now.
    pub health: HealthStatus,
    /// Why.
    pub why: String,
}

/// Everything the control side knows.
pub struct State {
    policy: Policy,
    members: EndpointSet,
    /// When requests were last counted.
    counted: Option<Instant>,
    pools: Pools,
    pending_queue: Arc<PendingQueue>,
    revision: u64,
    next_key: u64,
    next_ticket: u64,
    ejections: u64,
    notices: Vec<Notice>,
}

impl State {
    /// Knows nobody.
    pub fn new(policy: Policy) -> State {
        State {
            members: EndpointSet::new(policy.slow_start),
            pools: Pools::new(),
            policy,
            counted: None,
            pending_queue: Arc::default(),
            revision: 0,
            next_key: 1,
            next_ticket: 1,
            ejections: 0,
            notices: Vec::new(),
        }
    }

    /// The same, with endpoints that tell those who wait at `pending_queue` of slots that become free.
    pub fn with_queue(self, pending_queue: Arc<PendingQueue>) -> State {
        State { pending_queue, ..self }
    }

    /// Other routes need other pools, and may have services spoken to in something else.
    pub fn set_routes(&mut self, routes: Arc<Routes>, now: Instant) {
        self.pools.set_routes(routes, now);
        let differs = |m: &&EndpointState| m.endpoint.protocol != self.protocol(&m.record);
        let changed = self.members.by_id().values().filter(differs).map(|m| (m.record.clone(), m.expires_at));
        for (record, expires_at) in changed.collect::<Vec<_>>() {
            let id = record.id.clone();
            self.put(record, now);
            // That says nothing new about whether it is still registered.
            self.members.change(&id, |member| member.expires_at = expires_at);
        }
    }

    /// The catalog changed.
    pub fn apply(&mut self, change: Change, now: Instant) {
        self.revision = match change {
            Change::Reset { revision, records } => {
                self.reset(records, now);
                revision
            }
            Change::Events { revision, events } => {
                events.into_iter().for_each(|event| match event {
                    Event::Put(record) => self.put(record, now),
                    Event::Gone(id) => self.remove(&id),
                });
                revision
            }
            Change::Progress { revision } => revision,
        };
    }

    /// A probe came back. Answers to anything but the latest order are ignored.
    pub fn probed(
        &mut self,
        ticket: &ProbeTicket,
        result: ProbeResult,
        now: Instant,
        rng: &mut fastrand::Rng,
    ) {
        let policy = &self.policy;
        let turned = self.members.change(&ticket.id, |member| {
            if member.probe_running != Some(ticket.number) {
                return None;
            }
            member.probe_running = None;
            let before = member.verdict;
            member.judge(result, policy, now);
            let settled = member.verdict == Verdict::Up && member.contrary == 0;
            let interval = if settled { policy.interval } else { policy.interval.min(policy.fast_interval) };
            member.probe_due = now + jittered(interval, rng);
            let turned = before != member.verdict;
            if turned {
                // Not only when its turn comes: until then it would take its whole share.
                member.ramp = member.ramp_at(policy.slow_start, now);
            }
            Some(turned)
        });
        let Some(turned) = turned.flatten() else { return };
        if turned {
            self.notice(&ticket.id);
        }
        self.remove_stale(&ticket.id);
    }

    /// A worker saw an endpoint fail.
    pub fn report(&mut self, report: Report, now: Instant) {
        let Some(id) = self.members.id_of(report.endpoint).cloned() else { return };
        let turned = self.members.change(&id, |member| {
            if report.began < member.since {
                return None;
            }
            let before = member.verdict;
            member.blame(report, &self.policy, now);
            Some(before != member.verdict)
        });
        let Some(turned) = turned.flatten() else { return };
        if turned {
            self.notice(&id);
        }
        self.remove_stale(&id);
        self.consider_ejection(&id, now);
    }

    /// Lets time pass: ejections end, doubted records and former routes go, windows slide.
    pub fn tick(&mut self, now: Instant) {
        if self.counted.is_none_or(|at| at + COUNT_EVERY <= now) {
            self.counted = Some(now);
            self.members.count_requests(now);
        }
        self.pools.tick(now);
        for id in self.members.to_turn(now).cloned().collect::<Vec<_>>() {
            if self.members.by_id().get(&id).is_some_and(|m| m.expires_at.is_some_and(|at| at <= now)) {
                self.remove(&id);
                continue;
            }
            let turned = self.members.change(&id, |member| {
                member.ramp = member.ramp_at(self.policy.slow_start, now);
                member.readmit(now)
            });
            match turned {
                Some(true) => self.notice(&id),
                _ => self.touch(&id),
            }
        }
    }

    /// The probes to send now, `max` at most: those that have been due for longest; the others stay due. Each counts as
    /// running until [`State::probed`] hears of it.
    pub fn due(&mut self, now: Instant, max: usize) -> Vec<ProbeOrder> {
        let due: Vec<String> = self.members.to_probe(now).take(max).cloned().collect();
        let orders = due.into_iter().filter_map(|id| {
            let number = self.next_ticket;
            self.next_ticket += 1;
            self.members.change(&id, |member| {
                member.probe_running = Some(number);
                member.probe_due = now;
                member.probe_floor = now + PROBE_GAP;
                ProbeOrder {
                    ticket: ProbeTicket { id: id.clone(), number },
                    endpoint: member.endpoint.clone(),
                    method: member.probe(),
                    path: member.probe_path(&self.policy.health_path),
                    grpc_service: member.record.probe_service.clone(),
                }
            })
        });
        orders.collect()
    }

    /// When [`State::tick`] or [`State::due`] next has something to do.
    pub fn next_deadline(&self) -> Option<Instant> {
        let count = self.counted.map(|at| at + COUNT_EVERY);
        self.members.next().into_iter().chain(count).min()
    }

    /// Whether there is another table than the one returned last.
    pub fn has_news(&self) -> bool {
        self.pools.has_news(self.revision)
    }

    /// The table, if it differs from the one returned last.
    pub fn take_table(&mut self) -> Option<Table> {
        self.has_news().then(|| self.table())
    }

    /// What happened since the last call.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices)
    }

    /// Endpoints ejected so far.
    pub fn ejections(&self) -> u64 {
        self.ejections
    }

    /// The catalog's revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Every record held, by id.
    pub fn records(&self) -> impl Iterator<Item = &Record> {
        self.members.by_id().values().map(|m| &m.record)
    }

    fn table(&mut self) -> Table {
        self.pools.table(&self.members, &self.policy, self.revision)
    }

    /// What pools tell of a member has changed.
    fn touch(&mut self, id: &str) {
        if let Some(member) = self.members.by_id().get(id) {
            self.pools.touch(member);
        }
    }

    fn reset(&mut self, records: Vec<Record>, now: Instant) {
        if records.is_empty() {
            let at = now + self.policy.hold;
            return self.members.change_all(|m| m.expires_at = m.expires_at.or(Some(at)));
        }
        let kept: BTreeSet<&str> = records.iter().map(|r| r.id.as_str()).collect();
        let gone: Vec<String> =
            self.members.by_id().keys().filter(|id| !kept.contains(id.as_str())).cloned().collect();
        gone.iter().for_each(|id| self.remove(id));
        records.into_iter().for_each(|record| self.put(record, now));
    }

    /// What an instance is spoken to in: as it says itself, else as the configuration has it.
    fn protocol(&self, record: &Record) -> Protocol {
        record.protocol.unwrap_or_else(|| self.pools.routes().protocol(&record.service))
    }

    fn put(&mut self, record: Record, now: Instant) {
        let (id, protocol) = (record.id.clone(), self.protocol(&record));
        if self.members.by_id().get(&id).is_some_and(|m| m.is_at(&record, protocol)) {
            self.members.change(&id, |member| member.update(record, now));
        } else {
            self.remove(&id);
            let member =
                EndpointState::new(self.next_key, record, protocol, &self.pending_queue, &self.policy, now);
            self.next_key += 1;
            self.members.insert(member);
        }
        self.touch(&id);
    }

    fn remove(&mut self, id: &str) {
        if let Some(member) = self.members.remove(id) {
            self.pools.touch(&member);
        }
    }

    /// Removes a doubted record once there is evidence against it too.
    fn remove_stale(&mut self, id: &str) {
        let dead = |m: &EndpointState| {
            m.expires_at.is_some() && matches!(m.verdict, Verdict::Down | Verdict::Failing)
        };
        if self.members.by_id().get(id).is_some_and(dead) {
            self.remove(id);
        }
    }

    fn consider_ejection(&mut self, id: &str, now: Instant) {
        let why = self.members.change(id, |member| {
            if member.verdict != Verdict::Up || member.outlier.ejected_until().is_some() {
                return None;
            }
            member.count_requests(now);
            member.deserves_ejection(&self.policy.outlier)
        });
        let can_eject = |_: &String| self.pools.can_eject(id, &self.members, &self.policy);
        let Some(why) = why.flatten().filter(can_eject) else { return };
        self.members.change(id, |member| {
            let until = member.outlier.eject(&self.policy.outlier, now);
            let rest = until.saturating_duration_since(now).as_secs();
            member.why = format!("{why}; ejected for {rest} s");
        });
        self.ejections += 1;
        self.notice(id);
    }

    fn notice(&mut self, id: &str) {
        let Some(member) = self.members.by_id().get(id) else { return };
        let (health, why) = member.health();
        let authority = member.endpoint.authority.clone();
        self.pools.touch(member);
        self.notices.push(Notice { id: id.to_owned(), authority, health, why });
    }
}

/// `interval`, give or take a tenth: balancers that start together do not probe together for ever.
fn jittered(interval: Duration, rng: &mut fastrand::Rng) -> Duration {
    interval.mul_f64(0.9 + 0.2 * rng.f64())
}
