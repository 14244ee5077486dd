//! The transitions of a service's deploys. Each changes a copy of the rows, and [`ServiceDeploys::writes`] turns the
//! difference into one conditional command. A refusal is a message for the user.

mod abort;
mod flags;
mod start;
mod undo;

use std::sync::Arc;

use flux_input::command;
use flux_records::ReleaseId;
use registry_catalog::{
    Catalog, Provenance, ServiceName,
    deploys::{
        AssignedTask, DeployOutcome, Phase, Routing, Standby, UnreadableRow, Versions, decode, encode,
    },
    tables::{KEY_SEPARATOR, RowWrite, Table},
};
use serde::{Deserialize, Serialize};

pub use self::abort::RunningCommand;
use super::{
    fleet::Fleet,
    migrate::decode_deploy,
    record::{Deploy, DeployKind, DeployPlan, Ending, HISTORY_MAX, REQUESTED, Stage, clip, encode_deploy},
};

/// What a user asks of a service's deploys. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Starts a deploy.
    Deploy {
        /// The new version.
        version: String,
        /// A validated plan.
        plan: DeployPlan,
        /// The client's key for retries, or empty.
        request_id: String,
        /// If it queues behind a running deploy, how long it has waited.
        queued_ms: Option<u32>,
    },
    /// Skips the remaining holds of a deploy.
    Promote {
        /// The deploy, or 0 for the latest.
        id: u64,
    },
    /// Ends a running deploy, or else returns to the version that it replaced.
    RollBack {
        /// The deploy to undo, or 0 for the latest.
        id: u64,
        /// An earlier version to return to instead.
        to: Option<String>,
    },
    /// Replaces the copies of the running version.
    Restart {
        /// A validated plan, whose steps do not apply.
        plan: DeployPlan,
        /// The client's key for retries, or empty.
        request_id: String,
        /// If it queues behind a running deploy, how long it has waited.
        queued_ms: Option<u32>,
    },
    /// Stops a `--before-deploy` that is running, and rolls its deploy back.
    AbortCommand {
        /// The task of the command, or 0 for the one that is running.
        task: u64,
    },
}

impl Request {
    /// Returns the key and the time waited so far, if the request queues.
    pub(super) fn ticket(&self) -> Option<(&str, u32)> {
        match self {
            Request::Deploy { request_id, queued_ms, .. }
            | Request::Restart { request_id, queued_ms, .. } => Some((request_id, (*queued_ms)?)),
            Request::Promote { .. } | Request::RollBack { .. } | Request::AbortCommand { .. } => None,
        }
    }
}

/// The rows of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceDeploys {
    /// The service.
    pub service: ServiceName,
    /// Its versions.
    pub versions: Versions,
    /// Its deploys, newest first.
    pub deploys: Vec<Deploy>,
}

impl ServiceDeploys {
    /// Reads the versions of a service and up to `limit` of its newest deploys. Transitions need all of them.
    pub fn read(catalog: &Catalog, service: &ServiceName, limit: usize) -> ServiceDeploys {
        let (versions, rows) = (catalog.versions(service), catalog.table(Table::Deploys));
        let read = |id| decode_deploy(&rows.get(&key(service, id))?.value);
        let deploys = (1..=versions.latest).rev().take(limit.min(HISTORY_MAX)).map_while(read).collect();
        ServiceDeploys { service: service.clone(), versions, deploys }
    }

    /// Fails if the versions or the latest deploy of a service cannot be decoded. [`ServiceDeploys::read`] omits such rows.
    pub fn check(catalog: &Catalog, service: &ServiceName) -> Result<(), UnreadableRow> {
        catalog.check_deploys(service)?;
        let key = key(service, catalog.versions(service).latest);
        match catalog.table(Table::Deploys).get(&key) {
            Some(row) if decode_deploy(&row.value).is_none() => Err(UnreadableRow(key)),
            _ => Ok(()),
        }
    }

    /// Returns the writes that store these rows. They fail if the service's rows are no longer those of `catalog`.
    pub fn writes(&self, catalog: &Catalog) -> Vec<RowWrite> {
        let put = |key: String, value: Vec<u8>| {
            let mod_rev = catalog.table(Table::Deploys).get(&key).map_or(0, |row| row.mod_rev);
            RowWrite::put(key, value).expecting(mod_rev)
        };
        let store = |deploy: &Deploy| put(key(&self.service, deploy.id), encode_deploy(deploy.clone()));
        let mut writes = vec![put(self.service.to_string(), encode(&self.versions))];
        // A rollback may end one deploy and start the next.
        let running = ServiceDeploys::read(catalog, &self.service, 1).running().map(|deploy| deploy.id);
        writes.extend(self.deploys.get(1).filter(|ended| Some(ended.id) == running).map(store));
        if let Some(latest) = self.deploys.first() {
            writes.push(store(latest));
            let forgotten = latest.id.checked_sub(HISTORY_MAX as u64).filter(|id| *id > 0);
            writes.extend(forgotten.map(|id| RowWrite::delete(key(&self.service, id))));
        }
        writes
    }

    /// Returns the deploy that has not ended.
    pub fn running(&self) -> Option<&Deploy> {
        self.deploys.first().filter(|latest| latest.stage().phase != Phase::Done)
    }

    /// Returns the task that a host may still begin. That of a deploy that was rolled back may only end.
    pub(super) fn offered_task(&self) -> Option<&AssignedTask> {
        let is_undecided = self.running().is_some_and(|it| it.outcome.is_none());
        self.versions.orders.assigned.as_ref().filter(|it| it.deploy_id == 0 || is_undecided)
    }

    /// Applies a request, and returns the id of the deploy that it concerns, or 0 if there is none.
    pub(super) fn request(
        &mut self,
        fleet: Fleet<'_>,
        request: &Request,
        cause: &Provenance,
    ) -> Result<u64, String> {
        if let Some(deploy) = self.answer(fleet, request) {
            return Ok(deploy.id);
        }
        match request {
            Request::Deploy { version, plan, request_id, .. } => {
                let deploy = self.draft(fleet, version, plan.clone(), cause);
                self.start(fleet, Deploy { request_id: request_id.clone(), ..deploy })
            }
            Request::Restart { plan, request_id, .. } => {
                let deploy = self.draft(fleet, &self.versions.current, plan.clone(), cause);
                self.restart(fleet, Deploy { request_id: request_id.clone(), ..deploy })
            }
            Request::AbortCommand { task } => Ok(self.abort_command(fleet, *task, cause)),
            Request::Promote { id } => self.promote(*id, cause),
            Request::RollBack { id, to: None } => self.undo(fleet, *id, cause),
            Request::RollBack { id, to: Some(version) } => self.return_to(fleet, *id, version, cause),
        }
    }

    /// Returns the deploy that already does what a request to start one asks for.
    pub(super) fn answer(&self, fleet: Fleet<'_>, request: &Request) -> Option<&Deploy> {
        let (Request::Deploy { request_id, .. } | Request::Restart { request_id, .. }) = request else {
            return None;
        };
        let earlier = self.deploys.iter().find(|it| !request_id.is_empty() && it.request_id == *request_id);
        let Request::Deploy { version, queued_ms, .. } = request else { return earlier };
        // A tag may have moved since the running deploy pulled it.
        let needs_own = queued_ms.is_some() && fleet.profiles().iter().any(|profile| profile.image);
        let is_revert = |it: &Deploy| it.kind != DeployKind::Version && it.undoes > 0;
        let is_same = |it: &&Deploy| {
            it.to == *version && !is_revert(it) && it.outcome != Some(DeployOutcome::RolledBack)
        };
        earlier.or(self.running().filter(|it| is_same(it) && it.kind != DeployKind::Restart && !needs_own))
    }

    fn find(&self, id: u64) -> Result<&Deploy, String> {
        let service = &self.service;
        self.deploys.iter().find(|deploy| id == 0 || deploy.id == id).ok_or_else(|| match id {
            0 => {
                format!(
                    "{service} has had no deploy: start one with `{deploy}`",
                    deploy = command!("registryctl deploy {} VERSION", service),
                )
            }
            _ => format!(
                "{service} has no deploy {id}: `{deploys}` lists its deploys",
                deploys = command!("registryctl deploys {}", service),
            ),
        })
    }

    fn record(&mut self, version: &str) {
        if self.versions.current != version {
            self.versions.previous = std::mem::replace(&mut self.versions.current, version.to_owned());
            self.versions.orders.recorded.image = None;
        }
    }

    fn promote(&mut self, id: u64, cause: &Provenance) -> Result<u64, String> {
        let Deploy { id, outcome, skips_holds, to, reason, .. } = self.find(id)?.clone();
        if outcome == Some(DeployOutcome::RolledBack) {
            return Err(format!("deploy {id} of {}, to {to}, was rolled back: {reason}", self.service));
        }
        if outcome.is_none() && !skips_holds {
            let deploy = self.latest();
            (deploy.skips_holds, deploy.awaits_promotion) = (true, false);
            deploy.reason.clear();
            deploy.note(format!("promoted by {}", actor(cause)));
        }
        Ok(id)
    }

    /// Returns the latest deploy, which must exist.
    pub(super) fn latest(&mut self) -> &mut Deploy {
        self.deploys.first_mut().expect("the service has a deploy")
    }

    /// Begins the next stage of an undecided deploy. After the last step, it records the new version.
    pub(super) fn advance(&mut self, at_ms: u64) {
        let deploy = self.latest();
        let (phase, share) = deploy.next_stage();
        deploy.stages.push(stage(phase, share, at_ms));
        deploy.awaits_promotion = false;
        deploy.reason.clear();
        deploy.outcome = (phase == Phase::Finishing).then_some(DeployOutcome::Promoted);
        if phase == Phase::Finishing && (deploy.kind == DeployKind::Version || deploy.is_renewal()) {
            let Deploy { from, to, plan, release, kind, .. } = deploy.clone();
            if kind == DeployKind::Version {
                self.record(&to);
                self.versions.orders.prepared = Some(to);
            }
            self.versions.has_candidate = false;
            let orders = &mut self.versions.orders;
            orders.stops_old = false;
            orders.recorded =
                ReleaseId { generation: release.generation.max(orders.recorded.generation), ..release };
            if plan.standby_ms > 0 {
                orders.standby = Some(Standby { version: from, duration_ms: Some(plan.standby_ms) });
            }
        }
        self.update_routing();
    }

    /// Rolls the running deploy back because a user has asked for it.
    fn roll_back_on_request(&mut self, cause: &Provenance) {
        self.roll_back(Ending::Requested, format!("{REQUESTED} {}", actor(cause)), cause.at_ms);
    }

    /// Gives all requests back to the old release. The supervisors keep the new one until the balancers have confirmed.
    pub(super) fn roll_back(&mut self, ending: Ending, reason: String, at_ms: u64) {
        roll_back(self.latest(), ending, reason, at_ms);
        self.update_routing();
    }

    /// Ends a decided deploy. It keeps the shares while its losing version has instances.
    pub(super) fn end(&mut self, catalog: &Catalog, at_ms: u64) {
        let deploy = self.latest();
        deploy.stages.push(stage(Phase::Done, deploy.stage().share, at_ms));
        let had_two = deploy.kind == DeployKind::Version && !deploy.from.is_empty();
        let loser = deploy.loser().filter(|_| had_two).map(str::to_owned).zip(deploy.outcome);
        self.versions.orders.end_deploy();
        self.versions.losers.extend(loser);
        self.forget_losers(catalog);
        self.update_routing();
    }

    /// Forgets the losing versions that have no instances.
    pub(super) fn forget_losers(&mut self, catalog: &Catalog) {
        let service = &self.service;
        self.versions
            .losers
            .retain(|(loser, _)| catalog.members(service).any(|it| it.spec.version == *loser));
        let Versions { losers, orders, .. } = &mut self.versions;
        orders.standby.take_if(|standby| losers.iter().all(|(loser, _)| *loser != standby.version));
    }

    fn update_routing(&mut self) {
        self.versions.orders.is_renewing = self.running().is_some_and(|it| it.kind != DeployKind::Version);
        self.versions.running = self.running().filter(|it| it.kind == DeployKind::Version).map(|deploy| {
            let Stage { phase, share, .. } = deploy.stage();
            let DeployPlan { pin, allow_status_change, stop_first, .. } = deploy.plan;
            let (old, new) = (deploy.from.clone(), deploy.to.clone());
            Routing { id: deploy.id, old, new, phase, share, pin, allow_status_change, stop_first }
        });
    }
}

/// Returns a row as a backup stores it. A deploy that is undecided rolls back after a restore, which may be much later.
pub fn for_backup(key: &str, row: &Arc<[u8]>) -> Arc<[u8]> {
    let changed = if key.contains(KEY_SEPARATOR) {
        decode_deploy(row).filter(|deploy| deploy.outcome.is_none()).and_then(|mut deploy| {
            let at_ms = deploy.stages.last()?.at_ms;
            roll_back(
                &mut deploy,
                Ending::Restored,
                "it was still running when the registry's backup was taken".to_owned(),
                at_ms,
            );
            Some(encode_deploy(deploy))
        })
    } else {
        decode::<Versions>(row).map(|mut versions| {
            if let Some(routing) =
                versions.running.as_mut().filter(|routing| routing.phase != Phase::Finishing)
            {
                (routing.phase, routing.share, versions.has_candidate) = (Phase::RollingBack, 0, false);
            }
            versions.has_candidate &= !versions.orders.is_renewing;
            // A restore must not run a task again, hold requests or stop copies.
            versions.orders.end_deploy();
            versions.orders.end_holds();
            versions.orders.assigned = None;
            versions.orders.aborted_task = 0;
            encode(&versions)
        })
    };
    changed.map_or_else(|| row.clone(), Arc::from)
}

fn roll_back(deploy: &mut Deploy, ending: Ending, reason: String, at_ms: u64) {
    (deploy.outcome, deploy.awaits_promotion) = (Some(DeployOutcome::RolledBack), false);
    (deploy.ending, deploy.reason) = (Some(ending), reason);
    if deploy.has_assigned_command {
        deploy.note(format!(
            "what --before-deploy has changed is not undone, so check that {} works",
            deploy.from
        ));
    }
    deploy.stages.push(stage(Phase::RollingBack, 0, at_ms));
}

fn stage(phase: Phase, share: u32, at_ms: u64) -> Stage {
    Stage { phase, share, at_ms, old: Default::default(), new: Default::default() }
}

fn key(service: &ServiceName, id: u64) -> String {
    format!("{service}{KEY_SEPARATOR}{id}")
}

fn actor(cause: &Provenance) -> String {
    let Provenance { by, why, identity, .. } = cause;
    let token = if identity.is_empty() { String::new() } else { format!(" (token {identity})") };
    let reason = if why.is_empty() { String::new() } else { format!(": {why}") };
    clip(format!("{by}{token}{reason}"))
}
