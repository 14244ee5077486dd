//! Decides whether the ready, drained and settings barriers hold, and explains why they do not.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use failpoints::Bug;
use flux_records::{Cause, json_only};
use registry_catalog::{Catalog, Health, InstanceId, Participant, Phase, Refusal, ServiceName, Spec, Status};
use serde::{Deserialize, Serialize};

use super::{Entry, Failure, Obstacle, ObstacleKind, State, Tracker, roster};

/// Describes a participant whose state the leader does not know.
pub const NO_REPORT: &str = "has not reported to the current leader yet";

/// A condition that a client waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Barrier {
    /// An instance is in rotation at every participant.
    Ready {
        /// The instance id.
        id: InstanceId,
        /// If set, only this incarnation counts.
        reg_rev: Option<u64>,
        /// Whether unreachable participants are treated as lost.
        reachable_only: bool,
    },
    /// No participant has or will have a request for an instance that is no longer up.
    Drained {
        /// The instance id.
        id: InstanceId,
        /// The incarnation that was drained.
        reg_rev: u64,
        /// Its service, which must be known even if the record is removed during the wait.
        service: ServiceName,
    },
    /// Every participant has applied a settings revision.
    Settings {
        /// The settings revision.
        revision: u64,
    },
}

/// The kind of a [`Barrier`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BarrierKind {
    /// [`Barrier::Ready`].
    Ready,
    /// [`Barrier::Drained`].
    Drained,
    /// [`Barrier::Settings`].
    Settings,
}

/// What the participants must acknowledge for a barrier to hold, given the current catalog.
#[derive(Clone, Debug)]
pub struct Goal {
    /// The kind of the barrier.
    pub kind: BarrierKind,
    /// The revision to acknowledge. For the settings barrier it is a settings revision.
    pub revision: u64,
    /// What is left of the service's least drain time. [`Barrier::goal`] has no clock, so its caller sets this.
    pub min_drain_left: Duration,
    instance: Option<(InstanceId, ServiceName)>,
    /// Set if only the settings of this service matter.
    settings_of: Option<ServiceName>,
    reachable_only: bool,
    /// Set if the instance's status or health prevents the barrier from holding.
    blocked: Option<&'static str>,
    /// The instance of a ready barrier.
    spec: Option<Arc<Spec>>,
}

/// The state of a barrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether the barrier holds.
    pub holds: bool,
    /// The number of participants that have confirmed.
    pub confirmed: u32,
    /// The participants that the barrier waits for.
    pub unconfirmed: Vec<Unconfirmed>,
    /// The participants that have not confirmed and are not waited for.
    pub lost: Vec<Unconfirmed>,
    /// Facts that limit what the result means.
    pub warnings: Vec<String>,
    /// The seconds that are left of the service's least drain time.
    #[serde(default, with = "json_only")]
    pub min_drain_left_s: u32,
    /// See [`Tracker::unaware_of`].
    #[serde(default, with = "json_only")]
    pub unaware: Vec<String>,
    /// How long clients may have cached a drained instance. The node that serves the drain sets it, not the leader.
    #[serde(skip)]
    pub cache_time: Duration,
}

impl Verdict {
    /// Returns whether a drain has not yet lasted for its service's least drain time.
    pub fn waits_for_min_drain(&self) -> bool {
        self.unconfirmed.first().is_some_and(|first| first.id.is_empty())
    }
}

/// A participant that has not confirmed a barrier. The entry without an id stands for the least drain time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unconfirmed {
    /// Its id.
    pub id: String,
    /// The name shown to operators.
    pub name: String,
    /// Why it has not confirmed.
    pub reason: String,
    /// The same for programs.
    #[serde(default, with = "json_only")]
    pub cause: Cause,
}

/// Why a participant has not confirmed.
pub(super) enum Reason<'a> {
    Silent,
    NoReport,
    Behind(u64),
    Obstacle(&'a Obstacle),
    Described(&'a str),
}

impl Reason<'_> {
    /// `needed` is the catalog revision that the participant must apply. Programs that were compiled with the SDK of 0.1.6 read
    /// these sentences.
    pub(super) fn describe(&self, entry: &Entry, needed: u64, now: Instant) -> String {
        match self {
            Reason::Silent => format!("unreachable for {} s", entry.silence(now).as_secs()),
            Reason::NoReport => NO_REPORT.to_owned(),
            Reason::Behind(0) => "has no catalog of this cluster yet".to_owned(),
            Reason::Behind(applied) => format!("has applied revision {applied}, not yet {needed}"),
            Reason::Obstacle(obstacle) => obstacle.reason.clone(),
            Reason::Described(reason) => (*reason).to_owned(),
        }
    }

    pub(super) fn cause(&self) -> Cause {
        match self {
            Reason::Silent => Cause::Unreachable,
            Reason::NoReport => Cause::NoReport,
            Reason::Behind(_) => Cause::Behind,
            Reason::Obstacle(obstacle) => obstacle.cause,
            Reason::Described(_) => Cause::Unknown,
        }
    }
}

impl Barrier {
    /// Returns the barrier's current goal. `removed_at` must start as `None` and be kept during a wait. It records the
    /// revision at which a drained instance was first found to be gone.
    pub fn goal(&self, catalog: &Catalog, removed_at: &mut Option<u64>) -> Result<Goal, Failure> {
        let goal = |kind, revision, instance| Goal {
            kind,
            revision,
            min_drain_left: Duration::ZERO,
            instance,
            settings_of: None,
            reachable_only: false,
            blocked: None,
            spec: None,
        };
        match self {
            Barrier::Ready { id, reg_rev, reachable_only } => {
                let record = catalog.incarnation(id, *reg_rev).map_err(|refusal| Failure::of(id, refusal))?;
                let blocked = match record.spec.status {
                    Status::Up if record.spec.health() == Health::Critical => {
                        Some("the instance is unhealthy: one of its checks is critical")
                    }
                    Status::Up => None,
                    Status::Draining => Some("the instance is draining"),
                    Status::Maintenance => Some("the instance is in maintenance"),
                };
                let instance = Some((id.clone(), record.service().clone()));
                Ok(Goal {
                    reachable_only: *reachable_only,
                    blocked,
                    spec: Some(record.spec.clone()),
                    ..goal(BarrierKind::Ready, record.mod_rev, instance)
                })
            }
            Barrier::Drained { id, reg_rev, service } => {
                let revision = match catalog.incarnation(id, Some(*reg_rev)) {
                    // A critical instance that is up does not count as drained, because its check may pass again.
                    Ok(record) if record.spec.status == Status::Up => {
                        return Err(Failure::UpAgain(id.clone()));
                    }
                    Ok(record) => catalog.retiring_since(&record.spec).unwrap_or(record.mod_rev),
                    // The instance may have been up again just before its removal, so the drain's revision is too low.
                    Err(Refusal::NotFound) => *removed_at.get_or_insert(catalog.revision()),
                    Err(refusal) => return Err(Failure::of(id, refusal)),
                };
                Ok(goal(BarrierKind::Drained, revision, Some((id.clone(), service.clone()))))
            }
            Barrier::Settings { revision } => match catalog.settings().revision() {
                current if current < *revision => Err(Failure::FutureSettings { named: *revision, current }),
                _ => Ok(goal(BarrierKind::Settings, *revision, None)),
            },
        }
    }
}

impl Goal {
    /// Makes a settings barrier ignore the callers of other services than `service`.
    pub(crate) fn for_service(self, service: &ServiceName) -> Goal {
        Goal { settings_of: Some(service.clone()), ..self }
    }

    /// Returns what is left of the least drain time in seconds, rounded up.
    fn min_drain_left_s(&self) -> u32 {
        self.min_drain_left.as_nanos().div_ceil(1_000_000_000) as u32
    }

    /// Describes what is left of the least drain time, if anything. The API documents the words.
    pub(super) fn describe_min_drain(&self) -> Option<String> {
        (!self.min_drain_left.is_zero()).then(|| format!("{} s left", self.min_drain_left_s()))
    }

    pub(super) fn concerns(&self, entry: &Entry) -> bool {
        match &self.instance {
            Some((_, service)) => entry.sends_to(service),
            // A caller enforces no setting, so a lost one leaves nothing exposed.
            None if entry.state == State::Lost => entry.is_balancer(),
            None => self.settings_of.as_ref().is_none_or(|service| entry.sends_to(service)),
        }
    }

    pub(super) fn waits_for(&self, entry: &Entry) -> bool {
        match entry.state {
            State::Connected => true,
            // A silent participant never confirms a ready barrier, and short-lived callers may always leave one behind.
            State::Unreachable if self.kind == BarrierKind::Ready => {
                entry.is_balancer() && !self.reachable_only
            }
            State::Unreachable => true,
            State::Lost => false,
        }
    }

    /// Returns why a participant has not confirmed, or `None` if it has. An applied revision and a finished drain stay
    /// true when the participant falls silent. An instance's health does not.
    pub(super) fn missing<'a>(&self, entry: &'a Entry) -> Option<Reason<'a>> {
        let silent = entry.state != State::Connected;
        let unheard = silent || entry.report.is_none();
        if self.kind == BarrierKind::Drained && unheard && failpoints::is(Bug::DrainSkipsSilent) {
            return None;
        }
        let reason = self.blocked.map(Reason::Described).or_else(|| self.unreported(entry));
        match reason {
            None if self.kind != BarrierKind::Ready => None,
            _ if silent => Some(Reason::Silent),
            reason => reason,
        }
    }

    /// Returns what the participant's last report lacks.
    fn unreported<'a>(&self, entry: &'a Entry) -> Option<Reason<'a>> {
        let Some(report) = &entry.report else { return Some(Reason::NoReport) };
        let (applied, obstacle) = match self.kind {
            BarrierKind::Ready => (report.revision, Some(ObstacleKind::NotReady)),
            BarrierKind::Drained => (report.revision, Some(ObstacleKind::InUse)),
            BarrierKind::Settings => (report.settings_revision, None),
        };
        if applied < self.revision {
            return Some(Reason::Behind(applied));
        }
        let (id, _) = self.instance.as_ref()?;
        report.obstacle(id, obstacle?).map(Reason::Obstacle)
    }

    pub(super) fn describe(&self, reason: &Reason<'_>, entry: &Entry, now: Instant) -> String {
        let needed = self.revision;
        match reason {
            Reason::Behind(applied) if self.kind == BarrierKind::Settings => {
                format!("has applied settings revision {applied}, not yet {needed}")
            }
            Reason::Obstacle(obstacle) if obstacle.reason.is_empty() => match obstacle.kind {
                ObstacleKind::NotReady => "not in rotation".to_owned(),
                ObstacleKind::InUse => "still in use".to_owned(),
            },
            _ => reason.describe(entry, needed, now),
        }
    }
}

impl Tracker {
    /// Returns whether the barrier holds. This is cheaper than [`Tracker::verdict`].
    pub fn holds(&self, goal: &Goal) -> bool {
        let mut awaited = self.entries.values().filter(|entry| goal.concerns(entry) && goal.waits_for(entry));
        goal.blocked.is_none()
            && goal.min_drain_left.is_zero()
            && awaited.all(|entry| goal.missing(entry).is_none())
    }

    /// Returns the state of the barrier, with a reason for each participant that has not confirmed.
    pub fn verdict(&self, goal: &Goal, now: Instant) -> Verdict {
        let mut verdict = Verdict {
            holds: self.holds(goal),
            min_drain_left_s: goal.min_drain_left_s(),
            ..Verdict::default()
        };
        for (id, entry) in self.entries.iter().filter(|(_, entry)| goal.concerns(entry)) {
            let Some(reason) = goal.missing(entry) else {
                verdict.confirmed += 1;
                continue;
            };
            let list = if goal.waits_for(entry) { &mut verdict.unconfirmed } else { &mut verdict.lost };
            let (id, name) = (id.clone(), entry.participant.name.clone());
            list.push(Unconfirmed {
                id,
                name,
                reason: goal.describe(&reason, entry, now),
                cause: reason.cause(),
            });
        }
        let unattended = verdict.confirmed == 0 && verdict.unconfirmed.is_empty();
        verdict.warnings.extend(self.warning(goal, unattended, !verdict.lost.is_empty()).map(str::to_owned));
        if goal.kind != BarrierKind::Ready {
            verdict.warnings.extend(self.stopped_warnings());
        }
        if let Some(reason) = goal.describe_min_drain() {
            verdict.unconfirmed.insert(
                0,
                Unconfirmed { id: String::new(), name: "minDrain".to_owned(), reason, cause: Cause::Unknown },
            );
        }
        verdict
    }

    /// Returns the addresses of the balancers that may not know the instance's state in `goal`, including the stopped ones.
    /// They may send further requests to a drained instance, or to the predecessor of a ready one.
    pub fn unaware_of(&self, goal: &Goal, catalog: &Catalog) -> Vec<String> {
        if goal.kind == BarrierKind::Settings {
            return Vec::new();
        }
        let is_unaware = |id: &str, participant: &Participant| match self.entries.get(id) {
            Some(entry) => !matches!(goal.missing(entry), None | Some(Reason::Obstacle(_))),
            None => participant.phase() == Phase::Stopped && !failpoints::is(Bug::StoppedBalancerIgnored),
        };
        let unaware = catalog.roster().iter().filter(|(id, participant)| is_unaware(id, participant));
        unaware.filter_map(|(_, participant)| roster::address_of(catalog, participant)).collect()
    }

    /// Returns a fact that limits what a barrier's state means. `unattended` means that no participant has confirmed
    /// and none is waited for.
    pub(super) fn warning(&self, goal: &Goal, unattended: bool, any_lost: bool) -> Option<&'static str> {
        goal.blocked.or(match (unattended, any_lost) {
            (true, true) => Some("no balancer is reachable, so none has confirmed"),
            (true, false) if self.entries.is_empty() => {
                Some("the roster is empty, so no balancer has confirmed")
            }
            (true, false) => Some("no balancer on the roster uses this service, so none has confirmed"),
            (false, _) => self
                .is_unrouted(goal)
                .then_some("no balancer has a route to the instance, so it gets no requests"),
        })
    }

    /// Returns whether every participant that a ready barrier waits for has reported routes that exclude the instance.
    fn is_unrouted(&self, goal: &Goal) -> bool {
        let Some(spec) = &goal.spec else { return false };
        let mut awaited = self.entries.values().filter(|entry| goal.concerns(entry) && goal.waits_for(entry));
        awaited.all(|entry| entry.report.as_ref().is_some_and(|report| report.excludes(spec)))
    }
}
