//! The calls for deploys, on any node. The records are read here, and everything else goes to the leader.

use std::time::Duration;

use registry_catalog::{Catalog, Role, ServiceName};
use registry_deploys::engine::{
    Assignment, Deploy, DeployOutcome, HISTORY_MAX, Progress, Request, RunningCommand, ServiceDeploys,
    SupervisorReport,
};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    access::Need,
    consensus,
    leader::{Call, DeployCall, DeployResponse, Response},
    registry::{Answer, Caller, Core, Error, Registry, refused, unexpected},
};

/// The maximum number of deploys in a list.
const LISTED_MAX: usize = 500;
/// The longest time that the leader holds a supervisor's call.
const FOLLOW_HOLD_MAX: Duration = Duration::from_secs(2);

/// The result of [`Registry::change_deploys`].
#[derive(Clone, Debug, Default)]
pub struct DeployChange {
    /// Whether the call changed anything.
    pub changed: bool,
    /// The recorded version.
    pub current: String,
    /// The deploy that the request concerns. `None` if the service already had the version.
    pub deploy: Option<Deploy>,
    /// What a request that queues is waiting for, or empty.
    pub queued_behind: String,
    /// The command that a request has had stopped, unless it has ended.
    pub command: Option<RunningCommand>,
}

/// The result of [`Registry::list_deploys`].
#[derive(Clone, Debug, Default)]
pub struct DeployList {
    /// The services in name order, each with the leader's view of its running deploy and its last failure.
    pub services: Vec<(ServiceDeploys, Option<Progress>)>,
    /// Whether the limit left out deploys.
    pub more: bool,
}

impl Registry {
    /// Starts, promotes or rolls back a deploy. It returns once the change is committed.
    pub async fn change_deploys(
        &self,
        service: ServiceName,
        request: Request,
        caller: Caller,
    ) -> Result<Answer<DeployChange>, Error> {
        let (operation, version) = match &request {
            Request::Deploy { version, .. } => ("deploy", Some(version.as_str())),
            Request::Promote { .. } => ("promote_deploy", None),
            Request::RollBack { to, .. } => ("rollback", to.as_deref()),
            Request::Restart { .. } => ("restart", None),
            Request::AbortCommand { .. } => ("abort_command", None),
        };
        let core = self.authorize(operation, Need::Service(Role::Deploy, &service))?;
        let mut entry = self.audit(
            operation,
            || json!({ "service": service.as_str(), "version": version, "by": caller.by, "why": caller.why }),
        );
        let call = DeployCall::Request { service, request, cause: self.cause(caller.by, caller.why) };
        let mut sent = false;
        let result = match core.ask_engine(call, Duration::ZERO, &mut sent).await {
            Ok((revision, DeployResponse::Applied { changed, current, deploy })) => {
                entry.set("changed", changed);
                entry.set("deploy", deploy.as_ref().map(|deploy| deploy.id));
                Ok(core.answer_at(
                    revision,
                    DeployChange {
                        changed,
                        current,
                        deploy: deploy.map(|it| *it),
                        ..DeployChange::default()
                    },
                ))
            }
            Ok((revision, DeployResponse::Queued(queued_behind))) => {
                entry.set("changed", false);
                Ok(core.answer_at(revision, DeployChange { queued_behind, ..DeployChange::default() }))
            }
            Ok((revision, DeployResponse::Command { changed, running })) => {
                entry.set("changed", changed);
                Ok(core.answer_at(
                    revision,
                    DeployChange { changed, command: running, ..DeployChange::default() },
                ))
            }
            Ok((_, DeployResponse::Refused(why))) => Err(refused(why)),
            Ok((_, DeployResponse::LostBalancers(why))) => Err(Error::LostBalancers { why }),
            Ok(_) => Err(unexpected()),
            Err(Error::Consensus(
                cause @ (consensus::Error::NoLeader | consensus::Error::NotReady { .. }),
            )) if sent => {
                Err(consensus::Error::Unknown { why: format!("{cause}; the call is safe to repeat") }.into())
            }
            Err(error) => Err(error),
        };
        entry.record(result)
    }

    /// Lists up to `limit` deploys of one service, or of each readable one. The read is linearizable.
    pub async fn list_deploys(
        &self,
        service: Option<ServiceName>,
        limit: usize,
    ) -> Result<Answer<DeployList>, Error> {
        let core = self.authorize("list_deploys", Need::read(service.as_ref()))?;
        let shows_output = service.as_ref().is_some_and(|it| self.identity().allows(Role::Deploy, it));
        let mut answer = match service {
            Some(service) => {
                let read = |catalog: &Catalog| {
                    ServiceDeploys::check(catalog, &service).map(|()| list(catalog, vec![service], limit))
                };
                let Answer { header, value } = core.read_fresh(read).await?;
                Answer { header, value: value.map_err(|error| refused(error.to_string()))? }
            }
            None => {
                let Answer { header, .. } = core.read_fresh(|_| ()).await?;
                let (catalog, registry) = (core.watchable.catalog(), self.clone());
                let value = core.run_blocking(move || {
                    let readable = |service: &ServiceName| registry.identity().allows(Role::Read, service);
                    list(&catalog, catalog.deployed_services().filter(readable).collect(), limit)
                });
                Answer { header, value: value.await? }
            }
        };
        let has_failed =
            |deploy: &Deploy| deploy.outcome == Some(DeployOutcome::RolledBack) || deploy.undoes > 0;
        let is_live = |rows: &ServiceDeploys| {
            rows.running().is_some() || (shows_output && rows.deploys.iter().any(has_failed))
        };
        let mut running: Vec<_> =
            answer.value.services.iter_mut().filter(|(rows, _)| is_live(rows)).collect();
        if !running.is_empty() {
            let call = DeployCall::Progress(running.iter().map(|(rows, _)| rows.service.clone()).collect());
            let (_, DeployResponse::Progress(all)) =
                core.ask_engine(call, Duration::ZERO, &mut false).await?
            else {
                return Err(unexpected());
            };
            for ((_, slot), progress) in running.iter_mut().map(|entry| &mut **entry).zip(all) {
                *slot = Some(Progress { output: progress.output.filter(|_| shows_output), ..progress });
            }
        }
        Ok(answer)
    }

    /// Passes a supervisor's report to the leader, and returns its assignment. While the revision of that is `known`, the
    /// leader holds the call for a short time.
    pub async fn follow_deploys(
        &self,
        service: ServiceName,
        mut report: SupervisorReport,
        known: u64,
    ) -> Result<Answer<Assignment>, Error> {
        let core = self.authorize("follow", Need::Service(Role::Register, &service))?;
        report.owner = self.identity().name().to_string();
        // At the limit, the call is still served, so that the supervisor does not seem to have vanished.
        let permit = core.deploys.table_polls.try_acquire().ok();
        let call = DeployCall::Follow { service, report, known, holds: permit.is_some() };
        let mut sent = false;
        match self.while_valid(Box::pin(core.ask_engine(call, FOLLOW_HOLD_MAX, &mut sent))).await? {
            (revision, DeployResponse::Assignment(assignment)) => Ok(core.answer_at(revision, *assignment)),
            _ => Err(unexpected()),
        }
    }
}

impl Core {
    /// Sends a call to the leader, which may hold it for `hold`.
    pub(in crate::registry) async fn ask_engine(
        &self,
        call: DeployCall,
        hold: Duration,
        sent: &mut bool,
    ) -> Result<(u64, DeployResponse), Error> {
        let call = Call::Json(serde_json::to_string(&call).expect("the fields are plain data"));
        match self.ask_leader(call, Instant::now() + hold, sent).await? {
            (revision, Response::Json(json)) => {
                Ok((revision, serde_json::from_str(&json).map_err(|_| unexpected())?))
            }
            _ => Err(unexpected()),
        }
    }
}

/// Reads the deploys of `services`. If there are too many, those with a running deploy come first.
fn list(catalog: &Catalog, mut services: Vec<ServiceName>, limit: usize) -> DeployList {
    let mut more = services.len() > LISTED_MAX;
    if more {
        services.sort_by_cached_key(|service| catalog.versions(service).running.is_none());
        services.truncate(LISTED_MAX);
        services.sort();
    }
    let (wanted, room) = (limit.min(HISTORY_MAX), LISTED_MAX / services.len().max(1));
    let rows = services.iter().map(|service| ServiceDeploys::read(catalog, service, wanted.min(room)));
    let services: Vec<_> = rows.filter(|rows| rows.versions.latest > 0).map(|rows| (rows, None)).collect();
    more |= room < wanted && services.iter().any(|(rows, _)| rows.versions.latest > room as u64);
    DeployList { services, more }
}
