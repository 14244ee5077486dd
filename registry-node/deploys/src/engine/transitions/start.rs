//! Starts a deploy or a restart, or refuses it.

use std::collections::BTreeSet;

use flux_records::follow::{Checks, TaskKind, TaskState};
use registry_catalog::{
    Catalog, Provenance, Status,
    deploys::{DeployOutcome, Phase, Versions},
};

use super::{ServiceDeploys, stage};
use crate::engine::{
    fleet::Fleet,
    followers::FOLLOWER_KEY,
    record::{Deploy, DeployKind, DeployPlan, HISTORY_MAX, clip},
};

/// The maximum number of losing versions that may still have instances when a deploy starts.
const LOSERS_MAX: usize = 8;

impl ServiceDeploys {
    pub(super) fn draft(&self, version: &str, plan: DeployPlan, cause: &Provenance) -> Deploy {
        Deploy {
            id: self.versions.latest + 1,
            from: self.versions.current.clone(),
            to: version.to_owned(),
            plan,
            undoes: 0,
            request_id: String::new(),
            by: clip(cause.by.to_string()),
            why: clip(cause.why.to_string()),
            stages: vec![stage(Phase::Starting, 0, cause.at_ms)],
            skips_holds: false,
            awaits_promotion: false,
            outcome: None,
            reason: String::new(),
            baseline: Default::default(),
            notes: Vec::new(),
            hosts: Vec::new(),
            to_stop: Vec::new(),
            kind: DeployKind::Version,
            replaced: 0,
            workers: false,
            findings: Default::default(),
        }
    }

    /// Describes what keeps another deploy from starting.
    pub(in crate::engine) fn obstacle(&self, fleet: Fleet<'_>) -> Option<String> {
        let service = &self.service;
        match (self.running(), &self.versions.orders.assigned) {
            (Some(Deploy { id, kind: DeployKind::Restart, .. }), _) => {
                Some(format!("restart {id} of {service}"))
            }
            (Some(Deploy { id, to, .. }), _) => Some(format!("deploy {id} of {service}, to {to},")),
            (None, Some(assigned)) if assigned.task.kind == TaskKind::BeforeDeploy => {
                Some(format!("--before-deploy on {}", assigned.host))
            }
            (None, Some(assigned)) => Some(format!("the restart on {}", assigned.host)),
            // A host that had vanished may have returned with its command still running.
            (None, None) => {
                let busy = fleet
                    .present()
                    .find(|it| it.has(|it| it.before_deploy) && it.has_task(TaskState::Running))?;
                Some(format!("the work of an earlier deploy on {}", busy.report.host))
            }
        }
    }

    pub(super) fn require_idle(&self, fleet: Fleet<'_>) -> Result<(), String> {
        let (service, Some(obstacle)) = (&self.service, self.obstacle(fleet)) else { return Ok(()) };
        Err(match self.running() {
            Some(_) => format!(
                "{obstacle} has not ended: wait with --queue or `registryctl deploys {service} --wait`, or end it with \
                 `registryctl rollback {service}`"
            ),
            None => {
                format!("{obstacle} has not ended: wait for it, as with --queue, or stop it on that host")
            }
        })
    }

    pub(super) fn restart(&mut self, fleet: Fleet<'_>, mut deploy: Deploy) -> Result<u64, String> {
        self.require_idle(fleet)?;
        require_orders(fleet, "restart")?;
        if fleet.present().next().is_none() && !fleet.is_placed() {
            return Err(format!(
                "no `registryctl run` or `install` of {} is known: `registryctl services` lists the services",
                self.service
            ));
        }
        if deploy.to.is_empty() {
            let fixed = || fleet.present().find_map(|it| Some(it.report.profile.as_ref()?.version.clone()));
            deploy.to = fleet.own_version().or_else(fixed).unwrap_or_default();
        }
        Ok(self.add(Deploy { kind: DeployKind::Restart, from: deploy.to.clone(), ..deploy }))
    }

    pub(super) fn start(&mut self, fleet: Fleet<'_>, mut deploy: Deploy) -> Result<u64, String> {
        let (service, catalog) = (&self.service, fleet.catalog);
        self.require_idle(fleet)?;
        let has_shares = catalog.settings().get(service).is_some_and(|settings| !settings.traffic.is_empty());
        if has_shares && self.versions.shares().is_none() {
            return Err(format!(
                "the shares of {service} are set by hand: stop the versions that you no longer need, and remove the \
                 shares with `registryctl service set {service} --traffic none`"
            ));
        }
        // A version that is only starting, or in maintenance, is replaced with the same care as one that is up.
        let current = &self.versions.current;
        let is_placed = fleet.is_placed();
        let serving = match self.serving_version(catalog, &deploy.to)? {
            Some(version) => Some(version),
            // Hosts that wait for their first version have the empty one.
            None if current.is_empty() => {
                fleet.own_version().or((is_placed && fleet.has_orders()).then(String::new))
            }
            None => (is_placed || catalog.members(service).any(|it| it.spec.version == *current))
                .then(|| current.clone()),
        };
        let is_running = serving.as_ref().is_none_or(|version| *version == deploy.to);
        let needs_hosts = || fleet.profiles().iter().any(|it| it.image) || !fleet.serves(&deploy.to);
        let refreshes = is_running && is_placed && fleet.has_orders() && deploy.undoes == 0 && needs_hosts();
        if is_running && !refreshes && *current == deploy.to {
            return Ok(0);
        }
        self.versions.losers.retain(|(version, _)| *version != deploy.to);
        self.forget_losers(catalog);
        if self.versions.losers.len() >= LOSERS_MAX {
            return Err(format!(
                "{LOSERS_MAX} earlier versions of {} still have instances: stop them",
                self.service
            ));
        }
        let at_ms = deploy.stage().at_ms;
        if refreshes {
            if deploy.plan.stop_first && fleet.profiles().iter().any(|it| it.image && !it.stop_first) {
                return Err(format!(
                    "{} is the running version, so each host replaces it by itself: give --stop-first to `run` or \
                     `install`, or deploy a new tag",
                    deploy.to
                ));
            }
            if std::mem::take(&mut deploy.plan.standby_ms) > 0 {
                deploy.note("nothing is kept on standby, because the version stays the same".to_owned());
            }
            self.record(&deploy.to);
            (deploy.kind, deploy.from) = (DeployKind::Refresh, deploy.to.clone());
        } else if is_running {
            deploy.note(match serving {
                Some(version) => {
                    format!("the instances already run {version}, so the version was only recorded")
                }
                None => "no instance is up, so the version was only recorded".to_owned(),
            });
            deploy.outcome = Some(DeployOutcome::Promoted);
            deploy.stages = vec![stage(Phase::Done, 100, at_ms)];
            fleet.note_unreplaced(&mut deploy);
            self.record(&deploy.to);
        } else if let Some(version) = serving {
            self.record(&version);
            deploy.from = version;
            fit(&mut deploy, fleet)?;
            self.versions.orders.end_standby();
        }
        Ok(self.add(deploy))
    }

    pub(super) fn add(&mut self, deploy: Deploy) -> u64 {
        let id = deploy.id;
        self.versions.latest = id;
        self.deploys.insert(0, deploy);
        self.deploys.truncate(HISTORY_MAX);
        self.update_routing();
        id
    }

    /// Returns the version that serves the requests, if an instance is up.
    fn serving_version(&self, catalog: &Catalog, new: &str) -> Result<Option<String>, String> {
        let (service, Versions { current, losers, .. }) = (&self.service, &self.versions);
        let up = catalog.members(service).filter(|record| record.spec.status == Status::Up);
        let mut versions = BTreeSet::new();
        for record in up {
            let version = record.spec.version.as_str();
            if version.is_empty() || version.len() > registry_catalog::NAME_BYTES_MAX {
                return Err(format!(
                    "instance {} of {service} has no version, or one that is too long: register it with one, as with \
                     `registryctl run --version`",
                    record.spec.id
                ));
            }
            if losers.iter().all(|(loser, _)| loser != version) {
                // A follower that has missed a deploy keeps its copy until it can run the recorded version.
                let follows = record.spec.metadata.get(FOLLOWER_KEY).is_some() && !current.is_empty();
                versions.insert(if follows { current.as_str() } else { version });
            }
        }
        // Another tool may have started the new version already.
        if versions.contains(current.as_str()) && new != current {
            versions.remove(new);
        }
        if versions.len() > 1 {
            let names = versions.into_iter().take(LOSERS_MAX).collect::<Vec<_>>().join(", ");
            return Err(format!(
                "the instances of {service} have different versions ({names}): stop all but one version, and start the \
                 new one after the deploy has begun"
            ));
        }
        Ok(versions.first().map(|version| (*version).to_owned()))
    }
}

/// Adapts a deploy to how the hosts run the service, and refuses the settings that they cannot honour.
fn fit(deploy: &mut Deploy, fleet: Fleet<'_>) -> Result<(), String> {
    let (service, profiles) = (fleet.service, fleet.profiles());
    let is_outdated = fleet.following().any(|it| it.report.profile.is_none());
    deploy.workers = !profiles.is_empty() && !is_outdated && profiles.iter().all(|it| it.worker);
    let plan = &mut deploy.plan;
    plan.stop_first |= profiles.iter().any(|it| it.stop_first);
    if plan.standby_ms > 0 && (plan.stop_first || profiles.iter().any(|it| it.worker)) {
        let why = if plan.stop_first { "--stop-first stops it" } else { "a worker would keep taking jobs" };
        return Err(format!("the old version of {service} cannot stay, because {why}: leave out --standby"));
    }
    let has_paths = matches!(&plan.checks, Checks::Paths(paths) if !paths.is_empty());
    if deploy.workers && (has_paths || plan.min_requests > 0 || plan.max_latency_ms > 0) {
        return Err(format!(
            "{service} is a worker, which gets no requests: leave out --check, --min-requests and --max-latency"
        ));
    }
    if let Some(flag) = plan.level_5_flag() {
        require_orders(fleet, flag)?;
    }
    let mut instances = fleet.catalog.members(service);
    let foreign =
        instances.find(|it| it.spec.version == deploy.from && it.spec.metadata.get(FOLLOWER_KEY).is_none());
    if let Some(record) = foreign.filter(|_| plan.stop_first || (has_paths && profiles.is_empty())) {
        let (id, flag) = (&record.spec.id, if plan.stop_first { "--stop-first" } else { "--check" });
        return Err(format!("{flag} does not reach instance {id}: run it with `registryctl run --follow`"));
    }
    if deploy.from.is_empty() {
        // There is nothing to compare with, to stop or to return to.
        (plan.hold_ms, plan.standby_ms, plan.stop_first) = (0, 0, false);
    }
    if deploy.is_direct() {
        (deploy.plan.steps, deploy.plan.pin) = (vec![100], false);
    }
    Ok(())
}

/// Refuses `feature` if a follower would ignore it.
fn require_orders(fleet: Fleet<'_>, feature: &str) -> Result<(), String> {
    let Some(old) = fleet.present().find(|it| it.report.profile.is_none()) else { return Ok(()) };
    Err(format!(
        "the supervisor on {} is too old for {feature}: upgrade registryctl there, and start it again",
        old.report.host
    ))
}
