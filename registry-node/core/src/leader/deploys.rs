//! The leader's side of deploys: proposes the transitions that its [`Engine`](registry_deploys::engine::Engine)
//! chooses, applies users' requests, and holds the supervisors' calls.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use futures_util::future::join_all;
use registry_catalog::{
    Command, Outcome, Proposal, Provenance, Refusal, ServiceName,
    tables::{KEY_SEPARATOR, RowChange, RowWrite, Table},
};
use registry_deploys::engine::{Deploy, Progress, Request, SupervisorReport, Transition};
use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{
    Inner, TICK, Term,
    message::{DeployCall, DeployResponse},
};
use crate::{
    cause::{Cause, registry_cause},
    consensus::Error,
};

/// The interval between decisions while a deploy is running.
const BUSY_TICK: Duration = Duration::from_millis(50);
/// How often a request is applied again because a transition has overtaken it.
const ATTEMPTS_MAX: usize = 8;
/// About this many held calls of supervisors end together, which saves wake-ups.
const HELD_GROUP: usize = 32;
/// The maximum number of placements in a response.
const PAGE_MAX: usize = 1_000;

impl Inner {
    /// Advances the deploys while this node is the leader. Never returns.
    pub(super) async fn drive_deploys(&self) {
        loop {
            let cause = registry_cause("a deploy has advanced").now();
            let due =
                self.consensus.confirmed_term().and_then(|term| self.due_transitions(term, cause.at_ms).ok());
            let (transitions, is_idle) = due.unwrap_or((Vec::new(), true));
            join_all(transitions.into_iter().map(|transition| self.commit(transition, cause.clone()))).await;
            let expired = self.consensus.confirmed_term().and_then(|term| {
                self.look(term, |term, catalog| term.engine.expired_placements(catalog)).ok()
            });
            let end = |write| self.write_placement(write, "registry", "its supervisor is silent");
            join_all(expired.into_iter().flatten().map(end)).await;
            Box::pin(self.sweep_jobs()).await;
            self.consensus.tick(if is_idle { TICK } else { BUSY_TICK }).await;
        }
    }

    fn due_transitions(&self, term: u64, at_ms: u64) -> Result<(Vec<Transition>, bool), Error> {
        self.look(term, |Term { tracker, traffic, engine, .. }, catalog| {
            let now = Instant::now().into_std();
            let recent = |service: &ServiceName| {
                traffic.subscribe(service);
                traffic.take(service, now)
            };
            let transitions = engine.tick((catalog, tracker), recent, (now, at_ms));
            traffic.retain_subscriptions(|service| engine.is_running(service));
            (transitions, engine.is_idle())
        })
    }

    /// Proposes a transition of the engine. After a failure, the next tick decides anew.
    async fn commit(&self, Transition { name, rows, writes }: Transition, cause: Arc<Provenance>) {
        let service = rows.service.as_str();
        // A service's first start comes before any deploy.
        let (id, to, reason) = rows.deploys.first().map_or((0, "", ""), |it| (it.id, &*it.to, &*it.reason));
        match self.write(Table::Deploys, writes, cause).await {
            Ok(Outcome::RowsWritten(_)) => {
                let stage = rows.deploys.first().map(Deploy::stage);
                let (phase, share) =
                    stage.map(|it| (format!("{:?}", it.phase), it.share)).unwrap_or_default();
                info!(
                    service,
                    deploy = id,
                    version = to,
                    step = name,
                    phase,
                    share,
                    reason,
                    "advanced a deploy"
                );
                let line = || {
                    json!({
                        "operation": "advance_deploy", "identity": "registry", "service": service, "deploy": id,
                        "version": to, "step": name, "phase": phase, "share": share, "why": reason,
                    })
                };
                if let Some(audit) = self.audit.get() {
                    audit.change(line).finish_as("ok");
                }
            }
            Ok(Outcome::Refused(Refusal::RowChanged { .. })) => {}
            result => {
                warn!(service, deploy = id, ?result, "failed to advance a deploy, will retry");
                sleep(TICK).await;
            }
        }
    }

    /// Adds, changes or ends a placement. After a failure, the next report or search proposes it again.
    async fn write_placement(&self, write: RowWrite, identity: &str, why: &str) {
        let operation = if write.change == RowChange::Delete { "remove_placement" } else { "set_placement" };
        let key = write.key.clone();
        if let Ok(Outcome::RowsWritten(_)) =
            self.write(Table::Placements, vec![write], registry_cause(why).now()).await
        {
            let (service, host) = key.split_once(KEY_SEPARATOR).unwrap_or_default();
            info!(service, host, operation, why, "changed a placement");
            let line = || json!({ "operation": operation, "identity": identity, "service": service, "host": host, "why": why });
            if let Some(audit) = self.audit.get() {
                audit.change(line).finish_as("ok");
            }
        }
    }

    /// Stores the changed results of a supervisor's health checks. After a failure, its next report proposes them again.
    async fn store_health(&self, term: u64, service: &ServiceName, report: &SupervisorReport) {
        for (command, why) in self.watchable.read(|catalog| report.health_updates(catalog, service, term)) {
            if self.consensus.propose_here(Proposal::new(command, registry_cause(&why).now())).await.is_ok()
                && let Some(audit) = self.audit.get()
            {
                let line = || {
                    json!({
                        "operation": "set_health", "identity": report.owner, "service": service.as_str(),
                        "host": report.host, "why": why,
                    })
                };
                audit.change(line).finish_as("ok");
            }
        }
    }

    pub(super) async fn write(
        &self,
        table: Table,
        writes: Vec<RowWrite>,
        cause: Arc<Provenance>,
    ) -> Result<Outcome, Error> {
        let proposal = Proposal::new(Command::WriteRows { table, writes }, cause);
        Ok(self.consensus.propose_here(proposal).await?.outcome)
    }

    pub(super) async fn serve_json(&self, term: u64, call: &str) -> Result<String, Error> {
        let call = serde_json::from_str(call)
            .map_err(|error| Error::Refused { why: format!("failed to decode a forwarded call: {error}") })?;
        let response = Box::pin(self.serve_deploy_call(term, &call)).await?;
        Ok(serde_json::to_string(&response).expect("the fields are plain data"))
    }

    async fn serve_deploy_call(&self, term: u64, call: &DeployCall) -> Result<DeployResponse, Error> {
        match call {
            DeployCall::Request { service, request, cause } => {
                let response = self.request(term, service, request, cause).await?;
                if !matches!(response, DeployResponse::Queued(_)) {
                    let _ = self.look(term, |term, _| term.engine.dequeue(service, request)); // a new term has no queue
                }
                match (request, response) {
                    (Request::AbortCommand { task }, DeployResponse::Applied { changed, .. }) => {
                        self.look(term, |term, catalog| {
                            let running =
                                term.engine.running_command((catalog, &term.tracker), service, *task);
                            DeployResponse::Command { changed, running }
                        })
                    }
                    (_, response) => Ok(response),
                }
            }
            DeployCall::Placements { service, after } => {
                let read = self.read(|term, catalog, _| {
                    let mut all = term.engine.placements((catalog, &term.tracker), service.as_ref(), after);
                    let page = all.by_ref().take(PAGE_MAX).collect();
                    DeployResponse::Placements { page, more: all.next().is_some() }
                });
                read.await
            }
            DeployCall::States { service, after } => self.states(service.as_ref(), after).await,
            DeployCall::ClaimRun { service, claim, owner } => {
                Box::pin(self.claim_run(term, service, claim, owner)).await
            }
            DeployCall::RequestRun { service, request_id } => {
                Box::pin(self.request_run(term, service, request_id)).await
            }
            DeployCall::Expired(id) => {
                self.look(term, |term, _| DeployResponse::Expired(term.tracker.expired_instance(id)))
            }
            DeployCall::Follow { service, report, known, holds } => {
                self.follow(term, service, report, (*known, *holds)).await
            }
            DeployCall::Progress(services) => self.look(term, |term, _| {
                let progress = |service| Progress {
                    output: term.engine.output(service).filter(|_| services.len() == 1).cloned(),
                    ..term.engine.progress(service).cloned().unwrap_or_default()
                };
                DeployResponse::Progress(services.iter().map(progress).collect::<Vec<Progress>>())
            }),
        }
    }

    async fn request(
        &self,
        term: u64,
        service: &ServiceName,
        request: &Request,
        cause: &Cause,
    ) -> Result<DeployResponse, Error> {
        self.confirm(term).await?;
        for _ in 0..ATTEMPTS_MAX {
            let cause = cause.now();
            let applied = self.look(term, |term, catalog| {
                let state = (catalog, &term.tracker);
                if let Some(obstacle) = term.engine.queue(state, service, request)? {
                    return Ok(ControlFlow::Break(DeployResponse::Queued(obstacle)));
                }
                let (id, transition) = term.engine.request(state, service, request, &cause)?;
                Ok(match term.engine.objection(state, &transition.rows) {
                    Some(why) => ControlFlow::Break(DeployResponse::LostBalancers(why)),
                    None => ControlFlow::Continue((id, transition)),
                })
            })?;
            let (id, Transition { rows, writes, .. }) = match applied {
                Ok(ControlFlow::Continue(applied)) => applied,
                Ok(ControlFlow::Break(response)) => return Ok(response),
                Err(why) => return Ok(DeployResponse::Refused(why)),
            };
            let changed = !writes.is_empty();
            if changed {
                match self.write(Table::Deploys, writes, cause).await? {
                    Outcome::RowsWritten(_) => {}
                    Outcome::Refused(Refusal::RowChanged { .. }) => continue,
                    _ => {
                        let why = "the registry's settings or deploys have reached their size limit: reset the settings \
                                   of services that no longer exist";
                        return Ok(DeployResponse::Refused(why.to_owned()));
                    }
                }
            }
            let deploy = rows.deploys.into_iter().find(|deploy| deploy.id == id).map(Box::new);
            return Ok(DeployResponse::Applied { changed, current: rows.versions.current, deploy });
        }
        Err(Error::Overloaded { what: format!("changes to the deploys of {service}") })
    }

    /// Returns when to release a supervisor's call. It is up to a tenth of `hold` early, so that calls end in groups.
    pub(super) fn end_of_hold(&self, supervisors: usize, began: Instant, hold: Duration) -> Instant {
        self.consensus.last_tick(began + hold, hold / (supervisors / HELD_GROUP).max(10) as u32)
    }

    async fn follow(
        &self,
        term: u64,
        service: &ServiceName,
        report: &SupervisorReport,
        (known, holds): (u64, bool),
    ) -> Result<DeployResponse, Error> {
        let began = Instant::now();
        let (heard, supervisors) = self.look(term, |term, catalog| {
            let heard = term.engine.hear((catalog, &term.tracker), service, report, began.into_std());
            (heard, term.engine.supervisor_count())
        })?;
        let heard = heard.ok_or_else(|| Error::Overloaded { what: "supervisors".into() })?;
        if let Some(write) = heard.placement {
            let why =
                if report.leaving { "its supervisor was stopped" } else { "its supervisor has reported" };
            self.write_placement(write, &report.owner, why).await;
        }
        Box::pin(self.store_health(term, service, report)).await;
        let until = if holds { self.end_of_hold(supervisors, began, heard.hold) } else { began };
        loop {
            let (own, table) = self.watchable.read(|catalog| {
                (catalog.versions_revision(service), catalog.table(Table::Deploys).revision())
            });
            if own != known {
                // A deposed leader must not send a supervisor back to an earlier version.
                self.confirm(term).await?;
                break;
            }
            if Instant::now() >= until {
                break;
            }
            self.watchable.wait_for_table_after(Table::Deploys, table, until).await;
        }
        let assignment = self.look(term, |term, catalog| {
            let now = Instant::now().into_std();
            let mut assignment = term.engine.assignment((catalog, &term.tracker), service, &report.id)?;
            if let Some(orders) = &mut assignment.orders {
                report.add_activity(orders, (catalog, &term.traffic), service, now);
            }
            Some(assignment)
        })?;
        // The call has taken so long that the supervisor is forgotten. It is sent again.
        assignment.map(|it| DeployResponse::Assignment(Box::new(it))).ok_or(Error::NoLeader)
    }
}
