//! The leader's side of deploy barriers: receives acknowledgements, holds waiting calls and proposes guarded drains.
//!
//! [`Tracker`] makes the decisions. A waiting call looks again after each applied log entry and each change of the
//! tracker. Before it returns, it confirms leadership with a quorum and looks once more, so a deposed leader never
//! responds from a stale roster or catalog. `registry::deploys` sends the calls here from any node.

mod availability;
mod deploys;
mod drain;
mod jobs;
mod latency;
mod lineage;
mod logs;
mod message;
mod nodes;
mod readers;
mod relay;
mod roster;
mod tables;
mod traffic;

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use registry_catalog::Catalog;
use registry_deploys::{
    barriers::{
        Acknowledgement, Barrier, BarrierKind, BarrierLog, BarrierState, DrainKind, Extension, Failure, Goal,
        State, Tracker,
    },
    engine::Engine,
    jobs::Scheduler,
    traffic::TrafficLog,
};
use registry_envelope as envelope;
use tokio::time::{Instant, timeout_at};

use self::{latency::Observed, readers::Readers, relay::Relay};
pub(crate) use self::{
    lineage::{log_rollback, rollback_command},
    logs::PAGE_WAIT,
    message::{Call, DeployCall, DeployResponse, JSON_CALLS_LEVEL, LogCall, Reply, Response},
};
pub use self::{
    message::NodeReport,
    readers::ReadApi,
    relay::{LogQuery, LogSource},
};
use crate::{
    audit::AuditLog,
    cause::Cause,
    consensus::{Consensus, Error, LeaderState},
    health::CheckKeeper,
    metrics::Metrics,
    ordered_watch,
    sessions::SessionKeeper,
    watch::WatchableStore,
};

/// The longest time that the leader holds one call. The calling node repeats it until the client's deadline.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(5);
/// The interval between checks for silent participants.
const TICK: Duration = Duration::from_millis(200);
/// The timeout for confirming leadership, which takes one round trip.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves deploy calls while this node is the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Coordinator(Arc<Inner>);

struct Inner {
    consensus: Consensus,
    watchable: WatchableStore,
    metrics: Arc<Metrics>,
    /// Serves the calls about checks, which reach the leader the same way.
    checks: CheckKeeper,
    sessions: SessionKeeper,
    audit: OnceLock<AuditLog>,
    lost_after: Duration,
    /// `None` unless this node is the leader.
    memory: Mutex<Option<Term>>,
    /// Wakes the waiting calls when the tracker changes.
    changed: ordered_watch::Sender<()>,
    readers: Mutex<Readers>,
}

/// The leader's memory for one term.
struct Term {
    number: u64,
    tracker: Tracker,
    log: BarrierLog,
    observed: Observed,
    engine: Engine,
    scheduler: Scheduler,
    traffic: TrafficLog,
    relay: Relay,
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

impl Coordinator {
    /// Creates a coordinator. Barriers stop waiting for a participant after `lost_after` of silence.
    pub fn new(
        consensus: Consensus,
        watchable: WatchableStore,
        metrics: Arc<Metrics>,
        checks: CheckKeeper,
        lost_after: Duration,
    ) -> Self {
        let (changed, _) = ordered_watch::channel(());
        let (audit, memory, readers) = (OnceLock::new(), Mutex::default(), Mutex::default());
        Self(Arc::new(Inner {
            sessions: SessionKeeper::new(consensus.clone(), watchable.clone(), metrics.clone()),
            consensus,
            watchable,
            metrics,
            checks,
            audit,
            lost_after,
            memory,
            changed,
            readers,
        }))
    }

    /// Sets the log that records its own changes to the roster and the expiry of sessions.
    pub fn set_audit_log(&self, audit: AuditLog) {
        self.0.audit.get_or_init(|| audit);
    }

    /// Serves a call on the leader, which may be this node. Makes one attempt, which ends by `deadline`.
    pub async fn send(&self, call: &Call, deadline: Instant) -> Result<Reply, Error> {
        if let LeaderState::Here { .. } = self.0.consensus.leader_state() {
            let late = |_| Err(Error::Unknown { why: "timed out waiting for a quorum".into() });
            return timeout_at(deadline, self.serve(call)).await.unwrap_or_else(late);
        }
        let forward = |call: &Call| self.0.consensus.forward_deploy(envelope::encode(call).into(), deadline);
        if !call.needs_json() || self.0.watchable.read(Catalog::feature_level) < JSON_CALLS_LEVEL {
            return decode_reply(&forward(call).await?);
        }
        let call = Call::InJson(serde_json::to_string(call).expect("a call is plain data"));
        serde_json::from_slice(&forward(&call).await?).map_err(unreadable_reply)
    }

    /// Serves a call that another node forwarded.
    pub async fn serve_encoded(self, call: Bytes) -> Result<Bytes, Error> {
        match envelope::decode(&call).map_err(unreadable_call)? {
            Call::InJson(call) => {
                let reply = self.serve(&serde_json::from_str(&call).map_err(unreadable_call)?).await?;
                Ok(serde_json::to_vec(&reply).expect("a reply is plain data").into())
            }
            call => Ok(envelope::encode(&self.serve(&call).await?).into()),
        }
    }

    /// A call for the leader returns [`Error::NoLeader`] unless this node is the confirmed leader throughout.
    async fn serve(&self, call: &Call) -> Result<Reply, Error> {
        let inner = &*self.0;
        let term = || inner.consensus.confirmed_term().ok_or(Error::NoLeader);
        let until = |hold: &Duration| Instant::now() + HOLD_MAX.min(*hold);
        let result = match call {
            Call::Acknowledge(ack) => inner.acknowledge(term()?, ack, None).await?,
            Call::Report(ack, extension) => inner.acknowledge(term()?, ack, Some(extension)).await?,
            Call::ObservedReport(ack, extension, observations)
            | Call::DetailedReport(ack, extension, observations, _) => {
                let mut extension = extension.clone();
                extension.traffic.iter_mut().for_each(|batch| batch.set_observations(observations));
                if let Call::DetailedReport(.., details) = call {
                    extension.details.clone_from(details);
                }
                inner.acknowledge(term()?, ack, Some(&extension)).await?
            }
            Call::WaitTable { barrier, hold } => inner.wait_table(term()?, barrier, until(hold)).await?,
            Call::ListReports { table, prefix, notices } => Ok(Response::Reports(
                inner
                    .read(|term, _, now| term.tracker.reports(*table, prefix, notices.as_ref(), now))
                    .await?,
            )),
            Call::Wait { barrier, cause, hold } => {
                // A call that does not wait only asks for the current state, and is not listed as a barrier.
                let listed = (!hold.is_zero()).then_some(cause);
                inner.wait(term()?, barrier, listed, until(hold)).await?
            }
            Call::Drain { id, reg_rev, force, cause, hold } => {
                inner
                    .drain(term()?, (id, *reg_rev), (DrainKind::Operator, *force), cause, until(hold))
                    .await?
            }
            Call::Retire { id, reg_rev, force, cause, hold } => {
                inner
                    .drain(term()?, (id, *reg_rev), (DrainKind::Retirement, *force), cause, until(hold))
                    .await?
            }
            Call::ListParticipants => {
                Ok(Response::Participants(inner.read(|term, _, now| term.tracker.participants(now)).await?))
            }
            Call::Rotation(id) => {
                let rotation = inner.read(|term, catalog, now| {
                    let record = catalog.get(id).ok_or_else(|| Failure::NotFound(id.clone()))?;
                    Ok(Response::Rotation(
                        record.service().clone(),
                        term.tracker.rotation(catalog, record, now),
                    ))
                });
                rotation.await?
            }
            Call::ListRotation(service) => {
                let list = inner
                    .read(|term, catalog, now| term.tracker.list_rotation(catalog, service.as_ref(), now));
                Ok(Response::Rotations(list.await?))
            }
            Call::ListBarriers(filter) => Ok(Response::Barriers(
                inner.read(|term, _, now| term.log.list(&term.tracker, filter, now)).await?,
            )),
            Call::Traffic(filter) => Ok(Response::Traffic(
                inner.read(|term, catalog, now| term.traffic.list(catalog, filter, now)).await?,
            )),
            Call::Unused(unused) => match *unused {},
            Call::InJson(_) => return Err(unreadable_call("it is encoded twice")),
            Call::Json(call) => Ok(Response::Json(Box::pin(inner.serve_json(term()?, call)).await?)),
            Call::UnservedRoutes => Ok(Response::UnservedRoutes(Box::pin(inner.unserved_routes()).await?)),
            Call::Losses { service, hosts } => {
                Ok(Response::Losses(Box::pin(inner.losses(service.as_ref(), hosts)).await?))
            }
            Call::HostStates(hosts) => {
                inner.confirm(term()?).await?;
                Ok(Response::HostStates(self.own_host_states(hosts).ok_or(Error::NoLeader)?))
            }
            Call::Logs(service, call) => Ok(Box::pin(inner.serve_logs(term()?, service, call)).await?),
            Call::Check(call) => Ok(Response::Checked { found: inner.checks.serve(term()?, call).await? }),
            Call::RenewSession(id) => {
                Ok(Response::Renewed { found: inner.sessions.renew(term()?, id).await? })
            }
            Call::Status => Ok(Response::Status(Box::new(inner.consensus.status().into()))),
            Call::Readers(service) => Ok(Response::Readers(self.own_readers(service))),
            Call::MoveLeader { to } => {
                Ok(Box::pin(inner.consensus.transfer(*to)).await.map(|()| Response::Moved)?)
            }
        };
        Ok(Reply { revision: inner.watchable.revision(), result })
    }

    /// Tracks silent participants, keeps the roster, advances deploys, expires sessions and keeps the
    /// lineage. Never returns.
    pub async fn run(self) {
        let inner = &*self.0;
        let watch = async {
            loop {
                inner.consensus.tick(TICK).await;
                inner.tick();
            }
        };
        // A slow commit must not delay the ticks, because that would look like a stall.
        let roster = async {
            loop {
                inner.consensus.tick(5 * TICK).await;
                inner.keep_roster().await;
            }
        };
        tokio::join!(biased; watch, roster, Box::pin(inner.drive_deploys()), Box::pin(inner.sessions.run(&inner.audit)), Box::pin(inner.keep_lineage()));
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
                tracker: Tracker::new(catalog, self.lost_after, now, Cause::default().now().at_ms),
                log: BarrierLog::new(Cause::default().now().at_ms),
                observed: Observed::default(),
                engine: Engine::default(),
                scheduler: Scheduler::default(),
                relay: Relay::new(number, Instant::now()),
                traffic: TrafficLog::new(catalog, now, Cause::default().now().at_ms),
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

    /// Confirms leadership, and then runs `read` on the leader's memory.
    async fn read<T>(&self, read: impl FnOnce(&Term, &Catalog, std::time::Instant) -> T) -> Result<T, Error> {
        let term = self.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        self.confirm(term).await?;
        self.look(term, |term, catalog| read(term, catalog, Instant::now().into_std()))
    }

    async fn acknowledge(
        &self,
        term: u64,
        ack: &Acknowledgement,
        extension: Option<&Extension>,
    ) -> Result<Result<Response, Failure>, Error> {
        let record = || {
            self.look(term, |Term { tracker, log, traffic, .. }, catalog| {
                let now = Instant::now().into_std();
                let recorded = tracker.acknowledge_with(catalog, ack, extension, |tracker| {
                    log.acknowledge(tracker, catalog, ack, now)
                });
                for (service, count) in tracker.take_refusals() {
                    traffic.record_refusals(catalog, &service, count, now);
                }
                recorded
            })
        };
        let mut recorded = record()?;
        // The participant may follow a node that applied an entry before this one did.
        if let Err(Failure::FutureRevision { .. } | Failure::FutureSettings { .. }) = recorded {
            self.confirm(term).await?;
            recorded = record()?;
        }
        if let Some(batch) = extension.and_then(|extension| extension.traffic.clone()) {
            self.record_traffic(term, &ack.id, batch)?;
        }
        self.consensus.await_lease(term).await?;
        Ok(recorded.map(|(receipt, newly_acknowledged)| {
            if let Some(committed) =
                newly_acknowledged.and_then(|revision| self.watchable.applied_at(revision))
            {
                self.metrics.acknowledged(committed.elapsed());
            }
            Response::Receipt(receipt)
        }))
    }

    /// Waits for a barrier. With a `cause`, it adds the barrier to the log.
    async fn wait(
        &self,
        term: u64,
        barrier: &Barrier,
        mut cause: Option<&Cause>,
        until: Instant,
    ) -> Result<Result<Response, Failure>, Error> {
        let (mut wakeups, mut removed_at) = (self.wakeups(), None);
        loop {
            let now = Instant::now();
            let min_drain_left = self.min_drain_left(barrier);
            let pending = self.look(term, |term, catalog| {
                if let Some(cause) = cause.take() {
                    term.log.begin(catalog, barrier, &cause.now(), now.into_std(), until.into_std());
                }
                let Ok(mut goal) = barrier.goal(catalog, &mut removed_at) else { return false };
                goal.min_drain_left = min_drain_left;
                term.log.set_goal(barrier, &goal, now.into_std());
                let pending = !term.tracker.holds(&goal);
                if pending {
                    term.observed.pending(&goal, now);
                }
                pending
            })?;
            if pending && now < until {
                wakeups
                    .next(if min_drain_left.is_zero() { until } else { until.min(now + min_drain_left) })
                    .await;
                continue;
            }
            self.confirm(term).await?;
            let (now, min_drain_left) = (Instant::now(), self.min_drain_left(barrier));
            let looked = self.look(term, |Term { tracker, log, .. }, catalog| {
                let now = now.into_std();
                let goal = barrier.goal(catalog, &mut removed_at);
                let mut goal = goal.inspect_err(|failure| log.failed(tracker, barrier, failure, now))?;
                goal.min_drain_left = min_drain_left;
                let mut verdict = tracker.verdict(&goal, now);
                verdict.unaware = tracker.unaware_of(&goal, catalog);
                log.set_goal(barrier, &goal, now);
                log.responded(tracker, barrier, verdict.holds, now);
                Ok((verdict, goal))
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

    /// Call it outside [`Inner::look`], which holds the catalog's lock.
    fn min_drain_left(&self, barrier: &Barrier) -> Duration {
        match barrier {
            Barrier::Drained { id, service, .. } => self.watchable.min_drain_left(id, service),
            Barrier::Ready { .. } | Barrier::Settings { .. } => Duration::ZERO,
        }
    }

    /// Records the duration of a barrier that holds, unless another call has done so.
    fn observe(&self, goal: &Goal, now: Instant) {
        let committed = match goal.kind {
            BarrierKind::Ready | BarrierKind::Drained => self.watchable.applied_at(goal.revision),
            BarrierKind::Settings => self.watchable.settings_applied_at(goal.revision),
        };
        let Some(committed) = committed else { return };
        if self.memory().as_mut().is_some_and(|term| term.observed.confirmed(goal, committed, now)) {
            self.metrics.barrier(kind_label(goal.kind), now.saturating_duration_since(committed));
        }
    }

    fn tick(&self) {
        const STATES: [State; 3] = [State::Connected, State::Unreachable, State::Lost];
        let ticked = self.consensus.confirmed_term().ok_or(Error::NoLeader).and_then(|term| {
            self.look(term, |Term { tracker, log, traffic, relay, .. }, _| {
                let now = Instant::now().into_std();
                tracker.tick(now);
                traffic.tick(now);
                relay.tick(Instant::now());
                (STATES.map(|state| tracker.count(state)), log.tick(tracker, now))
            })
        });
        if let Ok((counts, ended)) = ticked {
            for (kind, state) in ended {
                self.metrics.barrier_ended(kind_label(kind), result_label(state));
            }
            return self.metrics.participants(counts);
        }
        let deposed = !matches!(self.consensus.leader_state(), LeaderState::Here { .. });
        if deposed && self.memory().take().is_some() {
            self.metrics.participants([0; 3]);
        }
        // The waiting calls fail and are sent to the next leader.
        self.changed.send_replace(());
    }
}

fn decode_reply(reply: &[u8]) -> Result<Reply, Error> {
    envelope::decode(reply).map_err(unreadable_reply)
}

fn unreadable_reply(error: impl std::fmt::Display) -> Error {
    Error::Unknown { why: format!("failed to decode another node's response: {error}") }
}

fn unreadable_call(error: impl std::fmt::Display) -> Error {
    Error::Refused { why: format!("failed to decode a forwarded call: {error}") }
}

fn kind_label(kind: BarrierKind) -> &'static str {
    match kind {
        BarrierKind::Ready => "ready",
        BarrierKind::Drained => "drained",
        BarrierKind::Settings => "settings",
    }
}

fn result_label(state: BarrierState) -> &'static str {
    match state {
        BarrierState::Confirmed => "confirmed",
        BarrierState::TimedOut | BarrierState::Waiting => "timed_out",
        BarrierState::BudgetNotMet | BarrierState::WaitingForBudget => "budget_not_met",
        BarrierState::Failed => "failed",
    }
}
