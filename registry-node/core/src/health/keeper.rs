//! Applies the results and the deadlines of checks on the leader, and proposes the changes that follow.
//!
//! Like the lease table, the table of deadlines is built from the catalog when this node becomes leader, and follows the
//! event history from then on. A report that changes nothing needs no log entry. It is acknowledged only if leadership
//! is confirmed before and after it, so every later leader starts its deadlines after the report. Each proposal names
//! its term and the incarnation, so the catalog refuses a late one from a deposed leader.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, OnceLock},
    time::Duration,
};

use registry_catalog::{Command, Effect, EventKind, Health, InstanceId, Outcome, Proposal, Record};
use serde_json::json;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{
    CheckCall, Report,
    deadlines::{Deadlines, Decision, is_probe, is_tracked},
};
use crate::{
    audit::AuditLog,
    cause::{Cause, registry_cause},
    consensus::{Consensus, Error, LeaderState},
    lease::{STALL, StallDetector, TICK},
    ordered_watch,
    watch::{Changes, WatchableStore},
};

/// The longest time that the leader works on one call. A change that it has proposed may still be committed later.
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Manages the checks of all instances while this node is the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CheckKeeper(Arc<Inner>);

struct Inner {
    consensus: Consensus,
    watchable: WatchableStore,
    audit: OnceLock<AuditLog>,
    /// `None` unless this node is the leader.
    table: Mutex<Option<Table>>,
    /// Wakes the calls that wait for a pending change.
    settled: ordered_watch::Sender<()>,
    probed: ordered_watch::Sender<Probed>,
    /// Ends the tasks of pending changes at shutdown.
    stop: CancellationToken,
}

/// The leader's state for one term.
struct Table {
    term: u64,
    /// The last catalog revision applied to `deadlines`, or `None` before the first.
    revision: Option<u64>,
    deadlines: Deadlines,
    /// Whether the set of probes may have changed since it was published.
    probes_changed: bool,
}

/// The instances that have HTTP or TCP checks, while this node leads.
#[derive(Debug, Default)]
pub(super) struct Probed {
    pub term: u64,
    /// Sorted by id.
    pub records: Vec<Arc<Record>>,
}

impl Probed {
    /// Returns whether both have the same probes. Health and status do not matter.
    pub fn is_same(&self, other: &Probed) -> bool {
        let [ours, theirs] =
            [self, other].map(|probed| probed.records.iter().map(|record| (probed.term, record.reg_rev)));
        ours.eq(theirs)
    }
}

/// A change because of the reported check.
struct Change {
    report: Report,
    of: Subject,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Health,
    /// The output of a check whose health stays the same.
    Output,
    /// The instance is removed.
    Removal,
}

impl CheckKeeper {
    pub fn new(consensus: Consensus, watchable: WatchableStore) -> Self {
        Self(Arc::new(Inner {
            consensus,
            watchable,
            audit: OnceLock::new(),
            table: Mutex::default(),
            settled: ordered_watch::channel(()).0,
            probed: ordered_watch::channel(Probed::default()).0,
            stop: CancellationToken::new(),
        }))
    }

    /// Records later changes in `audit`.
    pub fn set_audit_log(&self, audit: AuditLog) {
        self.0.audit.get_or_init(|| audit);
    }

    /// Subscribes to the instances that have HTTP or TCP checks.
    pub(super) fn subscribe_probed(&self) -> ordered_watch::Receiver<Probed> {
        self.0.probed.subscribe()
    }

    /// Serves a call as the leader of `term`. Returns `false` if the incarnation or its check does not exist.
    pub async fn serve(&self, term: u64, call: &CheckCall) -> Result<bool, Error> {
        match call {
            CheckCall::Report(report) => self.report(term, report).await,
            CheckCall::Restart { id, reg_rev } => {
                let restart = self.decide(term, None, |deadlines, now| deadlines.restart(id, *reg_rev, now));
                timeout(CALL_TIMEOUT, restart).await.unwrap_or_else(|_| Err(timed_out()))
            }
        }
    }

    /// Applies a report, and waits for the commit if it changes the health. Cancel-safe.
    pub(super) async fn report(&self, term: u64, report: &Report) -> Result<bool, Error> {
        let Report { id, reg_rev, check, health, .. } = report;
        let decided = self.decide(term, Some((report, Subject::Health)), |deadlines, now| {
            deadlines.report(id, *reg_rev, check, *health, now)
        });
        timeout(CALL_TIMEOUT, decided).await.unwrap_or_else(|_| Err(timed_out()))
    }

    /// Stores the output of a report that does not change the health.
    pub(super) async fn explain(&self, term: u64, report: &Report) -> Result<bool, Error> {
        let Report { id, reg_rev, check, health, output, .. } = report;
        let step = |deadlines: &mut Deadlines, _| deadlines.explain(id, *reg_rev, check, *health, output);
        let decided = self.decide(term, Some((report, Subject::Output)), step);
        timeout(CALL_TIMEOUT, decided).await.unwrap_or_else(|_| Err(timed_out()))
    }

    /// Repeats `step` until it has a result. If the step asks for a proposal, `report` is proposed.
    async fn decide(
        &self,
        term: u64,
        report: Option<(&Report, Subject)>,
        step: impl Fn(&mut Deadlines, std::time::Instant) -> Decision,
    ) -> Result<bool, Error> {
        let inner = &*self.0;
        let confirm =
            || (inner.consensus.confirmed_term() == Some(term)).then_some(()).ok_or(Error::NoLeader);
        let mut settled = inner.settled.subscribe();
        loop {
            confirm()?;
            match inner.with_table(term, |table, now| step(&mut table.deadlines, now))? {
                Decision::Accepted => return inner.consensus.await_lease(term).await.map(|()| true),
                Decision::Gone => return inner.consensus.await_lease(term).await.map(|()| false),
                // The timeout notices a loss of leadership, after which a change may never be settled.
                Decision::Wait => drop(timeout(TICK, settled.changed()).await),
                Decision::Propose => {
                    let (report, of) = report.expect("only a report changes the health");
                    let (reply, outcome) = oneshot::channel();
                    self.spawn(term, Change { report: report.clone(), of }, Some(reply));
                    let stopped = |_| Err(Error::Unknown { why: "the node stopped".into() });
                    // After a refusal, the next round finds the cause: a new term or a new incarnation.
                    if let Outcome::StatusSet(_) = outcome.await.unwrap_or_else(stopped)?.outcome {
                        return Ok(true);
                    }
                }
            }
        }
    }

    /// Proposes the misses and removals that are due on every tick. Never returns.
    pub async fn run(self) {
        let inner = &*self.0;
        let _stop = inner.stop.drop_guard_ref();
        let mut stalls = StallDetector::new(Instant::now());
        loop {
            inner.consensus.tick(TICK).await;
            let now = Instant::now();
            let confirmed = inner.consensus.confirmed_term();
            let Some((term, late)) = stalls.tick(now, confirmed, || inner.clear_if_not_leader()) else {
                continue;
            };
            let due = inner.with_table(term, |table, _| inner.tick(table, late, now.into_std()));
            for (record, check) in due.unwrap_or_default() {
                self.spawn(term, Change::at_deadline(&record, check), None);
            }
        }
    }

    /// Commits a pending change in its own task, because it must be settled even if its caller goes away.
    fn spawn(&self, term: u64, change: Change, reply: Option<oneshot::Sender<Result<Effect, Error>>>) {
        let inner = self.0.clone();
        self.0.consensus.spawn(self.0.stop.clone().run_until_cancelled_owned(async move {
            match (inner.commit(term, &change).await, reply) {
                (result, Some(reply)) => drop(reply.send(result)),
                (Err(error), None) => {
                    let Report { id, check, .. } = &change.report;
                    warn!(instance = %id, check, %error, "failed to commit a missed TTL or a removal");
                }
                (Ok(_), None) => {}
            }
        }));
    }
}

impl Inner {
    fn table(&self) -> MutexGuard<'_, Option<Table>> {
        self.table.lock().expect("the check table lock is not poisoned")
    }

    fn leads(&self, term: u64) -> bool {
        self.consensus.leader_state() == LeaderState::Here { term }
    }

    /// Runs `work` on the up-to-date table of `term`. Fails if this node no longer leads that term.
    fn with_table<T>(
        &self,
        term: u64,
        work: impl FnOnce(&mut Table, std::time::Instant) -> T,
    ) -> Result<T, Error> {
        let mut table = self.table();
        if !self.leads(term) {
            return Err(Error::NoLeader);
        }
        table.take_if(|table| table.term != term);
        let table = table.get_or_insert_with(|| Table {
            term,
            revision: None,
            deadlines: Deadlines::default(),
            probes_changed: true,
        });
        match table.revision.map(|revision| self.watchable.since(revision)) {
            None | Some(Changes::Compacted) => self.load(table),
            Some(Changes::Batches(batches)) => {
                let now = Instant::now().into_std();
                for event in batches.iter().flat_map(|batch| &batch.events) {
                    let record = &event.record;
                    match event.kind {
                        EventKind::Put => table.deadlines.put(record, now),
                        EventKind::Delete | EventKind::Expire => table.deadlines.remove(&record.spec.id),
                    }
                    let keeps_incarnation = event.kind == EventKind::Put && record.mod_rev != record.reg_rev;
                    table.probes_changed |=
                        !keeps_incarnation && event.previous.iter().chain([record]).any(has_probes);
                    table.revision = Some(event.revision);
                }
            }
        }
        Ok(work(table, Instant::now().into_std()))
    }

    /// Brings the table up to date from the catalog. Deadlines and pending changes that are in the table remain.
    fn load(&self, table: &mut Table) {
        let (revision, records): (u64, Vec<_>) = self.watchable.read(|catalog| {
            (
                catalog.revision(),
                catalog.records().filter(|record| is_tracked(&record.spec)).cloned().collect(),
            )
        });
        let inherited = if table.revision.is_none() { self.watchable.revision_before(table.term) } else { 0 };
        let mut gone: BTreeSet<InstanceId> =
            table.deadlines.records().map(|record| record.spec.id.clone()).collect();
        let (now, election) = (Instant::now().into_std(), self.consensus.election_max());
        for record in &records {
            gone.remove(&record.spec.id);
            match record.reg_rev <= inherited {
                true => table.deadlines.inherit(record, now, election),
                false => table.deadlines.put(record, now),
            }
        }
        gone.iter().for_each(|id| table.deadlines.remove(id));
        (table.revision, table.probes_changed) = (Some(revision), true);
    }

    /// Compensates for a tick that is `late`, publishes the probes, and takes the deadlines that had passed at `now`.
    fn tick(&self, table: &mut Table, late: Duration, now: std::time::Instant) -> Vec<(Arc<Record>, usize)> {
        if late > STALL {
            table.deadlines.discount(late, now, self.consensus.election_max());
        }
        if std::mem::take(&mut table.probes_changed) {
            let records = table.deadlines.records().filter(|record| has_probes(record)).cloned().collect();
            self.publish(Probed { term: table.term, records });
        }
        table.deadlines.take_due(now)
    }

    fn publish(&self, probed: Probed) {
        self.probed.send_if_modified(|current| !std::mem::replace(current, probed).is_same(current));
    }

    /// Clears the table and the probes and returns `true` if this node is not the leader.
    fn clear_if_not_leader(&self) -> bool {
        let mut table = self.table();
        let deposed = !matches!(self.consensus.leader_state(), LeaderState::Here { .. });
        if deposed && table.take().is_some() {
            self.publish(Probed::default());
        }
        deposed
    }

    /// Proposes a change until its outcome is certain, and then settles it.
    async fn commit(&self, term: u64, change: &Change) -> Result<Effect, Error> {
        let proposal = change.proposal(term);
        let mut doubt = None;
        let result = loop {
            match (self.consensus.propose_here(proposal.clone()).await, &doubt) {
                (Ok(effect), _) => break Ok(effect),
                (Err(unknown @ Error::Unknown { .. }), _) => doubt = Some(unknown),
                (Err(error), None) => break Err(error),
                // The earlier attempt may still be committed, whatever happened to this one.
                (Err(_), Some(_)) => {}
            }
            if let Some(unknown) = doubt.take_if(|_| !self.leads(term)) {
                return Err(unknown);
            }
            self.consensus.await_change(Instant::now() + TICK).await;
        };
        let id = &change.report.id;
        // This fails only if the table is obsolete.
        let _ = self.with_table(term, |table, now| table.deadlines.settle(id, result.is_err(), now));
        self.settled.send_replace(());
        result.inspect(|effect| self.record(change, effect))
    }

    /// Writes a change that took effect to the log and the audit log.
    fn record(&self, change: &Change, Effect { revision, outcome }: &Effect) {
        let Report { id, check, health, cause, .. } = &change.report;
        let health = match health {
            Health::Passing => "passing",
            Health::Warning => "warning",
            Health::Critical => "critical",
        };
        let (operation, service) = match outcome {
            Outcome::StatusSet(record) if change.of == Subject::Health => {
                info!(instance = %id, check, health, revision, why = cause.why, "the health of a check changed");
                ("set_health", Some(record.service().as_str()))
            }
            Outcome::Expired { ids } if !ids.is_empty() => {
                info!(instance = %id, check, revision, "removed an instance whose check stayed critical");
                ("expire", None)
            }
            _ => return,
        };
        let Some(audit) = self.audit.get() else { return };
        let Cause { by, why, identity } = cause;
        let identity = if identity.is_empty() && by == "registry" { by } else { identity };
        let fields = || {
            json!({
                "operation": operation, "identity": identity, "by": by, "why": why, "instance": id.as_str(),
                "service": service, "check": check, "health": health, "revision": revision,
            })
        };
        audit.change(fields).finish_as("ok");
    }
}

impl Change {
    /// Returns the change for the check at position `check`, whose deadline has passed.
    fn at_deadline(record: &Record, check: usize) -> Change {
        let check = &record.spec.checks()[check];
        let removes = check.health == Health::Critical;
        let why = if removes {
            "a check stayed critical for its removal delay"
        } else {
            "no report within the TTL"
        };
        let report = Report::new(
            record,
            &check.id,
            Health::Critical,
            registry_catalog::Check::MISSED_TTL,
            registry_cause(why),
        );
        Change { report, of: if removes { Subject::Removal } else { Subject::Health } }
    }

    fn proposal(&self, term: u64) -> Proposal {
        let Report { id, reg_rev, check, health, output, cause } = self.report.clone();
        let command = match self.of {
            Subject::Removal => Command::Expire { term, victims: vec![(id, reg_rev)] },
            Subject::Health | Subject::Output => {
                Command::SetHealth { term, id, reg_rev, check: check.into(), health, output: output.into() }
            }
        };
        Proposal::new(command, cause.now())
    }
}

fn has_probes(record: &Arc<Record>) -> bool {
    record.spec.checks().iter().any(is_probe)
}

fn timed_out() -> Error {
    Error::Unknown { why: "timed out waiting for a quorum to commit a change of health".into() }
}
