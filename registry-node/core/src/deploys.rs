//! The leader's side of deploy barriers: receives acknowledgements, holds waiting calls and proposes guarded drains.
//!
//! [`Tracker`] makes the decisions. A waiting call looks again after each applied log entry and each change of the
//! tracker. Before it returns, it confirms leadership with a quorum and looks once more, so a deposed leader never
//! responds from a stale roster or catalog. `registry::deploys` sends the calls here from any node.

mod latency;
mod message;

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use registry_catalog::{
    Catalog, Command, InstanceId, Outcome, Proposal, Provenance, Record,
    barriers::{Acknowledgement, Barrier, BarrierKind, DrainPlan, Failure, Goal, State, Tracker},
};
use registry_envelope as envelope;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{info, warn};

use self::latency::Observed;
pub(crate) use self::message::{Call, Reply, Response};
use crate::{
    consensus::{self, Consensus, Error, LeaderState},
    metrics::Metrics,
    ordered_watch,
    watch::WatchableStore,
};

/// The longest time that the leader holds one call. The calling node repeats it until the client's deadline.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(5);
/// The interval between checks for silent participants.
const TICK: Duration = Duration::from_millis(200);
/// The timeout for confirming leadership, which takes one round trip.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of participants removed per second.
const REMOVALS_MAX: usize = 64;

/// Serves deploy calls while this node is the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Coordinator(Arc<Inner>);

struct Inner {
    consensus: Consensus,
    watchable: WatchableStore,
    metrics: Arc<Metrics>,
    lost_after: Duration,
    /// `None` unless this node is the leader.
    memory: Mutex<Option<Term>>,
    /// Wakes the waiting calls when the tracker changes.
    changed: ordered_watch::Sender<()>,
}

/// The leader's memory for one term.
struct Term {
    number: u64,
    tracker: Tracker,
    observed: Observed,
}

/// Wakes a waiting call. Changes are buffered from its creation on, so none is missed between two looks.
struct Wakeups {
    tracker: ordered_watch::Receiver<()>,
    catalog: ordered_watch::Receiver<()>,
}

impl Wakeups {
    async fn next(&mut self, until: Instant) {
        let Self { tracker, catalog } = self;
        let either = async {
            tokio::select! {
                biased;
                _ = tracker.changed() => {}
                _ = catalog.changed() => {}
            }
        };
        let _ = timeout_at(until, either).await; // the caller checks the time
        tracker.mark_unchanged();
        catalog.mark_unchanged();
    }
}

/// Calls [`Tracker::end_proposal`] when a drain's proposal ends or its call is cancelled.
struct Proposing<'a> {
    inner: &'a Inner,
    term: u64,
    mod_rev: u64,
}

impl Drop for Proposing<'_> {
    fn drop(&mut self) {
        if let Some(term) = self.inner.memory().as_mut().filter(|term| term.number == self.term) {
            term.tracker.end_proposal(self.mod_rev);
        }
        self.inner.changed.send_replace(());
    }
}

impl Coordinator {
    /// Creates a coordinator. Barriers stop waiting for a participant after `lost_after` of silence.
    pub fn new(
        consensus: Consensus,
        watchable: WatchableStore,
        metrics: Arc<Metrics>,
        lost_after: Duration,
    ) -> Self {
        let (changed, _) = ordered_watch::channel(());
        Self(Arc::new(Inner { consensus, watchable, metrics, lost_after, memory: Mutex::default(), changed }))
    }

    /// Serves a call on the leader, which may be this node. Makes one attempt, which ends by `deadline`.
    pub async fn send(&self, call: &Call, deadline: Instant) -> Result<Reply, Error> {
        if let LeaderState::Here { .. } = self.0.consensus.leader_state() {
            let late = |_| Err(Error::Unknown { why: "timed out waiting for a quorum".into() });
            return timeout_at(deadline, self.serve(call)).await.unwrap_or_else(late);
        }
        let reply = self.0.consensus.forward_deploy(envelope::encode(call).into(), deadline).await?;
        envelope::decode(&reply).map_err(|error| Error::Unknown {
            why: format!("failed to decode the leader's response: {error}"),
        })
    }

    /// Serves a call that another node forwarded.
    pub async fn serve_encoded(self, call: Bytes) -> Result<Bytes, Error> {
        let call = envelope::decode(&call)
            .map_err(|error| Error::Refused { why: format!("failed to decode a forwarded call: {error}") })?;
        Ok(envelope::encode(&self.serve(&call).await?).into())
    }

    /// Returns [`Error::NoLeader`] unless this node is the confirmed leader throughout the call.
    async fn serve(&self, call: &Call) -> Result<Reply, Error> {
        let inner = &*self.0;
        let term = inner.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        let until = |hold: &Duration| Instant::now() + HOLD_MAX.min(*hold);
        let result = match call {
            Call::Acknowledge(ack) => inner.acknowledge(term, ack).await?,
            Call::ListParticipants => {
                inner.confirm(term).await?;
                let now = Instant::now().into_std();
                Ok(Response::Participants(inner.look(term, |term, _| term.tracker.participants(now))?))
            }
            Call::Wait { barrier, hold } => inner.wait(term, barrier, until(hold)).await?,
            Call::Drain { id, reg_rev, force, by, why, hold } => {
                let cause = || consensus::provenance(by.clone(), why.clone());
                inner.drain(term, (id, *reg_rev), *force, cause, until(hold)).await?
            }
        };
        Ok(Reply { revision: inner.watchable.revision(), result })
    }

    /// Tracks silent participants and removes those that are overdue. Never returns.
    pub async fn run(self) {
        let inner = &*self.0;
        let watch = async {
            loop {
                sleep(TICK).await;
                inner.tick();
            }
        };
        // A slow commit must not delay the ticks, because that would look like a stall.
        let remove = async {
            loop {
                sleep(5 * TICK).await;
                inner.remove_overdue().await;
            }
        };
        tokio::join!(biased; watch, remove);
    }
}

impl Inner {
    fn memory(&self) -> MutexGuard<'_, Option<Term>> {
        self.memory.lock().expect("the tracker lock is not poisoned")
    }

    fn wakeups(&self) -> Wakeups {
        Wakeups { tracker: self.changed.subscribe(), catalog: self.watchable.subscribe_to_entries() }
    }

    /// Runs `look` on the catalog and the up-to-date tracker of term `number`, and wakes the waiting calls if the
    /// tracker has changed. Fails if this node is not the confirmed leader of that term.
    fn look<T>(&self, number: u64, look: impl FnOnce(&mut Term, &Catalog) -> T) -> Result<T, Error> {
        if self.consensus.confirmed_term() != Some(number) {
            return Err(Error::NoLeader);
        }
        let mut memory = self.memory();
        if memory.as_ref().is_some_and(|term| term.number > number) {
            return Err(Error::NoLeader);
        }
        memory.take_if(|term| term.number < number);
        let now = Instant::now().into_std();
        let (value, changed) = self.watchable.read(|catalog| {
            let term = memory.get_or_insert_with(|| Term {
                number,
                tracker: Tracker::new(catalog, self.lost_after, now),
                observed: Observed::default(),
            });
            let before = term.tracker.version();
            term.tracker.sync(catalog, now);
            (look(term, catalog), term.tracker.version() != before)
        });
        drop(memory);
        if changed {
            self.changed.send_replace(());
        }
        Ok(value)
    }

    /// Returns once this node has applied everything that was committed before the call, and still leads `term`.
    async fn confirm(&self, term: u64) -> Result<(), Error> {
        let read = self.consensus.wait_for_read_index(Instant::now() + CONFIRM_TIMEOUT).await;
        if read.is_ok() && self.consensus.confirmed_term() == Some(term) {
            Ok(())
        } else {
            Err(Error::NoLeader)
        }
    }

    async fn acknowledge(
        &self,
        term: u64,
        ack: &Acknowledgement,
    ) -> Result<Result<Response, Failure>, Error> {
        let record = || {
            self.look(term, |term, catalog| term.tracker.acknowledge(catalog, ack, Instant::now().into_std()))
        };
        let mut recorded = record()?;
        // The participant may follow a node that applied an entry before this one did.
        if let Err(Failure::FutureRevision { .. } | Failure::FutureSettings { .. }) = recorded {
            self.confirm(term).await?;
            recorded = record()?;
        }
        Ok(recorded.map(|(receipt, newly_acknowledged)| {
            if let Some(committed) =
                newly_acknowledged.and_then(|revision| self.watchable.applied_at(revision))
            {
                self.metrics.acknowledged(committed.elapsed());
            }
            Response::Receipt(receipt)
        }))
    }

    async fn wait(
        &self,
        term: u64,
        barrier: &Barrier,
        until: Instant,
    ) -> Result<Result<Response, Failure>, Error> {
        let (mut wakeups, mut removed_at) = (self.wakeups(), None);
        loop {
            let now = Instant::now();
            let pending = self.look(term, |term, catalog| {
                let goal =
                    barrier.goal(catalog, &mut removed_at).ok().filter(|goal| !term.tracker.holds(goal));
                goal.inspect(|goal| term.observed.pending(goal, now)).is_some()
            })?;
            if pending && now < until {
                wakeups.next(until).await;
                continue;
            }
            self.confirm(term).await?;
            let now = Instant::now();
            let looked = self.look(term, |term, catalog| {
                let goal = barrier.goal(catalog, &mut removed_at)?;
                Ok((term.tracker.verdict(&goal, now.into_std()), goal))
            })?;
            match looked {
                Ok((verdict, _)) if !verdict.holds && now < until => {}
                Ok((verdict, goal)) => {
                    if verdict.holds {
                        self.observe(&goal, now);
                    }
                    return Ok(Ok(Response::Verdict(verdict)));
                }
                Err(failure) => return Ok(Err(failure)),
            }
        }
    }

    /// Records the duration of a barrier that holds, unless another call has done so.
    fn observe(&self, goal: &Goal, now: Instant) {
        let (label, committed) = match goal.kind {
            BarrierKind::Ready => ("ready", self.watchable.applied_at(goal.revision)),
            BarrierKind::Drained => ("drained", self.watchable.applied_at(goal.revision)),
            BarrierKind::Settings => ("settings", self.watchable.settings_applied_at(goal.revision)),
        };
        let Some(committed) = committed else { return };
        if self.memory().as_mut().is_some_and(|term| term.observed.confirmed(goal, committed, now)) {
            self.metrics.barrier(label, now.saturating_duration_since(committed));
        }
    }

    /// Waits for the budget and sets the instance to draining.
    async fn drain(
        &self,
        term: u64,
        (id, reg_rev): (&InstanceId, Option<u64>),
        force: bool,
        cause: impl Fn() -> Arc<Provenance>,
        until: Instant,
    ) -> Result<Result<Response, Failure>, Error> {
        let draining = |record: &Record| Response::Draining {
            reg_rev: record.reg_rev,
            service: record.service().clone(),
        };
        let (mut wakeups, mut confirmed) = (self.wakeups(), false);
        loop {
            let now = Instant::now();
            let (plan, budget) = self.look(term, |Term { tracker, .. }, catalog| {
                let plan = tracker.plan_drain(catalog, id, reg_rev, force, now.into_std());
                let mut budget = None;
                match &plan {
                    Ok(DrainPlan::Propose(record, _)) => tracker.begin_proposal(record.mod_rev),
                    Ok(DrainPlan::Wait(record)) if confirmed => {
                        budget = Some(tracker.budget(catalog, record, now.into_std()));
                    }
                    _ => {}
                }
                (plan, budget)
            })?;
            let was_confirmed = std::mem::take(&mut confirmed);
            match (plan, budget) {
                // The drained barrier follows and confirms leadership.
                (Ok(DrainPlan::Done(record)), _) => return Ok(Ok(draining(&record))),
                (Ok(DrainPlan::Propose(record, ready)), _) => {
                    let _proposing = Proposing { inner: self, term, mod_rev: record.mod_rev };
                    let command = Command::Drain { term, id: id.clone(), reg_rev: record.reg_rev, ready };
                    let proposal = Proposal { command, cause: cause(), origin: None };
                    // A refusal means that the catalog has changed since the plan was made.
                    if let Outcome::StatusSet(record) = self.consensus.propose_here(proposal).await?.outcome {
                        return Ok(Ok(draining(&record)));
                    }
                }
                (Ok(DrainPlan::Wait(_)), _) if now < until => wakeups.next(until).await,
                (_, Some(budget)) => return Ok(Ok(Response::Budget(budget))),
                (Err(failure), _) if was_confirmed => return Ok(Err(failure)),
                _ => {
                    self.confirm(term).await?;
                    confirmed = true;
                }
            }
        }
    }

    fn tick(&self) {
        const STATES: [State; 3] = [State::Connected, State::Unreachable, State::Lost];
        let ticked = self.consensus.confirmed_term().ok_or(Error::NoLeader).and_then(|term| {
            self.look(term, |Term { tracker, .. }, _| {
                tracker.tick(Instant::now().into_std());
                STATES.map(|state| tracker.count(state))
            })
        });
        if let Ok(counts) = ticked {
            return self.metrics.participants(counts);
        }
        let deposed = !matches!(self.consensus.leader_state(), LeaderState::Here { .. });
        if deposed && self.memory().take().is_some() {
            self.metrics.participants([0; 3]);
        }
        // The waiting calls fail and are sent to the next leader.
        self.changed.send_replace(());
    }

    async fn remove_overdue(&self) {
        let Some(term) = self.consensus.confirmed_term() else { return };
        let overdue = self.look(term, |term, _| term.tracker.overdue(Instant::now().into_std()));
        let remove = async |id: String| {
            let cause = consensus::provenance("registry".into(), "the participant is lost".into());
            let proposal = Proposal { command: Command::Leave { id: id.clone() }, cause, origin: None };
            match self.consensus.propose_here(proposal).await {
                Ok(_) => info!(participant = id, "removed a lost participant from the roster"),
                Err(error) => {
                    warn!(participant = id, %error, "failed to remove a lost participant, will retry")
                }
            }
        };
        join_all(overdue.into_iter().flatten().take(REMOVALS_MAX).map(remove)).await;
    }
}
