//! The leader's list of barriers in progress and recent ones. It is for operators, and no barrier depends on it.
//!
//! Clients wait with a series of short calls, so the leader does not know their deadlines. A record ends when a call
//! confirms or fails, or when no further call arrives. It then shows what the client was last told.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use registry_catalog::{Catalog, InstanceId, Provenance, ServiceName};
use serde::{Deserialize, Serialize};

use super::{Acknowledgement, Barrier, BarrierKind, Budget, Entry, Failure, Goal, Receipt, Tracker};

/// The maximum number of barriers that [`BarrierLog::list`] returns. They must fit in one message between nodes.
pub const LISTED_MAX: usize = 512;
/// The number of ended barriers that are kept.
const ENDED_MAX: usize = 256;
/// The maximum number of barriers in progress that are recorded. Each acknowledgement looks at all of them.
const OPEN_MAX: usize = 1_024;
/// The maximum number of participants that a record names.
const NAMED_MAX: usize = 32;
/// How long a client may take to make its next call, which may go through another node.
const NEXT_CALL_WITHIN: Duration = Duration::from_secs(3);

/// The progress or result of a barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BarrierState {
    /// The drain waits for `min_ready`.
    WaitingForBudget,
    /// The barrier waits for participants.
    Waiting,
    /// The barrier held.
    Confirmed,
    /// The client stopped waiting for participants.
    TimedOut,
    /// The client stopped waiting for `min_ready`.
    BudgetNotMet,
    /// The instance was removed, replaced or set to up.
    Failed,
}

/// One participant's part in a barrier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Confirmation {
    /// The barrier waits for the participant, for this reason.
    Waiting(String),
    /// The participant has not confirmed the barrier, for this reason, and the barrier no longer waits for it.
    Lost(String),
    /// The participant confirmed this long after the start of the barrier.
    Confirmed(Duration),
}

/// A barrier as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BarrierRecord {
    /// Unique within the leader's term.
    pub id: u64,
    /// The kind of the barrier.
    pub kind: BarrierKind,
    /// The instance and its service. `None` for a settings barrier.
    pub instance: Option<(InstanceId, ServiceName)>,
    /// The revision to acknowledge, or 0 if that is not known yet.
    pub revision: u64,
    /// The actor of the first call.
    pub by: String,
    /// The reason of the first call.
    pub why: String,
    /// Unix time in milliseconds.
    pub started_at_ms: u64,
    /// The time from the start until the end, or until now.
    pub duration: Duration,
    /// The first part of `duration`, spent waiting for `min_ready`.
    pub budget_wait: Duration,
    /// The progress or result.
    pub state: BarrierState,
    /// Explains the state, or holds the barrier's warnings.
    pub detail: String,
    /// The numbers of participants that are waited for, are lost, and have confirmed.
    pub counts: [u32; 3],
    /// The id, name and part of the most notable participants.
    pub participants: Vec<(String, String, Confirmation)>,
}

/// Selects barriers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BarrierFilter {
    /// Selects the barriers of this service's instances.
    pub service: Option<ServiceName>,
    /// Selects the barriers of this instance.
    pub instance: Option<InstanceId>,
}

/// The result of [`BarrierLog::list`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BarrierList {
    /// Those in progress and then those that ended, each newest first.
    pub barriers: Vec<BarrierRecord>,
    /// Whether a limit excluded barriers.
    pub more: bool,
    /// When the log began, as Unix time in milliseconds.
    pub since_ms: u64,
}

/// The barriers of one leader's term.
#[derive(Debug)]
pub struct BarrierLog {
    since_ms: u64,
    last_id: u64,
    open: BTreeMap<Key, Open>,
    /// Newest first.
    ended: VecDeque<BarrierRecord>,
    /// The results since the last call of [`BarrierLog::tick`].
    results: Vec<(BarrierKind, BarrierState)>,
}

/// The kind of a barrier, its instance, and the `reg_rev` or settings revision that its calls name.
type Key = (BarrierKind, Option<InstanceId>, Option<u64>);

#[derive(Debug)]
struct Open {
    /// As of the last response. Its duration is zero until there is one.
    record: BarrierRecord,
    started: Instant,
    expires: Instant,
    /// The latest goal, and when the first one was set.
    goal: Option<(Goal, Instant)>,
    /// When each participant confirmed, by the roster version of its join.
    confirmed: BTreeMap<u64, Instant>,
}

fn key(barrier: &Barrier) -> Key {
    match barrier {
        Barrier::Ready { id, reg_rev, .. } => (BarrierKind::Ready, Some(id.clone()), *reg_rev),
        Barrier::Drained { id, reg_rev, .. } => (BarrierKind::Drained, Some(id.clone()), Some(*reg_rev)),
        Barrier::Settings { revision } => (BarrierKind::Settings, None, Some(*revision)),
    }
}

impl BarrierLog {
    /// Creates the log of a leader that takes office at the Unix time `since_ms`.
    pub fn new(since_ms: u64) -> Self {
        Self { since_ms, last_id: 0, open: BTreeMap::new(), ended: VecDeque::new(), results: Vec::new() }
    }

    /// Records the start of a call that may wait until `until`. It opens a record unless the barrier has one.
    pub fn begin(
        &mut self,
        catalog: &Catalog,
        barrier: &Barrier,
        cause: &Provenance,
        now: Instant,
        until: Instant,
    ) {
        let (key, expires) = (key(barrier), until.max(now) + NEXT_CALL_WITHIN);
        if let Some(open) = self.open.get_mut(&key) {
            open.expires = open.expires.max(expires);
            return;
        }
        let instance = match barrier {
            _ if self.open.len() >= OPEN_MAX => return,
            Barrier::Ready { id, reg_rev, .. } => match catalog.incarnation(id, *reg_rev) {
                Ok(record) => Some((id.clone(), record.service().clone())),
                Err(_) => return,
            },
            Barrier::Drained { id, service, .. } => Some((id.clone(), service.clone())),
            Barrier::Settings { revision } if *revision > catalog.settings().revision() => return,
            Barrier::Settings { .. } => None,
        };
        self.last_id += 1;
        let record = BarrierRecord {
            id: self.last_id,
            kind: key.0,
            instance,
            revision: 0,
            by: cause.by.to_string(),
            why: cause.why.to_string(),
            started_at_ms: cause.at_ms,
            duration: Duration::ZERO,
            budget_wait: Duration::ZERO,
            state: BarrierState::Waiting,
            detail: String::new(),
            counts: [0; 3],
            participants: Vec::new(),
        };
        self.open.insert(key, Open { record, started: now, expires, goal: None, confirmed: BTreeMap::new() });
    }

    /// Records that a drain waits for `min_ready`.
    pub fn budget_pending(&mut self, barrier: &Barrier, budget: &Budget, now: Instant) {
        let Some(open) = self.open.get_mut(&key(barrier)) else { return };
        let waited = now.saturating_duration_since(open.started);
        let record = &mut open.record;
        (record.state, record.duration, record.budget_wait) =
            (BarrierState::WaitingForBudget, waited, waited);
        record.detail = format!(
            "minReady is {}, and the number of other ready instances is {}",
            budget.min_ready,
            budget.ready.len()
        );
        (open.goal, record.counts, record.participants) = (None, [0; 3], Vec::new());
    }

    /// Records the current goal of a barrier.
    pub fn set_goal(&mut self, barrier: &Barrier, goal: &Goal, now: Instant) {
        let Some(open) = self.open.get_mut(&key(barrier)) else { return };
        if open.record.state == BarrierState::WaitingForBudget {
            open.record.budget_wait = now.saturating_duration_since(open.started);
            (open.record.state, open.record.duration) = (BarrierState::Waiting, Duration::ZERO);
        }
        open.goal = Some((goal.clone(), open.goal.as_ref().map_or(now, |(_, since)| *since)));
    }

    /// Records that a client is told the state of the barrier's goal. Ends the record if the barrier `holds`.
    pub fn responded(&mut self, tracker: &Tracker, barrier: &Barrier, holds: bool, now: Instant) {
        let key = key(barrier);
        let Some(open) = self.open.get_mut(&key) else { return };
        open.record = open.describe(tracker, now);
        if holds {
            self.end(&key, BarrierState::Confirmed);
        }
    }

    /// Ends the record of a barrier that can no longer hold.
    pub fn failed(&mut self, tracker: &Tracker, barrier: &Barrier, failure: &Failure, now: Instant) {
        let key = key(barrier);
        let Some(open) = self.open.get_mut(&key) else { return };
        let detail = match failure {
            Failure::Superseded(..) => "the instance was registered again",
            Failure::UpAgain(_) => "the instance was set to up",
            _ => "the instance was removed",
        };
        open.record = BarrierRecord { detail: detail.to_owned(), ..open.describe(tracker, now) };
        self.end(&key, BarrierState::Failed);
    }

    /// Calls [`Tracker::acknowledge`], and records the time for each barrier that the participant newly confirms.
    pub fn acknowledge(
        &mut self,
        tracker: &mut Tracker,
        catalog: &Catalog,
        ack: &Acknowledgement,
        now: Instant,
    ) -> Result<(Receipt, Option<u64>), Failure> {
        let mut awaiting = Vec::new();
        if let Some(entry) = tracker.entries.get(&ack.id) {
            awaiting.extend(self.open.values_mut().filter(|open| open.lacks(entry)));
        }
        let result = tracker.acknowledge(catalog, ack, now);
        if let Some(entry) = tracker.entries.get(&ack.id) {
            for open in awaiting.into_iter().filter(|open| !open.lacks(entry)) {
                open.confirmed.insert(entry.participant.version, now);
            }
        }
        result
    }

    /// Ends the barriers that no client waits for any longer. Returns the results of all that ended since the last tick.
    pub fn tick(&mut self, tracker: &Tracker, now: Instant) -> Vec<(BarrierKind, BarrierState)> {
        let mut expired = Vec::new();
        for (key, open) in self.open.iter_mut().filter(|(_, open)| open.expires <= now) {
            if open.record.duration.is_zero() {
                // The client went away before its first response.
                open.record = open.describe(tracker, open.expires - NEXT_CALL_WITHIN);
            }
            expired.push(match open.record.state {
                BarrierState::WaitingForBudget => (key.clone(), BarrierState::BudgetNotMet),
                _ => (key.clone(), BarrierState::TimedOut),
            });
        }
        for (key, state) in expired {
            self.end(&key, state);
        }
        std::mem::take(&mut self.results)
    }

    /// Lists at most [`LISTED_MAX`] barriers.
    pub fn list(&self, tracker: &Tracker, filter: &BarrierFilter, now: Instant) -> BarrierList {
        let matches = |record: &BarrierRecord| {
            let instance = record.instance.as_ref();
            filter.instance.as_ref().is_none_or(|wanted| instance.is_some_and(|(id, _)| id == wanted))
                && filter.service.as_ref().is_none_or(|wanted| instance.is_some_and(|(_, of)| of == wanted))
        };
        let mut open: Vec<_> = self.open.values().filter(|open| matches(&open.record)).collect();
        open.sort_unstable_by_key(|open| Reverse(open.record.id));
        let ended = self.ended.iter().filter(|record| matches(record)).cloned();
        let mut all = open.into_iter().map(|open| open.describe(tracker, now)).chain(ended);
        let barriers = all.by_ref().take(LISTED_MAX).collect();
        BarrierList { barriers, more: all.next().is_some(), since_ms: self.since_ms }
    }

    fn end(&mut self, key: &Key, state: BarrierState) {
        let Some(open) = self.open.remove(key) else { return };
        self.results.push((key.0, state));
        self.ended.truncate(ENDED_MAX - 1);
        self.ended.push_front(BarrierRecord { state, ..open.record });
    }
}

impl Open {
    /// Returns whether the barrier lacks this participant's confirmation.
    fn lacks(&self, entry: &Entry) -> bool {
        self.goal.as_ref().is_some_and(|(goal, _)| goal.concerns(entry) && goal.missing(entry).is_some())
    }

    /// Returns the record as of `now`.
    fn describe(&self, tracker: &Tracker, now: Instant) -> BarrierRecord {
        let duration = now.saturating_duration_since(self.started);
        let mut record = BarrierRecord { duration, ..self.record.clone() };
        if record.state == BarrierState::WaitingForBudget {
            record.budget_wait = duration;
        }
        let Some((goal, since)) = &self.goal else { return record };
        // Sorts by the index into `counts`, and then by the time of the confirmation, latest first.
        let mut parts = Vec::new();
        record.counts = [0; 3];
        for (id, entry) in tracker.entries.iter().filter(|(_, entry)| goal.concerns(entry)) {
            let missing = goal.missing(entry);
            let order = match missing {
                Some(_) => (usize::from(!goal.waits_for(entry)), Reverse(now)),
                None => (2, Reverse(*self.confirmed.get(&entry.participant.version).unwrap_or(since))),
            };
            record.counts[order.0] += 1;
            parts.push((order, id, entry, missing));
        }
        parts.sort_by_key(|(order, ..)| *order);
        let named = parts.into_iter().take(NAMED_MAX).map(|((index, Reverse(at)), id, entry, missing)| {
            let confirmation = match missing.map(|reason| goal.describe(&reason, entry, now)) {
                Some(reason) if index == 0 => Confirmation::Waiting(reason),
                Some(reason) => Confirmation::Lost(reason),
                None => Confirmation::Confirmed(at.saturating_duration_since(self.started)),
            };
            (id.clone(), entry.participant.name.clone(), confirmation)
        });
        record.participants = named.collect();
        let [waiting, lost, confirmed] = record.counts;
        record.detail = match goal.describe_min_drain() {
            Some(left) => format!("waiting for minDrain: {left}"),
            None => tracker.warning(goal, waiting + confirmed == 0, lost > 0).unwrap_or_default().to_owned(),
        };
        record.revision = goal.revision;
        record
    }
}
