//! The first step of a drain on the leader: waits for the budget and proposes the change of status.

use registry_catalog::{Command, InstanceId, Outcome, Proposal, Record};
use registry_deploys::barriers::{Barrier, DrainKind, DrainPlan, Failure};
use tokio::time::Instant;

use super::{Inner, Response, Term};
use crate::{cause::Cause, consensus::Error};

/// Calls `Tracker::end_proposal` when a drain's proposal ends or its call is cancelled.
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

impl Inner {
    /// Waits for the budget and sets the instance to draining.
    pub(super) async fn drain(
        &self,
        term: u64,
        (id, reg_rev): (&InstanceId, Option<u64>),
        (kind, force): (DrainKind, bool),
        cause: &Cause,
        until: Instant,
    ) -> Result<Result<Response, Failure>, Error> {
        let draining = |record: &Record| Response::Draining {
            reg_rev: record.reg_rev,
            service: record.service().clone(),
        };
        let (mut wakeups, mut confirmed, mut logged) = (self.wakeups(), false, None);
        loop {
            let now = Instant::now();
            let (plan, budget) = self.look(term, |Term { tracker, log, .. }, catalog| {
                let now = now.into_std();
                let plan = tracker.plan_drain(catalog, (id, reg_rev), kind, force, now);
                let record = match &plan {
                    Ok(DrainPlan::Done(record) | DrainPlan::Propose(record, _) | DrainPlan::Wait(record)) => {
                        record
                    }
                    Err(failure) => {
                        if let Some(barrier) = &logged {
                            log.failed(tracker, barrier, failure, now);
                        }
                        return (plan, None);
                    }
                };
                let is_first = logged.is_none();
                let barrier = logged.get_or_insert_with(|| {
                    let (reg_rev, service) = (record.reg_rev, record.service().clone());
                    let barrier = Barrier::Drained { id: id.clone(), reg_rev, service };
                    log.begin(catalog, &barrier, &cause.now(), now, until.into_std());
                    barrier
                });
                let mut budget = None;
                match &plan {
                    Ok(DrainPlan::Propose(..)) => tracker.begin_proposal(record.mod_rev),
                    Ok(DrainPlan::Wait(_)) if is_first || confirmed => {
                        log.budget_pending(
                            barrier,
                            budget.insert(tracker.budget(catalog, record, kind, now)),
                            now,
                        );
                    }
                    _ => {}
                }
                (plan, budget.filter(|_| confirmed))
            })?;
            let was_confirmed = std::mem::take(&mut confirmed);
            match (plan, budget) {
                // The drained barrier follows and confirms leadership.
                (Ok(DrainPlan::Done(record)), _) => return Ok(Ok(draining(&record))),
                (Ok(DrainPlan::Propose(record, ready)), _) => {
                    let _proposing = Proposing { inner: self, term, mod_rev: record.mod_rev };
                    let command = match kind {
                        DrainKind::Retirement => {
                            Command::Retire { term, id: id.clone(), reg_rev: record.reg_rev, ready }
                        }
                        DrainKind::Operator => {
                            Command::Drain { term, id: id.clone(), reg_rev: record.reg_rev, ready }
                        }
                    };
                    let proposal = Proposal::new(command, cause.now());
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
}
