//! The leader's record of what each participant has acknowledged. It is not replicated: a new leader starts with the
//! roster and waits for fresh acknowledgements.
//!
//! `verdict` decides whether a barrier holds, `shortages` who serves, and `budget` whether a guarded drain may proceed.
//! `roster` decides when an entry ends. `rotation`, `survey` and `log` describe instances, services and barriers, and `tables` has
//! the barrier on a table's revision. Time is an argument. The serializable types travel between nodes, so a change to one
//! needs a new feature level.

mod budget;
mod deploys;
mod log;
mod roster;
mod rotation;
mod selectors;
mod shortages;
mod survey;
mod tables;
#[cfg(test)]
mod tests;
mod verdict;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use flux_records::{Cause, json_only};
use registry_catalog::{Catalog, InstanceId, Participant, Phase, Refusal, ServiceName, Spec, tables::Table};
use serde::{Deserialize, Serialize};

pub(crate) use self::survey::{Balancers, Instances, Reported, Survey};
use self::{budget::ReadySets, tables::Served};
pub use self::{
    budget::{Budget, DrainKind, DrainPlan},
    deploys::Readiness,
    log::{BarrierFilter, BarrierList, BarrierLog, BarrierRecord, BarrierState, Confirmation, LISTED_MAX},
    roster::{AbsentBalancer, absent_balancers},
    rotation::{Rotation, RotationList, RotationState, RotationSummary},
    selectors::{SELECTOR_BYTES_MAX, Selectors},
    shortages::{FileRoute, Need, Shortage, Target, UnservedRoutes, placement_shortages, stored_targets},
    tables::{
        Details, Extension, NoticeFilter, ParticipantReport, Problem, ProblemKind, TableBarrier, TableVerdict,
    },
    verdict::{Barrier, BarrierKind, Goal, NO_REPORT, Unconfirmed, Verdict},
};

/// A participant is unreachable after this much silence, which is three missed acknowledgements. One that acknowledges
/// rarely, as it must over a slow link, gets that many of its own intervals.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// A balancer is removed from the roster after this much silence. Until then, drains name it, so that supervisors
/// relay the ports that it knows.
pub const REMOVE_AFTER: Duration = Duration::from_hours(24);
/// A longer gap between two ticks means that the leader could not receive acknowledgements.
const STALL: Duration = Duration::from_secs(1);
/// Maximum memory for the obstacles of all participants: about 10,000 each for 200 participants.
pub const OBSTACLE_BYTES_MAX: usize = 256 << 20;

/// Whether the leader hears from a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// It acknowledged recently, or has only just joined, or the leader is new.
    Connected,
    /// It is silent, but barriers still wait for it.
    Unreachable,
    /// It has been silent for so long that barriers no longer wait for it.
    Lost,
}

/// The barrier that an obstacle blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObstacleKind {
    /// The instance is up but not in rotation.
    NotReady,
    /// The instance is not up, but has or may still get requests.
    InUse,
}

/// The reason why a participant cannot confirm a barrier for an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obstacle {
    /// The barrier that it blocks.
    pub kind: ObstacleKind,
    /// The participant's description.
    pub reason: String,
    /// Why the instance is not in rotation.
    #[serde(default, with = "json_only")]
    pub cause: Cause,
}

/// A participant's report of its state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// The participant's id.
    pub id: String,
    /// The catalog revision that it has applied, or 0 if it has no catalog of this cluster.
    pub revision: u64,
    /// The settings revision that it has applied.
    pub settings_revision: u64,
    /// Orders the participant's acknowledgements. Starts at 1.
    pub seq: u64,
    /// The accepted acknowledgement that this one updates, or 0 if `obstacles` is the complete set.
    pub base_seq: u64,
    /// New and changed obstacles.
    pub obstacles: Vec<(InstanceId, Obstacle)>,
    /// Instances that no longer have an obstacle.
    pub cleared: Vec<InstanceId>,
    /// What its routes select. `None` means no change or, in a complete set, everything.
    pub selectors: Option<Selectors>,
}

/// The leader's response to an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receipt {
    /// The leader now has the participant's state.
    Accepted,
    /// The leader needs the complete set of obstacles.
    SendAll,
    /// The participant is not on the roster.
    NotJoined,
}

/// A participant as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParticipantStatus {
    /// Its id.
    pub id: String,
    /// The name shown to operators.
    pub name: String,
    /// The only service that it sends requests to, if there is one.
    pub service: Option<ServiceName>,
    /// Whether the leader hears from it.
    pub state: State,
    /// The last acknowledged catalog revision.
    pub revision: u64,
    /// The time since the leader last heard from it, or since the leader took office.
    pub silent: Duration,
}

/// The reason why the leader rejects a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    /// The instance is not registered.
    NotFound(InstanceId),
    /// The instance was registered again, at this revision.
    Superseded(InstanceId, u64),
    /// The instance was set to up while its drain was in progress.
    UpAgain(InstanceId),
    /// The call names a catalog revision that the cluster has not reached.
    FutureRevision {
        /// The revision in the call.
        named: u64,
        /// The cluster's revision.
        current: u64,
    },
    /// The call names a settings revision that the cluster has not reached.
    FutureSettings {
        /// The revision in the call.
        named: u64,
        /// The cluster's revision.
        current: u64,
    },
    /// The obstacles would exceed [`OBSTACLE_BYTES_MAX`].
    TooManyObstacles,
}

impl Failure {
    /// Converts the refusal of [`Catalog::incarnation`].
    fn of(id: &InstanceId, refusal: Refusal) -> Failure {
        match refusal {
            Refusal::Superseded { current } => Failure::Superseded(id.clone(), current),
            _ => Failure::NotFound(id.clone()),
        }
    }
}

/// The state of all participants during one leader's term. Call [`Tracker::sync`] before every other method that takes
/// the catalog.
#[derive(Debug)]
pub struct Tracker {
    lost_after: Duration,
    entries: BTreeMap<String, Entry>,
    /// The names of the balancers that are listed as stopped, which have no entry.
    stopped: Vec<String>,
    roster_version: u64,
    /// The names of the drained hosts, as of `pauses_revision`.
    drained: BTreeSet<String>,
    pauses_revision: u64,
    ticked: Instant,
    /// Increases whenever the result of a barrier or drain may have changed for a reason other than the catalog.
    version: u64,
    ready_sets: ReadySets,
    /// The refused requests that [`Tracker::take_refusals`] has not returned yet.
    refusals: BTreeMap<ServiceName, u64>,
}

#[derive(Debug)]
struct Entry {
    participant: Participant,
    state: State,
    /// When this leader learned of its join.
    joined: Instant,
    /// When this leader last heard from it, or else `joined`.
    heard: Instant,
    /// For how long it had been silent when this leader took office, if an earlier one had recorded it as lost.
    silent_before: Duration,
    /// The last two intervals between its acknowledgements.
    intervals: [Duration; 2],
    /// The highest `seq` received, accepted or not.
    seen: u64,
    report: Option<Report>,
    /// `None` unless the last report had an extension.
    served: Option<Served>,
}

/// The last accepted state of a participant.
#[derive(Debug, Default)]
struct Report {
    seq: u64,
    revision: u64,
    settings_revision: u64,
    obstacles: BTreeMap<InstanceId, Obstacle>,
    selectors: Option<Selectors>,
    /// The estimated memory use of `obstacles` and `selectors`.
    bytes: usize,
}

impl Tracker {
    /// Creates the tracker of a leader that takes office at `now`, which is the Unix time `now_ms`.
    pub fn new(catalog: &Catalog, lost_after: Duration, now: Instant, now_ms: u64) -> Tracker {
        let mut entries = BTreeMap::new();
        for (id, joined) in catalog.roster().iter().filter(|(_, joined)| joined.phase() != Phase::Stopped) {
            let mut entry = Entry::new(joined, now);
            if let Some(presence) = joined.presence.as_ref().filter(|presence| presence.phase == Phase::Lost)
            {
                entry.state = State::Lost;
                entry.silent_before =
                    lost_after + Duration::from_millis(now_ms.saturating_sub(presence.since.at_ms));
            }
            entries.insert(id.clone(), entry);
        }
        Tracker {
            lost_after,
            entries,
            stopped: roster::stopped_names(catalog),
            roster_version: catalog.roster().version(),
            drained: roster::drained_hosts(catalog),
            pauses_revision: catalog.table(Table::Pauses).revision(),
            ticked: now,
            version: 0,
            ready_sets: ReadySets::default(),
            refusals: BTreeMap::new(),
        }
    }

    /// Returns a number that changes whenever waiting calls must look again.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Follows the catalog. A participant that has joined again starts without a report. A stopped balancer has no entry,
    /// so it delays and refuses nothing.
    pub fn sync(&mut self, catalog: &Catalog, now: Instant) {
        let pauses_revision = catalog.table(Table::Pauses).revision();
        if std::mem::replace(&mut self.pauses_revision, pauses_revision) != pauses_revision {
            self.drained = roster::drained_hosts(catalog);
        }
        let roster = catalog.roster();
        if roster.version() == self.roster_version {
            return;
        }
        self.roster_version = roster.version();
        self.stopped = roster::stopped_names(catalog);
        self.version += 1;
        let mut earlier = std::mem::take(&mut self.entries);
        for (id, joined) in roster.iter().filter(|(_, joined)| joined.phase() != Phase::Stopped) {
            let entry = match earlier.remove(id) {
                Some(entry) if entry.participant.version == joined.version => {
                    Entry { participant: joined.clone(), ..entry }
                }
                _ => Entry::new(joined, now),
            };
            self.entries.insert(id.clone(), entry);
        }
    }

    /// Updates the states of silent participants. Call it several times a second while leadership is confirmed. A
    /// longer gap does not count as silence.
    pub fn tick(&mut self, now: Instant) {
        let gap = now.saturating_duration_since(std::mem::replace(&mut self.ticked, now));
        for entry in self.entries.values_mut() {
            if gap > STALL {
                entry.heard = now.min(entry.heard + gap);
                entry.joined = now.min(entry.joined + gap);
            }
            let state = match entry.silence(now) {
                // One that was closing is about to be removed instead.
                silent if silent >= self.lost_after && !entry.is_closing() => State::Lost,
                silent if silent >= entry.unreachable_after() => State::Unreachable,
                _ => State::Connected,
            };
            self.version += u64::from(std::mem::replace(&mut entry.state, state) != state);
        }
        self.ready_sets.forget_unused(now);
    }

    /// Records an acknowledgement. Also returns the first revision that a participant of all services has newly
    /// acknowledged, for the latency histogram.
    pub fn acknowledge(
        &mut self,
        catalog: &Catalog,
        ack: &Acknowledgement,
        now: Instant,
    ) -> Result<(Receipt, Option<u64>), Failure> {
        // A revision from the future would confirm drains that the participant has not seen.
        if ack.revision > catalog.revision() {
            return Err(Failure::FutureRevision { named: ack.revision, current: catalog.revision() });
        }
        let current = catalog.settings().revision();
        if ack.settings_revision > current {
            return Err(Failure::FutureSettings { named: ack.settings_revision, current });
        }
        let fits = self.has_room_for(ack);
        let Some(entry) = self.entries.get_mut(&ack.id) else { return Ok((Receipt::NotJoined, None)) };
        // A balancer whose stored entry has no place joins again, which records one.
        if entry.is_balancer() && entry.participant.presence.is_none() {
            return Ok((Receipt::NotJoined, None));
        }
        if ack.seq < entry.seen {
            return Ok((Receipt::SendAll, None));
        }
        entry.intervals = [entry.intervals[1], now.saturating_duration_since(entry.heard)];
        (entry.seen, entry.heard) = (ack.seq, now);
        entry.silent_before = Duration::ZERO;
        self.version += u64::from(std::mem::replace(&mut entry.state, State::Connected) != State::Connected);
        match entry.report.as_ref().map(|report| report.seq) {
            Some(accepted) if accepted == ack.seq => return Ok((Receipt::Accepted, None)),
            accepted if ack.base_seq != 0 && accepted != Some(ack.base_seq) => {
                return Ok((Receipt::SendAll, None));
            }
            _ if !fits => return Err(Failure::TooManyObstacles),
            _ => {}
        }
        let first = entry.report.is_none();
        let report = entry.report.get_or_insert_default();
        let before = report.revision;
        self.version += u64::from(report.update(ack) || first);
        let advanced = before > 0 && ack.revision > before && entry.participant.service.is_none();
        Ok((Receipt::Accepted, advanced.then_some(before + 1)))
    }

    /// Lists the participants in id order.
    pub fn participants(&self, now: Instant) -> Vec<ParticipantStatus> {
        let status = |(id, entry): (&String, &Entry)| ParticipantStatus {
            id: id.clone(),
            name: entry.participant.name.clone(),
            service: entry.participant.service.clone(),
            state: entry.state,
            revision: entry.report.as_ref().map_or(0, |report| report.revision),
            silent: entry.silence(now),
        };
        self.entries.iter().map(status).collect()
    }

    /// Returns the number of participants in `state`. A lost caller does not count, because it has probably just exited.
    /// Nor does the lost balancer of a drained host.
    pub fn count(&self, state: State) -> usize {
        let counts = |entry: &&Entry| (entry.is_balancer() && !self.is_off(entry)) || state != State::Lost;
        self.entries.values().filter(|entry| entry.state == state).filter(counts).count()
    }

    fn has_room_for(&self, ack: &Acknowledgement) -> bool {
        let added: usize = ack.obstacles.iter().map(|(id, obstacle)| obstacle_bytes(id, obstacle)).sum();
        let added = added + ack.selectors.as_ref().map_or(0, Selectors::bytes);
        let kept = self.entries.iter().filter(|(id, _)| ack.base_seq != 0 || **id != ack.id);
        let kept = kept.filter_map(|(_, entry)| entry.report.as_ref()).map(|report| report.bytes);
        added == 0 || added + kept.sum::<usize>() <= OBSTACLE_BYTES_MAX
    }
}

impl Entry {
    fn new(participant: &Participant, now: Instant) -> Entry {
        Entry {
            participant: participant.clone(),
            state: State::Connected,
            joined: now,
            heard: now,
            silent_before: Duration::ZERO,
            intervals: [Duration::ZERO; 2],
            seen: 0,
            report: None,
            served: None,
        }
    }

    fn silence(&self, now: Instant) -> Duration {
        self.silent_before + now.saturating_duration_since(self.heard)
    }

    fn is_closing(&self) -> bool {
        self.details().is_closing || self.participant.phase() == Phase::Closing
    }

    /// A single long interval is an outage. Two in a row are the participant's pace.
    fn unreachable_after(&self) -> Duration {
        UNREACHABLE_AFTER.max(3 * self.intervals[0].min(self.intervals[1]))
    }

    /// Returns whether it sends requests to any service. Clients that balance for one service follow no table.
    fn is_balancer(&self) -> bool {
        self.participant.service.is_none()
    }

    fn sends_to(&self, service: &ServiceName) -> bool {
        self.participant.service.as_ref().is_none_or(|only| only == service)
    }
}

impl Report {
    /// Returns whether the participant has reported routes, and none of them selects `spec`.
    fn excludes(&self, spec: &Spec) -> bool {
        let selection = self.selectors.as_ref().map(|all| all.select(spec.service.as_str(), &spec.version));
        selection == Some(selectors::Selection::None)
    }

    /// Applies an acknowledgement and returns whether anything but the sequence number may have changed.
    fn update(&mut self, ack: &Acknowledgement) -> bool {
        let mut changed = (self.revision, self.settings_revision) != (ack.revision, ack.settings_revision);
        (self.seq, self.revision, self.settings_revision) = (ack.seq, ack.revision, ack.settings_revision);
        if ack.base_seq == 0 {
            changed |= !std::mem::take(&mut self.obstacles).is_empty();
            (self.selectors, self.bytes) = (None, 0);
        }
        if let Some(selectors) = &ack.selectors {
            self.bytes += selectors.bytes();
            self.bytes -= self.selectors.replace(selectors.clone()).map_or(0, |old| old.bytes());
        }
        for id in &ack.cleared {
            self.bytes -= self.obstacles.remove(id).map_or(0, |old| obstacle_bytes(id, &old));
        }
        for (id, obstacle) in &ack.obstacles {
            self.bytes += obstacle_bytes(id, obstacle);
            let replaced = self.obstacles.insert(id.clone(), obstacle.clone());
            self.bytes -= replaced.map_or(0, |old| obstacle_bytes(id, &old));
        }
        changed || !ack.cleared.is_empty() || !ack.obstacles.is_empty()
    }

    /// Returns the instance's obstacle, if it has one of this kind.
    fn obstacle(&self, id: &InstanceId, kind: ObstacleKind) -> Option<&Obstacle> {
        self.obstacles.get(id).filter(|obstacle| obstacle.kind == kind)
    }

    fn not_ready(&self) -> impl Iterator<Item = &InstanceId> {
        let obstacles = self.obstacles.iter();
        obstacles.filter(|(_, obstacle)| obstacle.kind == ObstacleKind::NotReady).map(|(id, _)| id)
    }
}

fn obstacle_bytes(id: &InstanceId, obstacle: &Obstacle) -> usize {
    /// A map entry and its allocations.
    const OVERHEAD: usize = 80;
    OVERHEAD + id.as_str().len() + obstacle.reason.len()
}
