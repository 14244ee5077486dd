//! Renews and expires leases on the leader, and forwards heartbeats to the leader from other nodes.
//!
//! The lease table is derived state. It is built from the catalog when this node becomes leader and then follows the
//! event history. It is updated under its lock before every use, so a heartbeat never finds a lease that is older than
//! the registration it renews.
//!
//! A leader acknowledges a heartbeat only if it has applied the first entry of its term and a quorum has responded
//! within the election timeout. After the renewal, it also makes sure that no later leader existed. While leadership is
//! unconfirmed no lease expires, because clients cannot renew their leases.

use std::{
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all},
};
use registry_catalog::{
    Command, Effect, EventKind, InstanceId, Outcome, Proposal, Protocol, Record,
    lessor::{BRAKE_PERCENT, BrakeState, Lessor, Renewal},
};
use tokio::{
    sync::{Semaphore, mpsc, oneshot},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{info, warn};

use super::{STALL, StallDetector, TICK};
use crate::{
    audit::AuditLog,
    consensus::{self, Consensus, Error, LeaderState},
    metrics::Metrics,
    sim_context::scoped,
    watch::{Changes, WatchableStore},
};

/// A heartbeat: an instance ID and its incarnation. `None` renews the current incarnation.
pub type Beat = (InstanceId, Option<u64>);

/// The maximum number of instances in one expiry proposal. Bounds the log entry and the resulting watch message.
const VICTIMS_MAX: usize = 100;
/// The maximum number of expiry proposals per tick. In the largest supported registry, any expiry that does not trigger
/// the brake completes within the guaranteed one second.
const EXPIRIES_AT_ONCE: usize = 50;
const _: () = {
    let (a_second, passes) = (1_000 / TICK.as_millis() as usize, INSTANCES * BRAKE_PERCENT / 100);
    assert!(VICTIMS_MAX * EXPIRIES_AT_ONCE * a_second >= passes);
};
/// The largest supported number of instances, as measured by `cluster bench registry`.
const INSTANCES: usize = 300_000;
/// How long a heartbeat waits for the outcome of a pending expiry of its lease. After that the client is told to
/// register again, which is correct for either outcome. This keeps a stalled disk from delaying the rest of the batch.
const OUTCOME_WAIT: Duration = Duration::from_millis(500);
/// The batch size at which a follower forwards heartbeats, and how long it waits for a batch to fill.
const FORWARD_MAX: usize = 512;
const FORWARD_LINGER: Duration = Duration::from_millis(5);
/// The maximum number of concurrent calls to the leader. Each call has a deadline.
const FORWARD_CALLS: usize = 64;
/// The maximum number of requests waiting to be forwarded.
const FORWARD_QUEUE: usize = 1_024;

/// Manages the cluster's leases while this node is the leader. Cheap to clone.
#[derive(Clone)]
pub struct LeaseKeeper(Arc<Inner>);

struct Inner {
    consensus: Consensus,
    watchable: WatchableStore,
    metrics: Arc<Metrics>,
    table: Mutex<LeaseTable>,
    forward: mpsc::Sender<Forward>,
    audit: OnceLock<AuditLog>,
}

#[derive(Default)]
struct LeaseTable {
    /// The term for which the table was built, or `None` if this node is not the leader.
    term: Option<u64>,
    lessor: Lessor,
    /// The last catalog revision applied to the table.
    revision: u64,
}

/// A request to forward heartbeats to the leader.
struct Forward {
    beats: Vec<Beat>,
    deadline: Instant,
    reply: oneshot::Sender<Result<Vec<bool>, Error>>,
}

impl LeaseKeeper {
    /// Creates a keeper and the queue to pass to [`LeaseKeeper::run`].
    pub fn new(
        consensus: Consensus,
        watchable: WatchableStore,
        metrics: Arc<Metrics>,
    ) -> (Self, ForwardQueue) {
        let (forward, queue) = mpsc::channel(FORWARD_QUEUE);
        let inner =
            Inner { consensus, watchable, metrics, table: Mutex::default(), forward, audit: OnceLock::new() };
        (Self(Arc::new(inner)), ForwardQueue(queue))
    }

    /// Returns the node's metrics.
    pub(crate) fn metrics(&self) -> Arc<Metrics> {
        self.0.metrics.clone()
    }

    /// Records later expiries in `audit`.
    pub(crate) fn set_audit_log(&self, audit: AuditLog) {
        self.0.audit.get_or_init(|| audit);
    }

    /// Renews leases on the leader. A `false` result means that the instance must register again. Retries until
    /// `deadline`, but returns [`Error::NotReady`] immediately if this node is not serving.
    pub async fn renew(&self, beats: &[Beat], deadline: Instant) -> Result<Vec<bool>, Error> {
        let since = Instant::now();
        loop {
            self.0.consensus.check_serving()?;
            let attempt = match self.0.consensus.leader_state() {
                LeaderState::Here { .. } => self.renew_here(beats, deadline).await,
                LeaderState::Elsewhere { .. } => self.forward(beats.to_vec(), deadline).await,
                LeaderState::Nowhere => Err(Error::NoLeader),
            };
            match attempt {
                // Retrying here cannot succeed. Fail early so that the client has time to try another node.
                Err(Error::NotReady { .. }) => return attempt,
                Err(_) if Instant::now() < deadline && !self.0.consensus.is_isolated_leader(since) => {
                    self.0.consensus.await_change(deadline).await;
                }
                done => return done,
            }
        }
    }

    /// Renews leases locally. Returns [`Error::NoLeader`] unless this node is the confirmed leader.
    pub async fn renew_here(&self, beats: &[Beat], deadline: Instant) -> Result<Vec<bool>, Error> {
        let inner = &self.0;
        let term = inner.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        let mut results = vec![None; beats.len()];
        let wait_until = deadline.min(Instant::now() + OUTCOME_WAIT);
        loop {
            let revision = {
                let mut table = inner.up_to_date(term);
                for (beat, result) in beats.iter().zip(&mut results).filter(|(_, result)| result.is_none()) {
                    *result = match table.lessor.renew(&beat.0, beat.1, Instant::now().into_std()) {
                        Renewal::Renewed => Some(true),
                        Renewal::Lost => Some(false),
                        Renewal::Expiring if Instant::now() >= wait_until => Some(false),
                        Renewal::Expiring => None,
                    };
                }
                table.revision
            };
            inner.consensus.await_lease(term).await?;
            if results.iter().all(Option::is_some) {
                let renewed: Vec<bool> = results.into_iter().flatten().collect();
                inner.count(&renewed);
                return Ok(renewed);
            }
            // An expiry is pending. Its outcome either advances the revision or restores the lease by the next tick.
            let _ = tokio::time::timeout(TICK, inner.watchable.wait_for_change_from(revision)).await; // check again after a change or a timeout
        }
    }

    /// Renews leases without waiting. Returns `None` if this node does not hold the leader lease, or one of the leases
    /// has a pending expiry. The caller then uses [`LeaseKeeper::renew`].
    pub fn renew_now(&self, beats: &[Beat]) -> Option<Vec<bool>> {
        let inner = &self.0;
        let term = inner.consensus.leased_term()?;
        let now = Instant::now().into_std();
        let renewed: Option<Vec<bool>> = {
            let mut table = inner.up_to_date(term);
            let renew = |(id, reg_rev): &Beat| match table.lessor.renew(id, *reg_rev, now) {
                Renewal::Renewed => Some(true),
                Renewal::Lost => Some(false),
                Renewal::Expiring => None,
            };
            beats.iter().map(renew).collect()
        };
        let renewed = renewed.filter(|_| inner.consensus.leased_term() == Some(term))?;
        inner.count(&renewed);
        Some(renewed)
    }

    /// Overrides the expiry brake and returns the number of overdue leases that will expire. Leader only.
    pub fn release(&self) -> Result<usize, Error> {
        let inner = &self.0;
        let term = inner.consensus.confirmed_term().ok_or(Error::NoLeader)?;
        let mut table = inner.up_to_date(term);
        if !is_delaying(&table.lessor) {
            return Ok(0);
        }
        let held = table.lessor.overdue() + table.lessor.preserved();
        table.lessor.override_brake();
        warn!(held, "expiry brake released by an operator");
        Ok(held)
    }

    async fn forward(&self, beats: Vec<Beat>, deadline: Instant) -> Result<Vec<bool>, Error> {
        let (reply, answer) = oneshot::channel();
        let forward = Forward { beats, deadline, reply };
        self.0
            .forward
            .try_send(forward)
            .map_err(|_| Error::Overloaded { what: "heartbeats waiting for the leader".into() })?;
        answer.await.map_err(|_| Error::NotReady { why: "shutdown is in progress".into() })?
    }

    /// Expires leases as leader and forwards heartbeats otherwise, until `stop` is cancelled. Calls to the leader are
    /// spawned on `tracker`.
    pub async fn run(self, queue: ForwardQueue, stop: CancellationToken, tracker: TaskTracker) {
        let forwarding = forward_all(self.0.consensus.clone(), queue.0, tracker);
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.expire_overdue() => {}
            () = forwarding => {}
        }
    }

    /// Checks for overdue leases on every tick. Expiries are replicated concurrently with the ticks, one round at a
    /// time, so that a slow commit is not mistaken for a stall.
    async fn expire_overdue(&self) {
        let inner = &self.0;
        let mut stalls = StallDetector::new(Instant::now());
        let mut expiring: Option<BoxFuture<'_, ()>> = None;
        loop {
            let tick = inner.consensus.tick(TICK);
            tokio::pin!(tick);
            while let Some(expiry) = &mut expiring {
                tokio::select! {
                    biased;
                    () = expiry => expiring = None,
                    () = &mut tick => break,
                }
            }
            if expiring.is_none() {
                tick.await;
            }
            let now = Instant::now();
            let confirmed = inner.consensus.confirmed_term();
            let Some((term, late)) = stalls.tick(now, confirmed, || inner.clear_if_not_leader()) else {
                continue;
            };
            let victims = inner.tick(term, late, now, expiring.is_none());
            if !victims.is_empty() {
                let expiries =
                    victims.chunks(VICTIMS_MAX).map(|victims| inner.expire(term, victims.to_vec()));
                expiring = Some(join_all(expiries).map(drop).boxed());
            }
        }
    }
}

/// Heartbeats waiting to be forwarded.
pub struct ForwardQueue(mpsc::Receiver<Forward>);

impl Inner {
    fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock().expect("the lease table lock is not poisoned")
    }

    /// Locks the lease table for `term` and brings it up to date with the catalog.
    fn up_to_date(&self, term: u64) -> MutexGuard<'_, LeaseTable> {
        let mut table = self.table();
        let changes =
            if table.term >= Some(term) { self.watchable.since(table.revision) } else { Changes::Compacted };
        match changes {
            Changes::Compacted => self.arm(&mut table, term),
            Changes::Batches(batches) => {
                let now = Instant::now().into_std();
                for batch in batches {
                    for event in &batch.events {
                        let (id, record) = (&event.record.spec.id, &event.record);
                        match event.kind {
                            // A persistent instance has no lease, but it may replace an instance that had one.
                            EventKind::Put if record.spec.is_persistent() => {
                                event.previous.iter().for_each(|old| table.lessor.revoke(id, old.reg_rev));
                            }
                            EventKind::Put if record.mod_rev == record.reg_rev => {
                                table.lessor.grant(
                                    id.clone(),
                                    record.reg_rev,
                                    Duration::from_millis(record.spec.ttl_ms.into()),
                                    now,
                                );
                                if is_eureka(record) {
                                    table.lessor.mark_eureka(id);
                                }
                            }
                            EventKind::Put => {}
                            EventKind::Delete | EventKind::Expire => table.lessor.revoke(id, record.reg_rev),
                        }
                    }
                    table.revision = batch.revision;
                }
            }
        }
        table
    }

    /// Rebuilds the table. Each instance gets its TTL plus the longest possible heartbeat delay: one election timeout
    /// and a third of the TTL. Instances registered in this term get no such grace period after the election.
    fn arm(&self, table: &mut LeaseTable, term: u64) {
        // A delayed caller may pass an earlier term. Rebuilding for that term would discard pending expiries.
        let term = table.term.map_or(term, |armed| armed.max(term));
        let mut eureka = Vec::new();
        let (revision, mut leases): (u64, Vec<_>) = self.watchable.read(|catalog| {
            let lease = |record: &Arc<Record>| {
                (record.spec.id.clone(), record.reg_rev, Duration::from_millis(record.spec.ttl_ms.into()))
            };
            let leased = catalog.records().filter(|record| !record.spec.is_persistent());
            eureka.extend(catalog.records().filter(|it| is_eureka(it)).map(|record| record.spec.id.clone()));
            (catalog.revision(), leased.map(lease).collect())
        });
        let (now, grace) = (Instant::now().into_std(), self.consensus.election_max());
        if table.term == Some(term) {
            table.lessor.rearm_all(leases, now, grace);
        } else {
            let found = self.watchable.revision_before(term);
            let own: Vec<_> = leases.extract_if(.., |(_, reg_rev, _)| *reg_rev > found).collect();
            table.lessor.arm_all(leases, now, grace);
            own.into_iter().for_each(|(id, reg_rev, ttl)| table.lessor.grant(id, reg_rev, ttl, now));
        }
        eureka.iter().for_each(|id| table.lessor.mark_eureka(id));
        table.revision = revision;
        table.term = Some(term);
        info!(term, leases = table.lessor.len(), "lease timers reset");
    }

    /// Runs one tick: compensates for a stall and, if `may_expire` is set, returns the overdue leases.
    fn tick(&self, term: u64, late: Duration, now: Instant, may_expire: bool) -> Vec<(InstanceId, u64)> {
        let mut table = self.up_to_date(term);
        self.compensate(&mut table, late, term);
        let (before, was_preserving) = (table.lessor.brake(), table.lessor.preserved() > 0);
        let limit = if may_expire { VICTIMS_MAX * EXPIRIES_AT_ONCE } else { 0 };
        let victims = table.lessor.take_overdue(now.into_std(), limit);
        log_brake_change(before, &table.lessor);
        if !was_preserving && table.lessor.preserved() > 0 {
            warn!(
                "too many Eureka instances miss their heartbeats, which suggests a network failure: they do not expire; run `registryctl leases release` to expire them now"
            );
        }
        self.metrics.leases(table.lessor.len(), is_delaying(&table.lessor));
        victims
    }

    fn compensate(&self, table: &mut LeaseTable, late: Duration, term: u64) {
        if late > self.consensus.election_max() {
            warn!(late_ms = late.as_millis() as u64, "lease checks stalled; resetting all lease timers");
            self.arm(table, term);
        } else if late > STALL {
            table.lessor.postpone_all(late);
        }
    }

    fn count(&self, renewed: &[bool]) {
        let lost = renewed.iter().filter(|renewed| !**renewed).count();
        self.metrics.heartbeats(renewed.len() - lost, lost);
    }

    /// Clears the lease table and returns `true` if this node is not the leader.
    fn clear_if_not_leader(&self) -> bool {
        let deposed = !matches!(self.consensus.leader_state(), LeaderState::Here { .. });
        let mut table = self.table();
        if deposed && table.term.take().is_some() {
            table.lessor.clear();
            self.metrics.leases(0, false);
        }
        deposed
    }

    /// Proposes an expiry and waits for its outcome. Until then, none of `victims` can be renewed.
    async fn expire(&self, term: u64, victims: Vec<(InstanceId, u64)>) {
        let cause = consensus::provenance("registry".into(), "no heartbeat within the lease".into());
        let command = Command::Expire { term, victims: victims.clone() };
        let proposal = Proposal::new(command, cause);
        let mut in_doubt = false;
        loop {
            let error = match self.consensus.propose_here(proposal.clone()).await {
                // Instances that did not expire were re-registered or removed. The event history updates their leases.
                Ok(effect) => return self.record_expired(effect),
                Err(error) => error,
            };
            in_doubt |= matches!(error, Error::Unknown { .. });
            match after(in_doubt, self.consensus.leader_state() == LeaderState::Here { term }) {
                ExpiryAction::Retry => self.consensus.await_change(Instant::now() + TICK).await,
                ExpiryAction::Rearm => {
                    warn!(%error, "failed to expire leases");
                    return self.table().lessor.expiry_failed(&victims, Instant::now().into_std());
                }
                ExpiryAction::Abandon => return warn!(%error, "lost leadership during lease expiry"),
            }
        }
    }

    fn record_expired(&self, effect: Effect) {
        if let Outcome::Expired { ids } = effect.outcome {
            ids.iter().for_each(|id| info!(instance = %id, revision = effect.revision, "expired"));
            self.metrics.expired(ids.len());
            if let Some(audit) = self.audit.get() {
                audit.expired(&ids, effect.revision);
            }
        }
    }
}

/// The action to take after an expiry proposal fails.
#[derive(Debug, PartialEq, Eq)]
enum ExpiryAction {
    /// An earlier attempt may still commit. Proposing again gives a definite outcome.
    Retry,
    /// No attempt can commit, so the leases are restored.
    Rearm,
    /// An attempt may still commit, but the next leader handles that. This lease table is obsolete.
    Abandon,
}

/// Chooses the action. Once an attempt has an unknown outcome, no later failure proves that it had no effect.
fn after(in_doubt: bool, leads: bool) -> ExpiryAction {
    match (in_doubt, leads) {
        (false, _) => ExpiryAction::Rearm,
        (true, true) => ExpiryAction::Retry,
        (true, false) => ExpiryAction::Abandon,
    }
}

fn is_eureka(record: &Record) -> bool {
    record.spec.foreign.as_ref().is_some_and(|foreign| foreign.protocol == Protocol::Eureka)
}

/// Returns whether the brake or self-preservation delays expiries.
fn is_delaying(lessor: &Lessor) -> bool {
    lessor.brake() != BrakeState::Released || lessor.preserved() > 0
}

/// Logs a change in the state of the expiry brake.
fn log_brake_change(before: BrakeState, lessor: &Lessor) {
    let after = lessor.brake();
    if std::mem::discriminant(&before) == std::mem::discriminant(&after) {
        return;
    }
    let (overdue, leases) = (lessor.overdue(), lessor.len());
    match after {
        BrakeState::Paused { ttl, .. } => warn!(
            overdue,
            leases,
            pause_ms = ttl.as_millis() as u64,
            "too many leases are overdue, which suggests a network failure: expiry is paused; run `registryctl leases release` to expire them now"
        ),
        BrakeState::Slow { .. } => warn!(overdue, leases, "expiring overdue leases at a limited rate"),
        BrakeState::Released => info!(overdue, leases, "expiry brake released"),
        BrakeState::Overridden => {}
    }
}

/// Forwards heartbeats to the leader in batches.
async fn forward_all(consensus: Consensus, mut queue: mpsc::Receiver<Forward>, tracker: TaskTracker) {
    let permits = Arc::new(Semaphore::new(FORWARD_CALLS));
    while let Some(batch) = gather(&mut queue).await {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let consensus = consensus.clone();
        tracker.spawn(scoped(async move {
            let beats = batch.iter().flat_map(|forward| forward.beats.iter().cloned()).collect();
            let result = consensus.forward_heartbeats(beats, batch[0].deadline).await;
            distribute_results(batch, result);
            drop(permit);
        }));
    }
}

/// Collects the next batch, waiting briefly for it to fill. Returns `None` when the queue is closed.
async fn gather(queue: &mut mpsc::Receiver<Forward>) -> Option<Vec<Forward>> {
    let first = queue.recv().await?;
    let mut count = first.beats.len();
    let mut batch = vec![first];
    let linger = Instant::now() + FORWARD_LINGER;
    while count < FORWARD_MAX {
        // Requests that are already queued join the batch even after the wait has ended.
        let next = match queue.try_recv() {
            Ok(next) => next,
            Err(_) => match tokio::time::timeout_at(linger, queue.recv()).await {
                Ok(Some(next)) => next,
                _ => break,
            },
        };
        count += next.beats.len();
        batch.push(next);
    }
    Some(batch)
}

/// Splits the leader's response among the callers.
fn distribute_results(batch: Vec<Forward>, mut result: Result<Vec<bool>, Error>) {
    for forward in batch {
        let part = match &mut result {
            Ok(renewed) => Ok(renewed.drain(..forward.beats.len().min(renewed.len())).collect()),
            Err(error) => Err(error.clone()),
        };
        let _ = forward.reply.send(part); // the caller may have timed out
    }
}

#[cfg(test)]
mod tests;
